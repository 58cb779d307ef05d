package s3

import (
	"crypto/rand"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// writeTarget is where an object is about to be written.
type writeTarget struct {
	keyLocation
	path     string    // from the volume's root
	mkdirOps []vfs.Op  // that make room for it: directories, and objects that become some
	current  *object   // what is there; nil: nothing
	dir      fsapi.Ino // of the place; 0: it is to be made

	newest string  // in a bucket with versions: the name of the key's newest one; "": it has none
	marker *object // the implicit delete marker of a key that was removed through another door
}

// resolveTarget finds out where a key is written to, and what is there. It looks again where a directory
// on the way goes meanwhile.
func (q *request) resolveTarget(key string) (t *writeTarget, err error) {
	for range maxTries {
		if t, err = q.resolveTargetOnce(key); !isStale(err) {
			break
		}
	}
	switch {
	case err != nil || q.b.settings.Versioning == "":
	case t.current != nil:
		t.newest = t.current.retiredName
	default:
		err = q.noncurrent(&t.keyLocation, true, func(o *object) bool {
			if t.newest = o.historyName; o.implicit {
				t.marker = o
			}
			return false
		})
	}
	return t, err
}

func (q *request) resolveTargetOnce(key string) (*writeTarget, error) {
	defer q.ahead.End()
	p, err := locateKey(key)
	if err != nil {
		return nil, err
	}
	t := &writeTarget{keyLocation: p, path: q.b.filePath(&p)}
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
			return nil, apiErrorf("InvalidArgument", "%s is a symbolic link or a special file, which no key leads through", path)
		}
		at = next
	}
	t.dir = at.Ino
	var free bool
	if t.current, free, err = q.findIn(at, p); err != nil && !isMissing(err) {
		return nil, err
	}
	if t.current != nil && !t.current.rec.Folder {
		t.path = t.current.path
		return t, nil
	}
	if free {
		return t, nil
	}
	return t, q.inTheWay(t, at.Ino)
}

// inTheWay looks at what has the name of a key that is not there.
func (q *request) inTheWay(t *writeTarget, dir fsapi.Ino) error {
	a, err := q.b.fs.Lookup(q.ctx, q.cred, dir, t.name)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return nil
	case err != nil:
		return err
	case a.Type == fsapi.TypeRegular: // it was not there a moment ago
		return fsapi.Errorf(fsapi.Stale, "%s was written meanwhile", t.path)
	case a.Type != fsapi.TypeDirectory:
		return apiErrorf("InvalidArgument", "%s is a symbolic link or a special file, which is not replaced by an object", t.path)
	}
	t.path += "/" + selfName // there are keys below, or an empty directory
	return nil
}

// missing makes the directories of a target from one on.
func (t *writeTarget) missing(path string, from int) {
	for i, name := range t.dirs {
		path += "/" + name
		if i < from {
			continue
		}
		t.mkdirOps = append(t.mkdirOps, vfs.Op{Kind: vfs.OpMkdir, Path: path, Parents: true})
		if isHash(name) {
			t.mkdirOps = append(t.mkdirOps, vfs.Op{Kind: vfs.OpXattr, Path: path, To: nameXattr, Data: []byte(t.parts[i])})
		}
	}
}

// displace makes a directory of an object that has the name of one: it becomes the object
// in it that has the directory's own key. A retained file refuses that, as its path would change.
func (t *writeTarget) displace(path string, ino fsapi.Ino) {
	aside := path[:strings.LastIndexByte(path, '/')+1] + tmpPrefix + rand.Text()
	t.mkdirOps = append(t.mkdirOps,
		vfs.Op{Kind: vfs.OpRename, Path: path, To: aside, IfIno: ino},
		vfs.Op{Kind: vfs.OpMkdir, Path: path, IfAbsent: true},
		vfs.Op{Kind: vfs.OpRename, Path: aside, To: path + "/" + selfName},
	)
}

// pruneEmptyDirs removes directories that the last object has left, from the innermost on, unless they
// have something of their own: a record, a policy, any attribute.
func (q *request) pruneEmptyDirs(dirs []string) error {
	for n := len(dirs); n > 0; n-- {
		dir, err := q.lookupPath(dirs[:n])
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
func (q *request) keep(t *writeTarget) []vfs.Op {
	if t.current == nil || t.current.rec.Folder || !q.b.settings.versioningEnabled() && (q.b.settings.Versioning == "" || t.current.versionID() == nullVersion) {
		return nil
	}
	move := vfs.Op{Kind: vfs.OpRename, Path: t.current.path, To: q.b.historyPath(&t.keyLocation) + "/" + t.current.retiredName, IfIno: t.current.attr.Ino, Retained: true}
	if isConditional(q.r.Header) {
		move.IfChange = t.current.attr.Change
	}
	return append(q.shelf(t), move)
}

// shelf makes the directory for the versions of a key that are not the present one.
func (q *request) shelf(t *writeTarget) []vfs.Op {
	dir := q.b.historyPath(&t.keyLocation)
	ops := []vfs.Op{{Kind: vfs.OpMkdir, Path: dir, Parents: true}}
	if isHash(t.name) {
		ops = append(ops, vfs.Op{Kind: vfs.OpXattr, Path: dir, To: nameXattr, Data: []byte(t.parts[len(t.parts)-1])})
	}
	return ops
}

// pin has an operation fail where something else is there than what was looked at.
func (t *writeTarget) pin(op *vfs.Op) {
	if t.current == nil || t.current.rec.Folder {
		op.IfAbsent = true
		return
	}
	op.IfIno, op.IfChange = t.current.attr.Ino, t.current.attr.Change
}

// labelled sets what a file needs besides its content.
func (t *writeTarget) labelled(path string, text []byte) []vfs.Op {
	ops := []vfs.Op{{Kind: vfs.OpXattr, Path: path, To: objectXattr, Data: text, Stamped: true}}
	if isHash(t.name) {
		ops = append(ops, vfs.Op{Kind: vfs.OpXattr, Path: path, To: nameXattr, Data: []byte(t.parts[len(t.parts)-1])})
	}
	return ops
}

// lostRace reports whether a batch failed because of a concurrent change after the lookup.
func lostRace(err error) bool {
	for _, k := range []fsapi.Kind{fsapi.Precondition, fsapi.Exist, fsapi.NotExist, fsapi.IsDir, fsapi.NotDir, fsapi.Stale, fsapi.Conflict} {
		if errors.Is(err, k) {
			return true
		}
	}
	return false
}

// maxTries limits the retries after lost races.
const maxTries = 50
