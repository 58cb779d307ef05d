package local

import (
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// maxClonedExtents bounds what one transaction clones: kv.MaxBatchBytes holds about twice as many.
const maxClonedExtents = 100_000

// versionTx applies the S3 versioning rules (versionzone.go) inside one transaction: an old version enters history, the
// directory of its key's noncurrent versions, atomically with the change that replaces it.
type versionTx struct {
	txOp          *txOp // the current operation
	role          fsapi.Role
	zones         map[fsapi.Ino]zone // cache, by directory
	newVersions   []newVersion       // get the default retention when the transaction ends
	clonedExtents int                // cloned so far
}

type newVersion struct {
	in   *meta.Inode
	zone zone
}

// objectKey is a key of a bucket: its history is VersionsName/name in dir.
type objectKey struct {
	zone
	dir  *meta.Inode
	name string
}

// zoneOf returns the zone of a directory as this transaction sees it.
func (v *versionTx) zoneOf(dir *meta.Inode) (z zone, err error) {
	if z, ok := v.zones[dir.Ino]; ok || dir.Nlink == 0 {
		return z, nil
	}
	if z, ok := v.cachedZone(dir.Ino); ok {
		return z, nil
	}
	if dir.Parent != 0 {
		parent, err := v.txOp.tx.Inode(dir.Parent)
		if err != nil {
			return z, err
		}
		if z, err = v.zoneOf(parent); err != nil {
			return z, err
		}
	}
	if z = z.child(dir.Name); z.bucket == nil {
		z, err = readBucket(v.txOp.tx, dir)
	}
	if v.zones == nil {
		v.zones = map[fsapi.Ino]zone{}
	}
	v.zones[dir.Ino] = z
	return z, err
}

// keyOf returns the key of a name that is about to change. It fails for a name in history. For fsapi.RoleVersionOwner it
// returns the zero key, to which no rule applies.
func (v *versionTx) keyOf(dir *meta.Inode, name string) (k objectKey, err error) {
	if v.role == fsapi.RoleVersionOwner {
		return k, nil
	}
	z, err := v.zoneOf(dir)
	k = objectKey{z.child(name), dir, name}
	switch {
	case err != nil:
	case k.inHistory:
		err = errHistoryReadOnly()
	case k.bucket != nil && name == vfs.SelfName && dir.Ino != k.bucket.ino:
		k.name = dir.Name
		k.dir, err = v.txOp.loadInode(dir.Parent)
	}
	return k, err
}

// historyDir returns the directory with the noncurrent versions of k. If there is none it returns nil or, if create is
// set, creates it with the hashed name's attribute from file, which may be nil.
func (v *versionTx) historyDir(k objectKey, create bool, file *meta.Inode) (*meta.Inode, error) {
	at := k.dir
	for _, name := range []string{vfs.VersionsName, k.name} {
		next, err := v.txOp.lookupRaw(at, name)
		switch {
		case err != nil || next == nil && !create:
			return nil, err
		case next == nil:
			next, err = v.mkdirLike(at, name, k.dir, 0)
			if err == nil && name != vfs.VersionsName && file != nil {
				err = v.copyXattrs(file, next, vfs.KeyXattr)
			}
		case next.Type != fsapi.TypeDirectory:
			err = fsapi.Errorf(fsapi.NotDir, "the versions of %q cannot be kept: %s is not a directory", k.name, name)
		}
		if err != nil {
			return nil, err
		}
		at = next
	}
	return at, nil
}

// forEachEntry calls fn for the entries of dir that follow after, in name order, until fn returns false or an error.
// dir may be nil, and fn may modify it.
func (v *versionTx) forEachEntry(dir *meta.Inode, after string, fn func(e *fsapi.Dirent) (bool, error)) error {
	for n := 1; dir != nil; n = min(8*n, entriesPerPage) { // the first is often enough
		page, err := v.txOp.tx.ReadDir(dir.Ino, after, n)
		if err != nil {
			return err
		}
		for i := range page {
			if more, err := fn(&page[i]); err != nil || !more {
				return err
			}
		}
		if len(page) < n {
			break
		}
		after = page[n-1].Name
	}
	return nil
}

// historyName returns the name that the current version gets in history. It returns "" for the null version of a
// suspended bucket, which is not preserved.
func (v *versionTx) historyName(k objectKey, in *meta.Inode) (string, error) {
	current, err := v.currentVersion(k, in)
	if err != nil || !current.IsPreserved(k.bucket.suspended()) {
		return "", err
	}
	return current.Name, nil
}

// cloneToHistory preserves the current version of k and leaves its file in place.
func (v *versionTx) cloneToHistory(k objectKey, in *meta.Inode) error {
	name, err := v.historyName(k, in)
	if err != nil || name == "" {
		return err
	}
	rec, err := readObjectRecord(v.txOp.tx, in)
	if err != nil {
		return err
	}
	isSave := v.role == fsapi.RoleMount && !rec.HasStamp()
	clone := func() error {
		history, err := v.historyDir(k, true, in)
		if err != nil {
			return err
		}
		return v.cloneVersion(in, history, name, !isSave || rec.Shown)
	}
	if isSave && rec.Shown { // a client's read must not make the mount's next write fail
		return meta.StretchQuotas(v.txOp.tx, clone)
	}
	return clone()
}

// moveToHistory preserves the current version of k, which is about to lose its name. moved reports that the file itself
// went to history; otherwise the caller must still remove it.
func (v *versionTx) moveToHistory(k objectKey, dir *meta.Inode, name string, in *meta.Inode) (moved bool, err error) {
	if v.role != fsapi.RoleRequest { // a request makes a locked version noncurrent, as S3 does
		if err := v.txOp.tx.CheckMutable(in); err != nil {
			return false, err
		}
	}
	oldName, err := v.historyName(k, in)
	if err != nil || oldName == "" {
		return false, err
	}
	history, err := v.historyDir(k, true, in)
	if err != nil {
		return false, err
	}
	return v.makeNoncurrent(keyFile{dir, name, in}, history, oldName)
}

// makeNoncurrent moves the file of a key into history or, if it can still be written to, clones it. moved reports the former.
func (v *versionTx) makeNoncurrent(f keyFile, history *meta.Inode, oldName string) (moved bool, err error) {
	dir, name, in := f.dir, f.name, f.in
	if v.isWritableElsewhere(in) {
		return false, v.cloneVersion(in, history, oldName, true)
	}
	v.txOp.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
	v.txOp.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: history.Ino, Name: oldName, Type: in.Type})
	return true, v.renameIgnoringRetention(dir, name, in, history, oldName)
}

// isWritableElsewhere reports whether a file can be modified through another link or an open handle, so that history
// needs a clone.
func (v *versionTx) isWritableElsewhere(in *meta.Inode) bool {
	return (in.Nlink > 1 || v.hasWriters(in)) && in.Type == fsapi.TypeRegular && v.txOp.tx.CheckMutable(in) == nil
}

// hasWriters reports whether a file is open for writing, and prevents further opens until the mutation ends.
func (v *versionTx) hasWriters(in *meta.Inode) bool {
	u := v.txOp.m.use(in.Ino)
	if u.created || !u.tryLock() { // without the lock, the transaction is restarted
		return false
	}
	u.n.mu.RLock()
	defer u.n.mu.RUnlock()
	return u.n.writers > 0
}

// renameIgnoringRetention renames within history or into it. Retention does not prevent that, because the file remains a version
// of its key.
func (v *versionTx) renameIgnoringRetention(dir *meta.Inode, name string, in, to *meta.Inode, toName string) error {
	v.txOp.m.fs.names.moveCount.Add(1)
	v.txOp.tx.AllowMovingRetained(true)
	defer v.txOp.tx.AllowMovingRetained(false)
	return v.txOp.tx.Rename(dir, name, in, to, toName, nil, false, meta.UnlinkDelete)
}

// copyXattrs copies the named extended attributes, or all of them without names. It never copies retention.
func (v *versionTx) copyXattrs(from, to *meta.Inode, names ...string) (err error) {
	if from.Flags&meta.HasXattr == 0 {
		return nil
	}
	if names == nil {
		if names, err = v.txOp.tx.Xattrs(from.Ino); err != nil {
			return err
		}
	}
	for _, name := range names {
		value, err := v.txOp.tx.Xattr(from.Ino, name)
		if fsapi.KindOf(err) == fsapi.NoAttr || name == vfs.RetentionXattr {
			continue
		}
		if err == nil {
			err = v.txOp.tx.CopyXattr(to, name, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (v *versionTx) copyPolicy(from, to *meta.Inode) error {
	if from.Flags&meta.HasPolicy == 0 {
		return nil
	}
	p, err := v.txOp.tx.Policy(from.Ino)
	if err != nil {
		return err
	}
	return v.txOp.tx.SetPolicy(to, p)
}

// createLike makes an empty file with the owner, mode, attributes and policy of another.
func (v *versionTx) createLike(dir *meta.Inode, name string, like *meta.Inode) (*meta.Inode, error) {
	in, err := v.txOp.createInode(dir, name, meta.NewInode{Type: like.Type, Mode: like.Mode, Uid: like.Uid, Gid: like.Gid})
	if err != nil {
		return nil, err
	}
	v.txOp.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
	if err := v.copyXattrs(like, in); err != nil {
		return in, err
	}
	return in, v.copyPolicy(like, in)
}

// cloneContent is createLike for a file that shares the extents of in. Beyond maxClonedExtents it needs mayStage.
func (v *versionTx) cloneContent(in, dir *meta.Inode, name string, mayStage bool) (*meta.Inode, error) {
	v.txOp.requestQuiesce(in)
	budget := maxClonedExtents - v.clonedExtents
	exts, err := v.txOp.tx.Extents(in.Ino, 0, fsapi.MaxFileSize, budget+1)
	switch {
	case err != nil:
		return nil, err
	case len(exts) > budget && mayStage:
		return v.linkStaged(dir, name, in)
	case len(exts) > budget:
		return nil, errTooFragmented(v.txOp, name)
	}
	v.clonedExtents += len(exts)
	created, err := v.createLike(dir, name, in)
	if err == nil && len(exts) > 0 {
		err = v.txOp.tx.SetExtents(created, 0, exts[len(exts)-1].End(), exts)
	}
	return created, err
}

// cloneVersion is cloneContent for a file that looks identical to S3.
func (v *versionTx) cloneVersion(in, dir *meta.Inode, name string, mayStage bool) error {
	created, err := v.cloneContent(in, dir, name, mayStage)
	if err != nil {
		return err
	}
	created.Size, created.Skew, created.Atime, created.Mtime, created.Btime = in.Size, in.Skew, in.Atime, in.Mtime, in.Btime
	rec, err := readObjectRecord(v.txOp.tx, in)
	if err != nil {
		return err
	}
	if !rec.HasStamp() && in.Flags&meta.HasRetention == 0 { // a mount wrote it, and its retention has not begun
		z, err := v.zoneOf(dir)
		if err != nil {
			return err
		}
		if err := z.scheduleRetention(v.txOp.tx, v.txOp.m.fs.o.Meta, created); err != nil {
			return err
		}
	}
	rec.Restamp(&in.Attr)
	rec.ETag = rec.ETagOf(&in.Attr) // a derived ETag depends on the inode number
	if err := v.storeRecord(created, &rec); err != nil {
		return err
	}
	return v.txOp.tx.SetInode(created)
}

func isOutOfSpace(err error) bool {
	return fsapi.KindOf(err) == fsapi.Quota || fsapi.KindOf(err) == fsapi.NoSpace
}

// addDeleteMarker adds a delete marker to a key that loses its file.
func (v *versionTx) addDeleteMarker(k objectKey, file *meta.Inode) error {
	if k.bucket.suspended() && v.role != fsapi.RoleRequest { // a null marker would replace an old version
		return nil
	}
	history, err := v.historyDir(k, true, file)
	if isOutOfSpace(err) { // the key has no history that a marker would hide
		return nil
	}
	if err != nil {
		return err
	}
	name, err := v.supersede(k, false)
	if err != nil {
		return err
	}
	if err := v.putMarker(history, objectmeta.NewMarker(name, v.txOp.tx.Now(), objectmeta.Record{})); !isOutOfSpace(err) {
		return err
	}
	return nil // the key has an implicit marker
}

// versionState describes a new current version.
type versionState struct {
	uploaded   bool // it is not a save of a mount, so it is always preserved
	inPlace    bool // it may still be written to (V4)
	wasDeleted bool // its key had no file before
}

// assignVersionID records a new version id for the file of k.
func (v *versionTx) assignVersionID(k objectKey, in *meta.Inode, s versionState) error {
	rec, err := readObjectRecord(v.txOp.tx, in)
	if err != nil {
		return err
	}
	name, err := v.supersede(k, s.wasDeleted)
	if err != nil {
		return err
	}
	if rec.Stamp < 0 && in.HasContent(^rec.Stamp) { // undo suspendRecord
		rec.Stamp = ^rec.Stamp
	}
	if rec.Restamp(&in.Attr); !s.uploaded {
		rec.Stamp = objectmeta.NoContent
	}
	rec.CurrentSince, rec.Shown = v.txOp.tx.Now().UTC(), false
	if rec.SetVersion(name); s.inPlace {
		rec.InPlace = rec.Version
	}
	return v.storeRecord(in, &rec)
}

// makeCurrent makes a file that was just created or renamed the current version of k. wasVersion means that it was a
// version of another key, and replaced that k had a file before.
func (v *versionTx) makeCurrent(k objectKey, in *meta.Inode, wasVersion, replaced bool) error {
	switch {
	case !k.hasKeys() || in.Type != fsapi.TypeRegular:
		return nil
	case k.inTemp && !wasVersion:
		return v.suspendRecord(k, in)
	case k.inTemp: // renamed to a temporary name; its old key has preserved it
		return v.assignVersionID(k, in, versionState{})
	case v.role == fsapi.RoleMount && !wasVersion:
		return k.scheduleRetention(v.txOp.tx, v.txOp.m.fs.o.Meta, in)
	}
	if k.hasDefaultRetention() {
		v.newVersions = append(v.newVersions, newVersion{in, k.zone})
	}
	v.txOp.m.use(in.Ino).madeCurrent = true
	return v.assignVersionID(k, in, versionState{uploaded: true, wasDeleted: !replaced})
}

// suspendRecord inverts the stamp of a clone that has got a temporary name. With the valid record of its source, it would
// pass for an S3 object of that key (zone.isVersion). Its ETag and checksums become valid again at its final name.
func (v *versionTx) suspendRecord(k objectKey, in *meta.Inode) error {
	if v.role == fsapi.RoleMount || in.Nlink > 1 || !vfs.IsUploadTemp(k.name) {
		return nil
	}
	rec, err := readObjectRecord(v.txOp.tx, in)
	if err != nil || !rec.Describes(&in.Attr) {
		return err
	}
	rec.Stamp = ^rec.Stamp
	return v.storeRecord(in, &rec)
}

// applyDefaultRetention locks the new versions. It runs last, because later operations could not set the times of a
// retained file.
func (v *versionTx) applyDefaultRetention() error {
	for _, w := range v.newVersions {
		if w.in.Nlink == 0 {
			continue
		}
		now := v.txOp.m.fs.o.Meta.RetentionNow()
		r := w.zone.defaultRetention(now)
		if err := v.txOp.tx.SetRetention(w.in, policy.Retained{Mode: r.Mode, Until: now.Add(r.Period), Period: r.Period}, false); err != nil {
			return err
		}
	}
	return nil
}

// remove unlinks a name, preserving its version and adding a delete marker where the rules require.
func (v *versionTx) remove(dir *meta.Inode, name string, in *meta.Inode) error {
	k, err := v.keyOf(dir, name)
	if err != nil {
		return err
	}
	// A clone replaces its file, and each file leaves one marker, so a removal is exempt from byte and owner quotas.
	// Other operations in a batch must not share that exemption.
	if k.hasKeys() && !v.txOp.sharesTx && (in.Nlink == 1 || in.Type == fsapi.TypeDirectory) {
		v.txOp.tx.SkipQuotas()
	}
	moved, version, err := v.preserveEntry(k, dir, name, in)
	if err == nil && version {
		err = v.addDeleteMarker(k, in)
	}
	if err != nil || moved {
		return err
	}
	return v.txOp.unlink(dir, name, in)
}

// preserveEntry saves the version or history that must outlive a name. moved reports that this has already removed the name.
func (v *versionTx) preserveEntry(k objectKey, dir *meta.Inode, name string, in *meta.Inode) (moved, version bool, err error) {
	if in.Type == fsapi.TypeDirectory {
		if err = v.removeUploads(k.zone, in); err == nil && k.hasKeys() {
			moved, err = v.replaceWithTombstone(k.zone, dir, name, in)
		}
		return moved, false, err
	}
	if version, err = k.isVersion(v.txOp.tx, in, v.role); err == nil && !version {
		version, err = v.isSavedVersion(k, in, v.txOp.op.Kind == vfs.OpRemove)
	}
	if err == nil && version {
		moved, err = v.moveToHistory(k, dir, name, in)
	}
	return moved, version, err
}

// rename applies the rules to a rename that has passed all other checks. victim may be nil.
func (v *versionTx) rename(dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode) error {
	if v.role == fsapi.RoleVersionOwner {
		return v.txOp.renameEntry(dir, name, in, to, toName, victim)
	}
	source, err := v.keyOf(dir, name)
	if err != nil {
		return err
	}
	return v.renameFrom(source, dir, name, in, to, toName, victim)
}

// renameFrom is rename with the source's key given.
func (v *versionTx) renameFrom(source objectKey, dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode) error {
	target, err := v.keyOf(to, toName)
	if err != nil {
		return err
	}
	replaced := victim != nil
	if replaced {
		moved, _, err := v.preserveEntry(target, to, toName, victim)
		if err != nil {
			return err
		}
		if moved {
			victim = nil
		}
	}
	rename := func() (*meta.Inode, error) { return in, v.txOp.renameEntry(dir, name, in, to, toName, victim) }
	if in.Type == fsapi.TypeDirectory {
		return v.renameDir(&vacatedPath{parent: &vacatedPath{dir: dir}, name: name, moved: in, zone: source.zone}, target.zone, to, toName, rename)
	}
	saved := false
	version, err := source.isVersion(v.txOp.tx, in, v.role)
	if err == nil && !version {
		saved, err = v.isSavedVersion(source, in, true)
	}
	if err == nil && (version || saved) {
		err = v.deleteSourceKey(source, in)
	}
	if err == nil {
		_, err = v.takeOverName(to, toName, in.Type, rename)
	}
	if err == nil && !version && v.role == fsapi.RoleMount {
		err = v.identifySave(target, in, saved)
	}
	if err != nil {
		return err
	}
	return v.makeCurrent(target, in, version, replaced)
}

// identifySave gives an id to a save that a mount has renamed to k, unless it has brought one that no history has.
// preserved means that its old key has kept it.
func (v *versionTx) identifySave(k objectKey, in *meta.Inode, preserved bool) error {
	if !k.hasKeys() || in.Type != fsapi.TypeRegular || in.Nlink > 1 { // its other keys must keep their id
		return nil
	}
	rec, err := readObjectRecord(v.txOp.tx, in)
	if err != nil || !k.keepsSave(&rec) || rec.IsEditedInPlace() && !preserved {
		return err
	}
	return v.assignVersionID(k, in, versionState{uploaded: rec.Describes(&in.Attr), inPlace: true})
}

// deleteSourceKey preserves the version of a key whose file is renamed away, and adds a delete marker.
func (v *versionTx) deleteSourceKey(k objectKey, in *meta.Inode) error {
	if err := v.txOp.tx.CheckMutable(in); err != nil {
		return err
	}
	if err := v.cloneToHistory(k, in); err != nil {
		return err
	}
	return v.addDeleteMarker(k, in)
}
