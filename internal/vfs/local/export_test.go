package local

// Gathered is how many bytes were copied to lie side by side for blob.
func (fs *FS) Gathered() int64 { return fs.writeback.pages.copied.Load() }

// ResumeAndExpire runs the janitor's pass over the trash.
func (fs *FS) ResumeAndExpire() { fs.trashRestorer.resumeAndExpire(fs) }

// ExtentsPerTx is how many extents a restore copies in one transaction.
const ExtentsPerTx = extentsPerTx

// MaxClonedExtents is how many extents a version can take in one transaction.
const MaxClonedExtents = maxClonedExtents
