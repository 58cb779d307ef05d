package s3

import (
	"cmp"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// history is the open directory with the noncurrent versions of a key. It decides which id each
// version has: see "Versions" in the package comment.
type history struct {
	q   *request
	p   *keyLocation
	dir vfs.Dir // nil: the key has none
	ino fsapi.Ino
}

// openHistory opens the noncurrent versions of a key. The caller closes them.
func (q *request) openHistory(p *keyLocation) (*history, error) {
	h := &history{q: q, p: p}
	at, err := q.walkTo(p)
	for _, name := range []string{versionsName, p.name} {
		if err == nil {
			at, err = q.b.fs.Lookup(q.ctx, q.root, at.Ino, name)
		}
	}
	if err == nil {
		var dir vfs.Dir
		if dir, err = q.b.fs.OpenDir(q.ctx, q.root, at.Ino); err == nil {
			h.dir, h.ino = dir, at.Ino
		}
	}
	if isMissing(err) || errors.Is(err, fsapi.NotExist) || isStale(err) { // it goes with its last version
		err = nil
	}
	return h, err
}

func (h *history) close() {
	if h.dir != nil {
		_ = h.dir.Close() // nothing was written
	}
}

// noncurrent is history.each of a key.
func (q *request) noncurrent(p *keyLocation, deleted bool, fn func(*object) bool) error {
	h, err := q.openHistory(p)
	if err != nil {
		return err
	}
	defer h.close()
	return h.each(deleted, fn)
}

// hasNoncurrent reports whether a key may have noncurrent versions. In a bucket without versioning
// it has some if its directory was moved there from another bucket.
func (q *request) hasNoncurrent(key string) (has bool) {
	p, err := locateKey(key)
	return err == nil && (q.noncurrent(&p, false, func(*object) bool { has = true; return false }) != nil || has)
}

// each calls fn for the versions, the newest first, until it returns false. deleted says that the key
// has no file: the first is a delete marker then.
func (h *history) each(deleted bool, fn func(*object) bool) error {
	return h.read(objectXattr, func(o *object) bool {
		if deleted && !o.rec.Deleted && !fn(h.implicitMarker(o)) {
			return false
		}
		deleted = false
		return fn(o)
	})
}

// read calls fn for the versions that have a file. They have records if xattr is objectXattr.
func (h *history) read(xattr string, fn func(*object) bool) error {
	if h.dir == nil {
		return nil
	}
	var ids vfs.VersionIDs
	dir := h.q.b.historyPath(h.p) + "/"
	return h.dir.ReadNames(h.q.ctx, "", xattr, func(e fsapi.Dirent, value []byte) bool {
		return fn(&object{keyLocation: *h.p, attr: e.Attr, rec: readRecord(value), dir: h.ino, file: e.Name, path: dir + e.Name, historyName: e.Name, id: ids.Next(e.Name)})
	})
}

// implicitMarker is the delete marker above the newest version of a key whose file was removed through
// another door. When that happened is not known; its time is when that version became noncurrent.
func (h *history) implicitMarker(newest *object) *object {
	name := vfs.ImplicitMarkerName(newest.historyName, newest.attr.Btime)
	return &object{
		keyLocation: *h.p, attr: fsapi.Attr{Type: fsapi.TypeRegular, Mtime: newest.attr.Ctime}, rec: record{Deleted: true, Version: name},
		dir: h.ino, file: name, path: h.q.b.historyPath(h.p) + "/" + name, historyName: name, implicit: true, hides: newest,
	}
}

// identify is history.identify for an object that was found by its key: fsapi.Stale if it has been
// replaced since.
func (q *request) identify(o *object) error {
	h, err := q.openHistory(&o.keyLocation)
	if err != nil {
		return err
	}
	defer h.close()
	if err := h.identify(o); err != nil || o.id == "" {
		return err
	}
	a, err := q.b.fs.Lookup(q.ctx, q.root, o.dir, o.file) // the version with its id may be the one that replaced it
	if errors.Is(err, fsapi.NotExist) || err == nil && a.Ino != o.attr.Ino {
		return o.errReplaced()
	}
	return err
}

// identify gives the present version an id that no other version has, and the name under which it
// would be kept.
func (h *history) identify(o *object) error {
	id, keepAs, err := vfs.IdentifyVersion(&o.attr, cmp.Or(o.id, o.historyName, o.rec.Version), func(fn func(id, name string, a *fsapi.Attr) bool) error {
		return h.read("", func(old *object) bool { return fn(old.id, old.historyName, &old.attr) })
	})
	if o.retiredName = keepAs; id != o.versionID() && !o.rec.Folder {
		o.id = id
	}
	return err
}

// keepIDs stores the ids that are derived from a version which is about to be deleted. Otherwise
// another version would get its id, and a client that repeats the request would delete that.
func (q *request) keepIDs(gone *object) error {
	if gone.historyName == "" {
		return nil
	}
	now, err := q.findCurrent(gone.key)
	deleted := isMissing(err)
	if err == nil && now.retiredName == "" {
		err = q.identify(now)
	}
	if err == nil {
		err = q.recordID(now)
	}
	if err != nil && !deleted {
		return err
	}
	var marker *object
	var renames []vfs.Op
	null := gone.versionID() == nullVersion
	err = q.noncurrent(&gone.keyLocation, deleted, func(o *object) bool {
		switch {
		case o.implicit && !gone.implicit:
			marker = o
		case null && o.versionID() != vfs.VersionID(o.historyName):
			renames = append(renames, o.renaming())
		}
		return null
	})
	if err == nil && len(renames) > 0 {
		_, err = q.b.fs.Batch(q.ctx, q.root, renames)
	}
	if err != nil {
		return err
	}
	return q.storeMarker(marker)
}

// renaming gives a noncurrent version its id as its name.
func (o *object) renaming() vfs.Op {
	return vfs.Op{Kind: vfs.OpRename, Path: o.path, To: strings.TrimSuffix(o.path, o.historyName) + o.versionID(), IfIno: o.attr.Ino, Retained: true}
}

// recordID puts the id of a version into its record, from which the present version has it.
func (q *request) recordID(o *object) error {
	id := o.versionID()
	if vfs.VersionID(o.rec.Version) == id {
		return nil
	}
	if o.rec.Version = id; id == nullVersion {
		o.rec.Version = ""
	} else if vfs.VersionID(o.historyName) == id { // an imported id counts only with its order
		o.rec.Version = o.historyName
	}
	return unlessRefused(q.saveRecord(q.root, o))
}

// storeMarker gives an implicit delete marker a file, so that it stays when other versions come and
// go. o may be nil.
func (q *request) storeMarker(o *object) error {
	if o == nil {
		return nil
	}
	text, err := o.rec.encode()
	if err != nil {
		return err
	}
	_, err = q.b.fs.Batch(q.ctx, q.root, []vfs.Op{
		o.hides.stillThere()[0], // else another request may have deleted the marker, which would come back
		{Kind: vfs.OpPut, Path: o.path, IfAbsent: true},
		{Kind: vfs.OpSetattr, Path: o.path, Set: vfs.SetAttr{Mtime: &o.attr.Mtime}},
		{Kind: vfs.OpXattr, Path: o.path, To: objectXattr, Data: text, Stamped: true},
	})
	return unlessRefused(err)
}

// unlessRefused drops the error of a full store or a locked file: neither may keep a client from
// deleting another version.
func unlessRefused(err error) error {
	if errors.Is(err, fsapi.Immutable) || errors.Is(err, fsapi.NoSpace) || errors.Is(err, fsapi.Quota) {
		return nil
	}
	return err
}
