package local

import "github.com/strakefs/strake/internal/vfs"

// Gathered is how many bytes were copied to lie side by side for blob.
func (fs *FS) Gathered() int64 { return fs.writeback.pages.copied.Load() }

// ResumeAndExpire runs the janitor's pass over the trash.
func (fs *FS) ResumeAndExpire() { fs.trashRestorer.resumeAndExpire(fs) }

// SnapshotRandomLimit returns how many extents a random read of a snapshot's file loads.
func SnapshotRandomLimit(f vfs.File) int { return f.(*snapshotFile).extents.randomLimit }

// ExtentsPerTx is how many extents a restore copies in one transaction.
const ExtentsPerTx = extentsPerTx
