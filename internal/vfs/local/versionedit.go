package local

import (
	"cmp"
	"errors"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// This file connects package objectmeta, which decides how a key's history changes, to the transaction. The history is
// read and edited in the same transaction, so concurrent changes of a key are serializable.

// keyFile is the directory entry of a key's current version. in is nil if there is none.
type keyFile struct {
	dir  *meta.Inode
	name string
	in   *meta.Inode
}

// applyVersionOp executes vfs.OpPutVersion, vfs.OpPutDeleteMarker or vfs.OpDeleteVersion.
func (v *versionTx) applyVersionOp() error {
	x, op := v.txOp, v.txOp.op
	if v.role != fsapi.RoleVersionOwner {
		return errHistoryReadOnly()
	}
	k, f, err := v.resolveKey(op.To)
	if op.Kind == vfs.OpDeleteVersion && op.IfIno == 0 && (errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir)) {
		return nil
	}
	if err != nil {
		return err
	}
	current, err := v.currentVersion(k, f.in)
	if err != nil {
		return err
	}
	if x.blind {
		if err := v.checkBlind(k, f, current); err != nil {
			return err
		}
	}
	if op.IfChange != 0 && f.in != nil && f.in.Ino == op.IfIno {
		x.requestQuiesce(f.in)
	}
	if op.Kind == vfs.OpDeleteVersion && !x.sharesTx { // a full quota must not prevent storing the remaining versions' derived ids
		x.tx.SkipQuotas()
	}
	edits, err := v.history(k).Plan(op, current, x.tx.Now())
	if err != nil {
		return err
	}
	return v.applyEdits(k, f, edits)
}

// resolveKey finds the key at a path. If that is a directory, the key's file is vfs.SelfName in it.
func (v *versionTx) resolveKey(path string) (k objectKey, f keyFile, err error) {
	x := v.txOp
	if f.dir, f.name, err = x.resolvePath(path); err != nil || f.name == "" {
		return k, f, cmp.Or(err, fsapi.Errorf(fsapi.Invalid, "the root is not a key"))
	}
	k.dir, k.name = f.dir, f.name
	if f.in, err = x.lookupRaw(f.dir, f.name); f.in == nil || f.in.Type != fsapi.TypeDirectory {
		return k, f, err
	}
	if f.dir, f.name = f.in, vfs.SelfName; f.dir.Rdev != 0 { // marks a deleted directory: see deletedDirRdev
		x.deletedDirs = append(x.deletedDirs, f.dir)
	}
	f.in, err = x.lookupRaw(f.dir, f.name)
	return k, f, err
}

// currentVersion identifies the current version of k: the file in, which may be nil, or else a folder object. It
// returns nil if k has none.
func (v *versionTx) currentVersion(k objectKey, in *meta.Inode) (current *objectmeta.Version, err error) {
	folder := in == nil && k.name == vfs.EmptyName
	if folder {
		in = k.dir
	} else if in == nil || in.Type != fsapi.TypeRegular {
		return current, nil
	}
	value, err := objectXattr(v.txOp.tx, in)
	current = &objectmeta.Version{Attr: in.Attr, Record: objectmeta.Parse(value)}
	if err != nil || folder && !current.Record.IsFolder {
		return nil, err
	}
	if current.Record.IsEditedInPlace() { // its id depends on its content
		v.txOp.requestQuiesce(in)
	}
	current.Record.IsFolder = folder // a file is preserved even if its record claims otherwise
	if op := v.txOp.op; op.Kind == vfs.OpDeleteVersion {
		return current, v.history(k).IdentifyBeside(current, op.Target)
	}
	return current, v.history(k).Identify(current)
}

// history returns the noncurrent versions of k. It is valid until they are changed.
func (v *versionTx) history(k objectKey) *objectmeta.History {
	h := new(objectmeta.History)
	dir, err := v.historyDir(k, false, nil)
	if dir != nil && dir.Ctime.Before(v.txOp.tx.Now()) { // else this transaction has changed it, and may yet fail
		h.Index, h.Dir = &v.txOp.m.fs.names.versionIndex, dir.Attr
	}
	h.Read = func(after string, records bool, fn func(fsapi.Dirent, []byte) bool) error {
		if err != nil {
			return err
		}
		return v.forEachEntry(dir, after, func(e *fsapi.Dirent) (bool, error) {
			if !records {
				return fn(*e, nil), nil
			}
			in, err := v.txOp.tx.Lookup(dir.Ino, e.Name)
			if err != nil {
				return false, err
			}
			if in.Ino == v.txOp.op.IfIno { // IfChange may refer to a counter that is only in memory
				e.Attr = v.txOp.trackInode(in).Attr
			}
			value, err := objectXattr(v.txOp.tx, in)
			return err == nil && fn(*e, value), err
		})
	}
	return h
}

// supersede prepares the history of k for a new version that a non-S3 door writes, and returns that version's name.
// deleted means that k had no file. Only fsapi.RoleRequest replaces the null version of a suspended bucket.
func (v *versionTx) supersede(k objectKey, deleted bool) (name string, err error) {
	null := k.bucket.suspended()
	newest, edits, err := v.history(k).Supersede(deleted, null && v.role == fsapi.RoleRequest)
	if err != nil {
		return "", err
	}
	return objectmeta.NewVersionName(v.txOp.tx.Now(), newest, null), v.applyEdits(k, keyFile{}, edits)
}

// applyEdits changes the versions of k. f is needed for edits of the current version.
func (v *versionTx) applyEdits(k objectKey, f keyFile, edits []objectmeta.Edit) error {
	for _, e := range edits {
		history, err := v.historyDir(k, e.Action == objectmeta.Retire || e.Action == objectmeta.StoreMarker, f.in)
		at := f
		if e.Noncurrent && err == nil {
			at = keyFile{dir: history, name: e.Name}
			at.in, err = v.txOp.lookupRaw(history, e.Name)
		}
		if err == nil {
			err = v.permitEdit(e, at, k.dir, f.dir)
		}
		if err == nil {
			err = v.applyEdit(e, at, history, f)
		}
		pinsID := e.Action == objectmeta.StoreRecord || e.HiddenVersion != nil
		if err != nil && (!pinsID || !isOutOfSpace(err) && !errors.Is(err, fsapi.Immutable)) {
			return err
		}
	}
	return nil
}

// permitEdit checks the file modes for an edit of the entry at. Non-S3 doors have already checked their own operation.
// A change of history needs write permission on folder, the key's parent: the history directory copies that mode at
// creation and misses a later chmod.
func (v *versionTx) permitEdit(e objectmeta.Edit, at keyFile, folder, keyDir *meta.Inode) error {
	switch x := v.txOp; {
	case v.role != fsapi.RoleVersionOwner:
	case e.Action == objectmeta.Remove && !e.Noncurrent:
		return x.mayDelete(at.dir, at.in)
	case e.Action == objectmeta.Remove, e.Action == objectmeta.Retire:
		return cmp.Or(x.mayDelete(at.dir, at.in), x.checkAccess(folder, mayWrite|mayExec))
	case e.Action == objectmeta.Promote:
		return x.checkAccess(keyDir, mayWrite|mayExec)
	case e.Action == objectmeta.StoreMarker:
		return x.checkAccess(folder, mayWrite|mayExec)
	}
	return nil
}

// applyEdit applies e to the entry at. f is the entry of the key itself.
func (v *versionTx) applyEdit(e objectmeta.Edit, at keyFile, history *meta.Inode, f keyFile) error {
	x := v.txOp
	switch e.Action {
	case objectmeta.Retire:
		if moved, err := v.makeNoncurrent(at, history, e.Name); err != nil || moved {
			return err
		}
		return x.unlink(at.dir, at.name, at.in)
	case objectmeta.Promote:
		if f.in != nil && f.in.Type != fsapi.TypeRegular {
			return fsapi.Errorf(fsapi.Invalid, "%q is not a regular file, so no version can replace it", f.name)
		}
		if err := v.moveVersion(at, f.dir, f.name); err != nil {
			return err
		}
		rec, err := readObjectRecord(x.tx, at.in)
		if err == nil && rec.IsUnshownSave() { // any listing has shown it as an old version
			err = markShown(x, at.in, rec)
		}
		if err != nil && !isOutOfSpace(err) {
			return err
		}
		return v.reviveDirs(x.deletedDirs)
	case objectmeta.RenameToID:
		return v.moveVersion(at, history, e.ID)
	case objectmeta.Remove:
		return x.unlink(at.dir, at.name, at.in)
	case objectmeta.StoreMarker:
		return v.putMarker(history, e.Version)
	case objectmeta.StoreRecord:
		return v.storeRecord(at.in, &e.Record)
	default: // the transaction guarantees objectmeta.Require
		return nil
	}
}

// moveVersion renames a noncurrent version to a free name.
func (v *versionTx) moveVersion(from keyFile, to *meta.Inode, name string) error {
	v.txOp.notify(fsapi.Change{Kind: fsapi.ChangeRename, Ino: from.in.Ino, Dir: to.Ino, Name: name, FromDir: from.dir.Ino, From: from.name, Type: from.in.Type})
	return v.renameIgnoringRetention(from.dir, from.name, from.in, to, name)
}

// putMarker creates the file of a delete marker.
func (v *versionTx) putMarker(history *meta.Inode, marker *objectmeta.Version) error {
	c := v.txOp.c
	in, err := v.txOp.createInode(history, marker.Name, meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o644, Uid: c.Uid, Gid: c.Gid, Mtime: &marker.Attr.Mtime})
	if err != nil {
		return err
	}
	v.txOp.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: history.Ino, Name: marker.Name, Type: in.Type})
	marker.Record.Stamp = in.ContentStamp()
	if err := v.storeRecord(in, &marker.Record); err != nil { // no caller may commit the file without it
		return fsapi.Errorf(fsapi.Other, "store a delete marker: %s", err.Error())
	}
	return nil
}

// objectXattr returns the encoded record of a file, or nil if it has none.
func objectXattr(tx *meta.Tx, in *meta.Inode) ([]byte, error) {
	if in.Flags&meta.HasXattr == 0 {
		return nil, nil
	}
	value, err := tx.Xattr(in.Ino, vfs.ObjectXattr)
	if errors.Is(err, fsapi.NoAttr) {
		return nil, nil
	}
	return value, err
}

func readObjectRecord(tx *meta.Tx, in *meta.Inode) (objectmeta.Record, error) {
	value, err := objectXattr(tx, in)
	return objectmeta.Parse(value), err
}

func (v *versionTx) storeRecord(in *meta.Inode, rec *objectmeta.Record) error {
	value, err := rec.Encode()
	if err != nil {
		return err
	}
	v.txOp.requestQuiesce(in)
	v.txOp.notify(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: in.Ino, Type: in.Type})
	return v.txOp.tx.SetXattr(in, vfs.ObjectXattr, value)
}
