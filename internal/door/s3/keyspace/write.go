package keyspace

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Each write or deletion of a version is one transaction, which is durable after the next sync. It fails with a
// LostRace error if the version that it depends on was replaced or, with ifUnmodified set, modified after its lookup.

// NewVersion describes an object or delete marker to write.
type NewVersion struct {
	Record    *objectmeta.Record // with its Version set
	Data      []byte             // the content, unless Temp is set
	Temp      *TempFile          // has the content
	Mtime     *time.Time         // nil: the time of the write
	Retention policy.Retained
	// PurgeReplaced keeps a replaced file out of the trash. Retention and versioning still protect it.
	PurgeReplaced bool
}

// withPrecondition makes op conditional on the version o, or on there being none.
func withPrecondition(op vfs.Op, o *Object, ifUnmodified bool) vfs.Op {
	if o == nil {
		op.IfAbsent = true
		return op
	}
	op.IfIno = o.Attr.Ino
	if ifUnmodified && !o.Record.IsFolder { // a directory's counter also changes with its entries
		op.IfChange = o.Attr.Change
	}
	return op
}

// Put makes v the current version of t and returns its attributes. It is durable after dirSync.Wait.
//
// The server recognizes the batch by its record, and keeps the owner, mode, ACL and storage policy of a replaced file
// (vfs/local/replace.go).
func (b *Bucket) Put(ctx context.Context, t *Target, v *NewVersion, ifUnmodified bool, dirSync *vfs.DirSync) (fsapi.Attr, error) {
	text, err := v.Record.JSON()
	if err != nil {
		return fsapi.Attr{}, err
	}
	ops := b.keyOps(t, v, ifUnmodified)
	if v.Mtime != nil { // before the record is stamped
		ops = append(ops, vfs.Op{Kind: vfs.OpSetattr, Path: t.path, Set: vfs.SetAttr{Mtime: v.Mtime}})
	}
	record := recordOp(t.path, text)
	if v.PurgeReplaced {
		record.Target = vfs.PurgeReplaced
	}
	ops = append(append(ops, record), t.nameOps(t.path)...)
	if v.Retention != (policy.Retained{}) {
		lock := vfs.Op{Kind: vfs.OpXattr, Path: t.path, To: vfs.RetentionXattr, Data: []byte(v.Retention.String())}
		if v.Retention.Period > 0 {
			lock.Target = v.Retention.Period.String()
		}
		ops = append(ops, lock)
	}
	attrs, err := dirSync.Batch(ctx, b.FS, b.UserCred, ops)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return attrs[len(attrs)-1], nil
}

// keyOps returns the operations that prepare the key and give it the content of v.
func (b *Bucket) keyOps(t *Target, v *NewVersion, ifUnmodified bool) []vfs.Op {
	if t.assume != nil {
		return b.blindContentOps(t, v, ifUnmodified)
	}
	ops, old := slices.Clone(t.mkdirOps), t.Current
	if t.CurrentIsFolder() {
		old = nil
	}
	if b.Versioned {
		id := objectmeta.VersionID(v.Record.Version)
		ops = append(ops, withPrecondition(vfs.Op{Kind: vfs.OpPutVersion, To: b.filePath(&t.Location), Target: id}, t.Current, ifUnmodified))
		if old != nil && old.IsPreserved(id == objectmeta.NullVersion) {
			ops = append(ops, t.nameOps(b.historyPath(&t.Location))...)
			old, ifUnmodified = nil, false
		} else {
			ifUnmodified = true // a version that arrives meanwhile must not be overwritten
		}
	} else {
		ops = append(ops, b.folderGuardOps(t, ifUnmodified)...)
	}
	return append(ops, b.contentOps(t, old, v, ifUnmodified)...)
}

// contentOps returns the operations that put the content of v at the target's path, where the file old is expected, or
// none. Unless ifUnmodified is set, they may replace any file.
func (b *Bucket) contentOps(t *Target, old *Object, v *NewVersion, ifUnmodified bool) []vfs.Op {
	put := vfs.Op{Kind: vfs.OpPut, Path: t.path, Data: v.Data}
	switch {
	case v.Temp == nil && old != nil && old.Attr.Nlink > 1: // a leader of release 0.21 or earlier would overwrite its other names, too
		return []vfs.Op{withPrecondition(vfs.Op{Kind: vfs.OpRemove, Path: t.path}, old, ifUnmodified), put}
	case v.Temp == nil && ifUnmodified:
		return []vfs.Op{withPrecondition(put, old, true)}
	case v.Temp == nil:
		return []vfs.Op{put}
	}
	// IfIno keeps another file, renamed to the temporary name, from getting the owner and mode of the target.
	temp := b.dirPath(&t.Location) + "/" + v.Temp.Name
	rename := vfs.Op{Kind: vfs.OpRename, Path: temp, To: t.path, IfIno: v.Temp.Ino()}
	switch {
	case !ifUnmodified:
		return []vfs.Op{rename}
	case old != nil:
		return []vfs.Op{withPrecondition(vfs.Op{Kind: vfs.OpSetattr, Path: t.path}, old, true), rename}
	}
	return []vfs.Op{{Kind: vfs.OpLink, Path: temp, To: t.path, IfIno: v.Temp.Ino()}, {Kind: vfs.OpRemove, Path: temp}} // a link never replaces
}

func recordOp(file string, json []byte) vfs.Op {
	return vfs.Op{Kind: vfs.OpXattr, Path: file, To: vfs.ObjectXattr, Data: json, WithContentStamp: true}
}

// nameOps is hashedNameOps for the file or the history of the target's key.
func (t *Target) nameOps(file string) []vfs.Op {
	return hashedNameOps(file, t.Base, t.parts[len(t.Dirs)])
}

// PutFolder stores a folder object, which has no versions, and returns its attributes. It is durable after dirSync.Wait.
func (b *Bucket) PutFolder(
	ctx context.Context, t *Target, rec *objectmeta.Record, ifUnmodified bool, dirSync *vfs.DirSync,
) (fsapi.Attr, error) {
	rec.IsFolder, rec.Version = true, ""
	text, err := rec.JSON()
	if err != nil {
		return fsapi.Attr{}, err
	}
	dir := b.dirPath(&t.Location)
	ops := slices.Concat(t.mkdirOps, []vfs.Op{{Kind: vfs.OpMkdir, Path: dir, Parents: true}}, b.folderGuardOps(t, ifUnmodified),
		[]vfs.Op{recordOp(dir, text)})
	attrs, err := dirSync.Batch(ctx, b.FS, b.UserCred, ops)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return attrs[len(attrs)-1], nil
}

// folderGuardOps makes a conditional write of a folder key fail if its object has come or gone since. That object may
// be a record on the directory, which only a version operation sees. Its id is not stored, but must not be the null
// version, which would be dropped from history.
func (b *Bucket) folderGuardOps(t *Target, ifUnmodified bool) []vfs.Op {
	if !ifUnmodified || !t.IsFolder() || t.Current != nil && !t.CurrentIsFolder() {
		return nil
	}
	return []vfs.Op{withPrecondition(vfs.Op{Kind: vfs.OpPutVersion, To: b.filePath(&t.Location), Target: "folder"}, t.Current, true)}
}

// PutDeleteMarker makes a delete marker with the Record and Mtime of v the newest version of t.
func (b *Bucket) PutDeleteMarker(ctx context.Context, t *Target, v *NewVersion, ifUnmodified bool) error {
	record, err := v.Record.Encode()
	if err != nil {
		return err
	}
	op := vfs.Op{
		Kind: vfs.OpPutDeleteMarker, To: b.filePath(&t.Location), Target: objectmeta.VersionID(v.Record.Version), Data: record,
		Set: vfs.SetAttr{Mtime: v.Mtime},
	}
	ops := slices.Concat(t.mkdirOps, []vfs.Op{withPrecondition(op, t.Current, ifUnmodified)}, t.nameOps(b.historyPath(&t.Location)))
	_, err = b.FS.Batch(ctx, b.UserCred, ops)
	return err
}

// DeleteVersion permanently deletes the version id of a key. o is that version, or nil if FindVersion has found none:
// the transaction then confirms that.
func (b *Bucket) DeleteVersion(ctx context.Context, key, id string, o *Object, ifUnmodified bool) error {
	p, err := Locate(key)
	if err != nil {
		return err
	}
	op := withPrecondition(vfs.Op{Kind: vfs.OpDeleteVersion, To: b.filePath(&p), Target: id}, o, ifUnmodified)
	if _, err := b.FS.Batch(ctx, b.UserCred, []vfs.Op{op}); err != nil || o == nil {
		return err
	}
	b.pruneEmptyDirs(ctx, append(slices.Clip(p.Dirs), vfs.VersionsName, p.Base))
	if !o.Noncurrent {
		b.pruneEmptyDirs(ctx, o.parentDirs())
	}
	return nil
}

// Unlink removes the current version o without preserving it. A folder's directory stays for the keys in it.
func (b *Bucket) Unlink(ctx context.Context, o *Object, ifUnmodified bool) (err error) {
	if !o.Record.IsFolder {
		_, err = b.FS.Batch(ctx, b.UserCred, []vfs.Op{withPrecondition(vfs.Op{Kind: vfs.OpRemove, Path: o.Path}, o, ifUnmodified)})
	} else if err = b.FS.Removexattr(ctx, b.UserCred, o.Attr.Ino, vfs.ObjectXattr); errors.Is(err, fsapi.NoAttr) || isStale(err) {
		err = nil // another request was faster
	}
	if err == nil {
		b.pruneEmptyDirs(ctx, o.parentDirs())
	}
	return err
}

// parentDirs returns the directory names from the bucket down to the file of a current version.
func (o *Object) parentDirs() []string {
	if o.file == vfs.SelfName {
		return append(slices.Clip(o.Dirs), o.Base)
	}
	return o.Dirs
}

// SaveRecord stores the modified record of o as c, unless o has changed in any way.
func (b *Bucket) SaveRecord(ctx context.Context, c *fsapi.Cred, o *Object) error {
	value, err := o.Record.Encode()
	if err != nil {
		return err
	}
	_, err = b.FS.Batch(ctx, c, []vfs.Op{
		{Kind: vfs.OpXattr, Path: o.Path, To: vfs.ObjectXattr, Data: value, IfIno: o.Attr.Ino, IfChange: o.Attr.Change},
	})
	return err
}

// pruneEmptyDirs removes the directories dirs, innermost first. It stops at one that is not empty, that the user may not
// remove, or that is shared or private, or has a quota or an attribute such as a record or a storage policy.
func (b *Bucket) pruneEmptyDirs(ctx context.Context, dirs []string) {
	for ; len(dirs) > 0; dirs = dirs[:len(dirs)-1] {
		dir, err := b.lookupPath(ctx, dirs...)
		if err != nil || b.Access != nil && b.Access.Keeps(strings.Join(dirs, "/"), &dir) {
			return
		}
		xattrs, err := b.FS.Listxattr(ctx, b.ServerCred, dir.Ino)
		c := b.UserCred
		if slices.Contains(dirs, vfs.VersionsName) { // history has the owner, mode and ACL of its folder
			c = b.ServerCred
			xattrs = slices.DeleteFunc(slices.Clone(xattrs), func(name string) bool { return strings.HasPrefix(name, "system.posix_acl_") })
		}
		if err != nil || len(xattrs) > 0 && !isHash(dirs[len(dirs)-1]) {
			return
		}
		if _, err := b.FS.Getxattr(ctx, b.ServerCred, dir.Ino, vfs.QuotaXattr); !errors.Is(err, fsapi.NoAttr) { // Listxattr omits it
			return
		}
		op := vfs.Op{Kind: vfs.OpRemove, Path: b.Path + "/" + strings.Join(dirs, "/"), IfIno: dir.Ino, IfChange: dir.Change}
		if _, err := b.FS.Batch(ctx, c, []vfs.Op{op}); err != nil {
			return
		}
	}
}
