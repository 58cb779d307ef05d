package s3

import (
	"crypto/rand"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// target is where an object is about to be written.
type target struct {
	place
	path string    // from the volume's root
	make []vfs.Op  // that make room for it: directories, and objects that become some
	now  *object   // what is there; nil: nothing
	dir  fsapi.Ino // of the place; 0: it is to be made

	newest string  // in a bucket with versions: the name of the key's newest one; "": it has none
	marker *object // the implicit delete marker of a key that was removed through another door
}

// aim finds out where a key is written to, and what is there. It looks again where a directory
// on the way goes meanwhile.
func (q *request) aim(key string) (t *target, err error) {
	for range maxTries {
		if t, err = q.aimOnce(key); !isGone(err) {
			break
		}
	}
	switch {
	case err != nil || q.b.settings.Versioning == "":
	case t.now != nil:
		t.newest = t.now.keepAs
	default:
		err = q.noncurrent(&t.place, true, func(o *object) bool {
			if t.newest = o.old; o.implicit {
				t.marker = o
			}
			return false
		})
	}
	return t, err
}

func (q *request) aimOnce(key string) (*target, error) {
	defer q.ahead.End()
	p, err := placeOf(key)
	if err != nil {
		return nil, err
	}
	t := &target{place: p, path: q.b.file(&p)}
	at, path := q.b.root, q.b.path
	for i, name := range p.dirs {
		next, err := q.b.fs.Lookup(q.ctx, q.cred, at.Ino, name)
		path += "/" + name
		switch {
		case errors.Is(err, fsapi.NotExist):
			t.missing(q.b.path, i)
			return t, nil
		case err != nil:
			return nil, err
		case next.Type == fsapi.TypeRegular:
			t.displace(path, next.Ino)
			t.missing(q.b.path, i+1)
			return t, nil
		case next.Type != fsapi.TypeDirectory:
			return nil, refuse("InvalidArgument", "%s is a symbolic link or a special file, which no key leads through", path)
		}
		at = next
	}
	t.dir = at.Ino
	var free bool
	if t.now, free, err = q.findIn(at, p); err != nil && !isMissing(err) {
		return nil, err
	}
	if t.now != nil && !t.now.rec.Folder {
		t.path = t.now.path
		return t, nil
	}
	if free {
		return t, nil
	}
	return t, q.inTheWay(t, at.Ino)
}

// inTheWay looks at what has the name of a key that is not there.
func (q *request) inTheWay(t *target, dir fsapi.Ino) error {
	a, err := q.b.fs.Lookup(q.ctx, q.cred, dir, t.name)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return nil
	case err != nil:
		return err
	case a.Type == fsapi.TypeRegular: // it was not there a moment ago
		return fsapi.Errorf(fsapi.Stale, "%s was written meanwhile", t.path)
	case a.Type != fsapi.TypeDirectory:
		return refuse("InvalidArgument", "%s is a symbolic link or a special file, which is not replaced by an object", t.path)
	}
	t.path += "/" + selfName // there are keys below, or an empty directory
	return nil
}

// missing makes the directories of a target from one on.
func (t *target) missing(path string, from int) {
	for i, name := range t.dirs {
		path += "/" + name
		if i < from {
			continue
		}
		t.make = append(t.make, vfs.Op{Kind: vfs.OpMkdir, Path: path, Parents: true})
		if isHash(name) {
			t.make = append(t.make, vfs.Op{Kind: vfs.OpXattr, Path: path, To: nameXattr, Data: []byte(t.parts[i])})
		}
	}
}

// displace makes a directory of an object that has the name of one: it becomes the object
// in it that has the directory's own key. A retained file refuses that, as its path would change.
func (t *target) displace(path string, ino fsapi.Ino) {
	aside := path[:strings.LastIndexByte(path, '/')+1] + tmpPrefix + rand.Text()
	t.make = append(t.make,
		vfs.Op{Kind: vfs.OpRename, Path: path, To: aside, IfIno: ino},
		vfs.Op{Kind: vfs.OpMkdir, Path: path, IfAbsent: true},
		vfs.Op{Kind: vfs.OpRename, Path: aside, To: path + "/" + selfName},
	)
}

// prune removes directories that the last object has left, from the innermost on, unless they
// have something of their own: a record, a policy, any attribute.
func (q *request) prune(dirs []string) error {
	for n := len(dirs); n > 0; n-- {
		dir, err := q.below(dirs[:n])
		if err != nil {
			return nil //nolint:nilerr // somebody else was faster
		}
		if names, err := q.b.fs.Listxattr(q.ctx, q.root, dir.Ino); err != nil || len(names) > 0 && !strings.HasPrefix(dirs[n-1], hashPrefix) {
			return nil //nolint:nilerr // as above
		}
		op := vfs.Op{Kind: vfs.OpRemove, Path: q.b.path + "/" + strings.Join(dirs[:n], "/"), IfIno: dir.Ino, IfChange: dir.Change}
		if _, err := q.b.fs.Batch(q.ctx, q.cred, []vfs.Op{op}); err != nil {
			return nil //nolint:nilerr // it holds something, has become a folder meanwhile, or one may not
		}
	}
	return nil
}

// keep moves what is there to the other versions, if the bucket keeps it. The operations
// fail if it is not there any more.
func (q *request) keep(t *target) []vfs.Op {
	if t.now == nil || t.now.rec.Folder || !q.b.settings.keeps() && (q.b.settings.Versioning == "" || t.now.version() == nullVersion) {
		return nil
	}
	move := vfs.Op{Kind: vfs.OpRename, Path: t.now.path, To: q.b.versions(&t.place) + "/" + t.now.keepAs, IfIno: t.now.attr.Ino, Retained: true}
	if conditional(q.r.Header) {
		move.IfChange = t.now.attr.Change
	}
	return append(q.shelf(t), move)
}

// shelf makes the directory for the versions of a key that are not the present one.
func (q *request) shelf(t *target) []vfs.Op {
	dir := q.b.versions(&t.place)
	ops := []vfs.Op{{Kind: vfs.OpMkdir, Path: dir, Parents: true}}
	if isHash(t.name) {
		ops = append(ops, vfs.Op{Kind: vfs.OpXattr, Path: dir, To: nameXattr, Data: []byte(t.parts[len(t.parts)-1])})
	}
	return ops
}

// pin has an operation fail where something else is there than what was looked at.
func (t *target) pin(op *vfs.Op) {
	if t.now == nil || t.now.rec.Folder {
		op.IfAbsent = true
		return
	}
	op.IfIno, op.IfChange = t.now.attr.Ino, t.now.attr.Change
}

// labelled sets what a file needs besides its content.
func (t *target) labelled(path string, text []byte) []vfs.Op {
	ops := []vfs.Op{{Kind: vfs.OpXattr, Path: path, To: objectXattr, Data: text, Stamped: true}}
	if isHash(t.name) {
		ops = append(ops, vfs.Op{Kind: vfs.OpXattr, Path: path, To: nameXattr, Data: []byte(t.parts[len(t.parts)-1])})
	}
	return ops
}

// overtaken reports whether a batch failed because others changed what was looked at.
func overtaken(err error) bool {
	for _, k := range []fsapi.Kind{fsapi.Precondition, fsapi.Exist, fsapi.NotExist, fsapi.IsDir, fsapi.NotDir, fsapi.Stale, fsapi.Conflict} {
		if errors.Is(err, k) {
			return true
		}
	}
	return false
}

// maxTries is how often a write begins anew because others were faster.
const maxTries = 50
