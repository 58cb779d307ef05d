package local

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// maxClonedExtents bounds what one transaction clones: kv.MaxBatch holds about twice as many.
	maxClonedExtents = 100_000
	// maxPutClone is the size in bytes up to which an OpPut keeps a clone, so that the file stays the
	// same inode as it does outside of buckets.
	maxPutClone = 64 << 20
)

// versionRun applies the rules of versioning (versionzone.go) within one transaction of a batch.
type versionRun struct {
	cur     *opRun // the current operation
	role    vfs.Role
	zones   map[fsapi.Ino]zone // of directories
	written []newVersion       // that get the default retention at the end
	extents int                // cloned so far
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

// zoneOf is the zone of a directory as the transaction has it.
func (v *versionRun) zoneOf(dir *meta.Inode) (z zone, err error) {
	if z, ok := v.zones[dir.Ino]; ok || dir.Nlink == 0 {
		return z, nil
	}
	if dir.Parent != 0 {
		parent, err := v.cur.tx.Inode(dir.Parent)
		if err != nil {
			return z, err
		}
		if z, err = v.zoneOf(parent); err != nil {
			return z, err
		}
	}
	if z = z.below(dir.Name); z.bucket == nil {
		z, err = readBucket(v.cur.tx, dir)
	}
	if v.zones == nil {
		v.zones = map[fsapi.Ino]zone{}
	}
	v.zones[dir.Ino] = z
	return z, err
}

// keyOf is the key of a name that is about to change: in no bucket for the keeper, and an error in history.
func (v *versionRun) keyOf(dir *meta.Inode, name string) (k objectKey, err error) {
	if v.role == vfs.RoleKeeper {
		return k, nil
	}
	z, err := v.zoneOf(dir)
	k = objectKey{z.below(name), dir, name}
	switch {
	case err != nil:
	case k.history:
		err = errHistory()
	case k.bucket != nil && name == vfs.SelfName && dir.Ino != k.bucket.ino:
		k.name = dir.Name
		k.dir, err = v.cur.byNumber(dir.Parent)
	}
	return k, err
}

// historyDir is the directory with the history of a key; nil where there is none, unless create is set.
// file, which has the key, is for create.
func (v *versionRun) historyDir(k objectKey, create bool, file *meta.Inode) (*meta.Inode, error) {
	at := k.dir
	for _, name := range []string{vfs.VersionsName, k.name} {
		next, err := v.cur.entry(at, name)
		switch {
		case err != nil || next == nil && !create:
			return nil, err
		case next == nil:
			next, err = v.makeLike(at, name, k.dir, 0)
			if err == nil && name != vfs.VersionsName {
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

// each calls fn for the entries of a directory, which may be nil, while it returns true and no
// error. fn may change the directory.
func (v *versionRun) each(dir *meta.Inode, fn func(e *fsapi.Dirent) (bool, error)) error {
	for after, n := "", 1; dir != nil; n = min(8*n, dirPage) { // the first is often enough
		page, err := v.cur.tx.ReadDir(dir.Ino, after, n)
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

// newest is the newest noncurrent version of a key; without a Name where there is none.
func (v *versionRun) newest(k objectKey) (history *meta.Inode, first fsapi.Dirent, err error) {
	if history, err = v.historyDir(k, false, nil); err == nil {
		err = v.each(history, func(e *fsapi.Dirent) (bool, error) { first = *e; return false, nil })
	}
	return history, first, err
}

// nameFor is the name under which the current version is kept. "": it is not kept, since it is the
// null version of a suspended bucket.
func (v *versionRun) nameFor(k objectKey, in *meta.Inode) (string, error) {
	rec, err := readObjectRecord(v.cur.tx, in)
	if err != nil {
		return "", err
	}
	history, err := v.historyDir(k, false, nil)
	if err != nil {
		return "", err
	}
	id, name, err := vfs.IdentifyVersion(&in.Attr, rec.text("version"), func(fn func(id, name string, a *fsapi.Attr) bool) error {
		var ids vfs.VersionIDs
		return v.each(history, func(e *fsapi.Dirent) (bool, error) { return fn(ids.Next(e.Name), e.Name, &e.Attr), nil })
	})
	if id == vfs.NullVersion && k.bucket.suspended() {
		name = ""
	}
	return name, err
}

// keepClone keeps the current version of a key, and leaves its file.
func (v *versionRun) keepClone(k objectKey, in *meta.Inode) error {
	name, err := v.nameFor(k, in)
	if err != nil || name == "" {
		return err
	}
	history, err := v.historyDir(k, true, in)
	if err != nil {
		return err
	}
	cloned, err := v.clone(in, history, name)
	if err == nil && !cloned {
		kind := fsapi.FileTooBig
		if v.cur.op.Kind == vfs.OpRename {
			kind = fsapi.CrossDevice // mv(1) copies then
		}
		return fsapi.Errorf(kind, "keeping the version of %q would clone more than %d extents at once: copy it, and remove the original", k.name, maxClonedExtents)
	}
	return err
}

// retire keeps the current version of a key, which is about to lose its name. taken says that it
// has lost it already.
func (v *versionRun) retire(k objectKey, dir *meta.Inode, name string, in *meta.Inode) (taken bool, err error) {
	if v.role != vfs.RoleRequest { // a request makes a locked version noncurrent, as S3 does
		if err := v.cur.tx.Mutable(in); err != nil {
			return false, err
		}
	}
	keepAs, err := v.nameFor(k, in)
	if err != nil || keepAs == "" {
		return false, err
	}
	history, err := v.historyDir(k, true, in)
	if err != nil {
		return false, err
	}
	if v.shared(in) {
		if cloned, err := v.clone(in, history, keepAs); err != nil || cloned {
			return false, err
		}
	}
	v.cur.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
	v.cur.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: history.Ino, Name: keepAs, Type: in.Type})
	return true, v.move(dir, name, in, history, keepAs)
}

// shared reports whether a file can be written to without its name, so that history needs a clone.
func (v *versionRun) shared(in *meta.Inode) bool {
	return (in.Nlink > 1 || v.hasWriters(in)) && in.Type == fsapi.TypeRegular && v.cur.tx.Mutable(in) == nil
}

// hasWriters reports whether a file is open for writing.
func (v *versionRun) hasWriters(in *meta.Inode) bool {
	n := v.cur.b.fs.names.nodes.peek(in.Ino)
	if n == nil {
		return false
	}
	defer n.release()
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.writers > 0
}

// move renames within history, or into it. What is under retention stays a version of its key.
func (v *versionRun) move(dir *meta.Inode, name string, in, to *meta.Inode, toName string) error {
	v.cur.b.fs.names.moved.Add(1)
	v.cur.tx.MoveRetained(true)
	defer v.cur.tx.MoveRetained(false)
	return v.cur.tx.Rename(dir, name, in, to, toName, nil, false, meta.KeepNone)
}

// create makes an inode whatever the caller's permissions are.
func (v *versionRun) create(dir *meta.Inode, name string, spec meta.NewInode) (*meta.Inode, error) {
	in, err := v.cur.tx.Create(dir, name, spec)
	if err == nil {
		v.cur.b.changed[in.Ino], v.cur.b.made[in.Ino] = in, true
	}
	return in, err
}

// copyXattrs copies those of the named attributes that an inode has; without names, all but retention.
func (v *versionRun) copyXattrs(from, to *meta.Inode, names ...string) (err error) {
	if from.Flags&meta.HasXattr == 0 {
		return nil
	}
	if names == nil {
		if names, err = v.cur.tx.Xattrs(from.Ino); err != nil {
			return err
		}
	}
	for _, name := range names {
		value, err := v.cur.tx.Xattr(from.Ino, name)
		if fsapi.KindOf(err) == fsapi.NoAttr || name == vfs.RetentionXattr {
			continue
		}
		if err == nil {
			err = v.cur.tx.CopyXattr(to, name, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (v *versionRun) copyPolicy(from, to *meta.Inode) error {
	if from.Flags&meta.HasPolicy == 0 {
		return nil
	}
	p, err := v.cur.tx.Policy(from.Ino)
	if err != nil {
		return err
	}
	return v.cur.tx.SetPolicy(to, p)
}

// createLike makes an empty file with the owner, mode, attributes and policy of another. ino may be 0.
func (v *versionRun) createLike(dir *meta.Inode, name string, like *meta.Inode, ino fsapi.Ino) (*meta.Inode, error) {
	in, err := v.create(dir, name, meta.NewInode{Type: like.Type, Mode: like.Mode, Uid: like.Uid, Gid: like.Gid, Ino: ino})
	if err != nil {
		return nil, err
	}
	v.cur.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
	return in, cmp.Or(v.copyXattrs(like, in), v.copyPolicy(like, in))
}

// clone makes a file that S3 cannot tell from in, and shares its content. Where the transaction has
// no room for the extents it does nothing, and reports false.
func (v *versionRun) clone(in, dir *meta.Inode, name string) (bool, error) {
	v.cur.wantQuiet(in)
	room := maxClonedExtents - v.extents
	exts, err := v.cur.tx.Extents(in.Ino, 0, fsapi.MaxFileSize, room+1)
	if err != nil || len(exts) > room {
		return false, err
	}
	v.extents += len(exts)
	made, err := v.createLike(dir, name, in, 0)
	if err == nil && len(exts) > 0 {
		err = v.cur.tx.SetExtents(made, 0, exts[len(exts)-1].End(), exts)
	}
	if err != nil {
		return false, err
	}
	made.Size, made.Skew, made.Atime, made.Mtime, made.Btime = in.Size, in.Skew, in.Atime, in.Mtime, in.Btime
	rec, err := readObjectRecord(v.cur.tx, in)
	if err != nil {
		return false, err
	}
	if rec.restamp(&in.Attr); rec.text("etag") == "" { // it would change with the inode number
		rec.setText("etag", vfs.DerivedETag(&in.Attr))
	}
	return true, cmp.Or(rec.store(v.cur.tx, made), v.cur.tx.SetInode(made))
}

// putMarker stores a delete marker. Without room for it, the key has an implicit one.
func (v *versionRun) putMarker(history *meta.Inode, name string, at time.Time) error {
	in, err := v.create(history, name, meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o644, Uid: v.cur.b.c.Uid, Gid: v.cur.b.c.Gid, Mtime: &at})
	if noRoom(err) {
		return nil
	}
	if err != nil {
		return err
	}
	v.cur.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: history.Ino, Name: name, Type: in.Type})
	rec := objectRecord{stamp: in.ContentStamp(), fields: map[string]json.RawMessage{"deleted": []byte("true")}}
	if vfs.VersionID(name) != vfs.NullVersion {
		rec.setText("version", name)
	}
	return rec.store(v.cur.tx, in)
}

func noRoom(err error) bool {
	return fsapi.KindOf(err) == fsapi.Quota || fsapi.KindOf(err) == fsapi.NoSpace
}

// markDeleted adds a delete marker to a key that loses its file.
func (v *versionRun) markDeleted(k objectKey, file *meta.Inode) error {
	if k.bucket.suspended() && v.role != vfs.RoleRequest { // a null marker would replace an old version
		return nil
	}
	history, err := v.historyDir(k, true, file)
	if noRoom(err) { // the key has no history that a marker would hide
		return nil
	}
	if err != nil {
		return err
	}
	_, newest, err := v.newest(k)
	if err == nil && k.bucket.suspended() {
		err = v.dropNull(history)
	}
	if err != nil {
		return err
	}
	return v.putMarker(history, vfs.NewVersionName(v.cur.tx.Now(), newest.Name, k.bucket.suspended()), v.cur.tx.Now())
}

// storeImplicitMarker gives the implicit delete marker of a key, if it has one, a file: it stays
// when the key gets a version.
func (v *versionRun) storeImplicitMarker(k objectKey) error {
	history, newest, err := v.newest(k)
	if err != nil || newest.Name == "" {
		return err
	}
	in, err := v.cur.tx.Lookup(history.Ino, newest.Name)
	if err != nil {
		return err
	}
	if rec, err := readObjectRecord(v.cur.tx, in); err != nil || rec.isMarker() {
		return err
	}
	return v.putMarker(history, vfs.ImplicitMarkerName(newest.Name, in.Btime), in.Ctime)
}

// dropNull removes the noncurrent null version: a suspended bucket has one for each key. Versions
// whose ids are derived from it get them as their names.
func (v *versionRun) dropNull(history *meta.Inode) error {
	var ids vfs.VersionIDs
	var nulls [][2]string // names and ids
	err := v.each(history, func(e *fsapi.Dirent) (bool, error) {
		if id := ids.Next(e.Name); vfs.VersionID(e.Name) == vfs.NullVersion {
			nulls = append(nulls, [2]string{e.Name, id})
		}
		return true, nil
	})
	for _, null := range nulls {
		var in *meta.Inode
		if err == nil {
			in, err = v.cur.entry(history, null[0])
		}
		switch {
		case err != nil:
		case null[1] == vfs.NullVersion:
			err = v.cur.unlink(history, null[0], in)
		default:
			err = v.move(history, null[0], in, history, null[1])
		}
	}
	return err
}

// label gives the file of a key a new version id. Unless version is set, mounts need not keep it.
func (v *versionRun) label(k objectKey, in *meta.Inode, version bool) error {
	v.cur.wantQuiet(in)
	rec, err := readObjectRecord(v.cur.tx, in)
	if err != nil {
		return err
	}
	if rec.restamp(&in.Attr); !version {
		rec.stamp = vfs.NoContent
	}
	history, newest, err := v.newest(k)
	if err != nil {
		return err
	}
	rec.setText("arrived", v.cur.tx.Now().UTC().Format(time.RFC3339Nano))
	delete(rec.fields, "version")
	if !k.bucket.suspended() {
		rec.setText("version", vfs.NewVersionName(v.cur.tx.Now(), newest.Name, false))
	} else if v.role == vfs.RoleRequest {
		if err := v.dropNull(history); err != nil {
			return err
		}
	}
	v.cur.notify(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: in.Ino, Type: in.Type})
	return rec.store(v.cur.tx, in)
}

// arrive makes a file that has come to a key its current version. wasVersion says that it was one
// of another key, replaced that the key had a file.
func (v *versionRun) arrive(k objectKey, in *meta.Inode, wasVersion, replaced bool) error {
	switch {
	case !k.hasKeys() || in.Type != fsapi.TypeRegular || k.temp && !wasVersion:
		return nil
	case k.temp: // it is put aside, and its key has kept it
		return v.label(k, in, false)
	case v.role == vfs.RoleMount && !wasVersion:
		return k.pendRetention(v.cur.tx, v.cur.b.fs.o.Meta, in)
	case !replaced:
		if err := v.storeImplicitMarker(k); err != nil {
			return err
		}
	}
	if k.locks() {
		v.written = append(v.written, newVersion{in, k.zone})
	}
	return v.label(k, in, true)
}

// retain ends the transaction: later operations could not have set the times of a retained file.
func (v *versionRun) retain() error {
	for _, w := range v.written {
		if w.in.Nlink == 0 {
			continue
		}
		now := v.cur.b.fs.o.Meta.RetentionNow()
		r := w.zone.retention(now)
		if err := v.cur.tx.SetRetention(w.in, policy.Retained{Mode: r.Mode, Until: now.Add(r.Period)}, false); err != nil {
			return err
		}
	}
	return nil
}

// beforeWrite keeps the version that a file is before its content is changed in place.
func (v *versionRun) beforeWrite(dir *meta.Inode, name string, in *meta.Inode) error {
	k, err := v.keyOf(dir, name)
	if err != nil {
		return err
	}
	if is, err := k.isVersion(v.cur.tx, in, v.role); err != nil || !is {
		return err
	}
	if err := v.cur.tx.Mutable(in); err != nil {
		return err
	}
	if err := v.keepClone(k, in); err != nil {
		return err
	}
	if err := k.pendRetention(v.cur.tx, v.cur.b.fs.o.Meta, in); err != nil {
		return err
	}
	return v.label(k, in, v.role != vfs.RoleMount)
}

// beforeWriteByLink is beforeWrite for the primary name of a file that is changed under another.
func (v *versionRun) beforeWriteByLink(dir *meta.Inode, name string, in *meta.Inode) error {
	if in.Nlink < 2 || in.Type != fsapi.TypeRegular || in.Parent == dir.Ino && in.Name == name {
		return nil
	}
	primary, err := v.cur.byNumber(in.Parent)
	if err != nil {
		return err
	}
	return v.beforeWrite(primary, in.Name, in)
}

// beforeChange applies the rules to an OpSetattr or OpXattr. name is "" for the root.
func (v *versionRun) beforeChange(dir *meta.Inode, name string, in *meta.Inode) error {
	op := v.cur.op
	switch {
	case op.Kind == vfs.OpXattr && op.To == vfs.BucketXattr && in.Type == fsapi.TypeDirectory:
		z, err := v.zoneOf(in)
		clear(v.zones)
		return cmp.Or(err, z.maySetBucket(v.cur.b.c, v.role, in.Ino, op.Data))
	case op.Kind == vfs.OpXattr && op.To == vfs.ObjectXattr, op.Kind == vfs.OpSetattr && op.Set.Size != nil && *op.Set.Size != in.Size:
		return cmp.Or(v.beforeWrite(dir, name, in), v.beforeWriteByLink(dir, name, in))
	}
	_, err := v.keyOf(dir, name)
	return err
}

// beforePut keeps the version that an OpPut replaces. The result is the file to write to: in, or
// an empty one like it.
func (v *versionRun) beforePut(k objectKey, dir *meta.Inode, name string, in *meta.Inode) (*meta.Inode, error) {
	if err := v.beforeWriteByLink(dir, name, in); err != nil {
		return nil, err
	}
	if is, err := k.isVersion(v.cur.tx, in, v.role); err != nil || !is {
		return in, err
	}
	if v.cur.tx.Mutable(in) == nil && (in.Used <= maxPutClone || v.shared(in)) {
		if err := v.keepClone(k, in); err != nil || in.Nlink > 1 || !v.hasWriters(in) {
			return in, err
		}
		// Writes that are under way have had their version kept, and would change the new one.
		temp := historyTempName()
		made, err := v.createLike(dir, temp, in, v.cur.b.puts[v.cur.i])
		if err != nil {
			return nil, err
		}
		return made, v.cur.moveName(dir, temp, made, dir, name, in)
	}
	if taken, err := v.retire(k, dir, name, in); err != nil || !taken {
		return in, err
	}
	return v.createLike(dir, name, in, v.cur.b.puts[v.cur.i])
}

// remove takes a name away.
func (v *versionRun) remove(dir *meta.Inode, name string, in *meta.Inode) error {
	k, err := v.keyOf(dir, name)
	if err != nil {
		return err
	}
	// A clone takes the place of its file, and each file leaves one marker: that needs no room in a
	// quota on bytes, or in that of an owner. Other operations of a batch must not be exempt with it.
	if k.hasKeys() && len(v.cur.b.ops) == 1 && (in.Nlink == 1 || in.Type == fsapi.TypeDirectory) {
		v.cur.tx.Admitted()
	}
	taken, version, err := v.vacate(k, dir, name, in)
	if err == nil && version {
		err = v.markDeleted(k, in)
	}
	if err != nil || taken {
		return err
	}
	return v.cur.unlink(dir, name, in)
}

// vacate keeps what must outlive a name. taken says that the name has gone by that.
func (v *versionRun) vacate(k objectKey, dir *meta.Inode, name string, in *meta.Inode) (taken, version bool, err error) {
	if in.Type == fsapi.TypeDirectory && k.hasKeys() {
		taken, err = v.removeDir(k.zone, dir, name, in)
		return taken, false, err
	}
	if version, err = k.isVersion(v.cur.tx, in, v.role); err == nil && version {
		taken, err = v.retire(k, dir, name, in)
	}
	return taken, version, err
}

// rename is a rename that is permitted otherwise. victim may be nil.
func (v *versionRun) rename(dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode) error {
	if v.role == vfs.RoleKeeper {
		return v.renameForKeeper(dir, name, in, to, toName, victim)
	}
	source, err := v.keyOf(dir, name)
	if err != nil {
		return err
	}
	return v.renameFrom(source, dir, name, in, to, toName, victim)
}

// renameFrom is rename of what has the key source.
func (v *versionRun) renameFrom(source objectKey, dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode) error {
	target, err := v.keyOf(to, toName)
	if err != nil {
		return err
	}
	replaced := victim != nil
	if replaced {
		v.cur.wantQuiet(in) // D2
		taken, _, err := v.vacate(target, to, toName, victim)
		if err != nil {
			return err
		}
		if taken {
			victim = nil
		}
	}
	rename := func() (*meta.Inode, error) { return in, v.cur.moveName(dir, name, in, to, toName, victim) }
	if in.Type == fsapi.TypeDirectory {
		return v.renameDir(&vacated{above: &vacated{dir: dir}, name: name, was: in, zone: source.zone}, target.zone, to, toName, rename)
	}
	version, err := source.isVersion(v.cur.tx, in, v.role)
	if err == nil && version {
		err = v.leave(source, in)
	}
	if err == nil {
		_, err = v.occupy(to, toName, in.Type, rename)
	}
	if err != nil {
		return err
	}
	return v.arrive(target, in, version, replaced)
}

// leave keeps the version of a key whose file moves to another.
func (v *versionRun) leave(k objectKey, in *meta.Inode) error {
	if err := v.cur.tx.Mutable(in); err != nil {
		return err
	}
	if err := v.keepClone(k, in); err != nil {
		return err
	}
	return v.markDeleted(k, in)
}

// renameForKeeper is a plain rename, except that a shared file goes into history as a clone.
func (v *versionRun) renameForKeeper(dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode) error {
	if v.cur.op.Retained && victim == nil && v.shared(in) {
		from, errFrom := v.zoneOf(dir)
		into, errInto := v.zoneOf(to)
		if err := cmp.Or(errFrom, errInto); err != nil {
			return err
		}
		if into.history && !from.history {
			cloned, err := v.clone(in, to, toName)
			if err != nil {
				return err
			}
			if cloned {
				return v.cur.unlink(dir, name, in)
			}
		}
	}
	return v.cur.moveName(dir, name, in, to, toName, victim)
}
