package s3

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// walk goes through the keys of a bucket in the order of their bytes, from anywhere, and
// holds a page of each directory on the way.
//
// A directory a stands for the keys that begin with a/, and that comes after a-b and a.b,
// which come after the name a. So entries wait until nothing can come before them.
type walk struct {
	q        *request
	prefix   string // of the keys that are wanted
	after    string // keys up to it are left out
	from     bool   // but it itself is not
	versions bool   // keys that have only versions that are not the present one, too
	stack    []*level
	skipped  string // keys that begin with it are left out; "": none

	// These two only decide how many names are read at a time.
	left      int    // about how many more keys will be asked for; 0: not known
	delimiter string // the keys that have it after the prefix will be skipped; "": none
}

// entry is a key, or a directory that leads to some.
type entry struct {
	key   string
	dir   bool
	past  bool // of versions that are not the present one
	attr  fsapi.Attr
	rec   record
	level fsapi.Ino // of the directory that has it
}

// level is a directory on the way.
type level struct {
	ino     fsapi.Ino
	key     string // with which its keys begin
	opened  bool
	now     *names // nil: only the name that the prefix has there matters
	past    *names // of its versions; nil: they are not wanted, or there are none
	waiting []entry
}

// names are the names in a directory in their order.
type names struct {
	dir   vfs.Dir
	ino   fsapi.Ino
	after string
	size  int      // of the last page; 0: none was read
	page  *[]named // of Door.pages
	buf   []named  // what is left of page
	end   bool
}

type named struct {
	fsapi.Dirent
	value []byte // of objectXattr
}

// newWalk begins at the bucket's directory. It is ended by close.
func (q *request) newWalk(w *walk) *walk {
	w.q = q
	w.stack = []*level{{ino: q.b.root.Ino}}
	return w
}

func (w *walk) close() {
	for _, l := range w.stack {
		l.close(w.q)
	}
	w.stack = nil
}

func (l *level) close(q *request) {
	for _, n := range []*names{l.now, l.past} {
		if n != nil {
			_ = n.dir.Close() // nothing was written
			clear(*n.page)
			q.pages.Put(n.page)
		}
	}
}

// skip leaves out the keys that begin with a prefix, at which the walk is.
func (w *walk) skip(prefix string) {
	w.skipped = prefix
	for n := len(w.stack); n > 0 && strings.HasPrefix(w.stack[n-1].key, prefix); n-- {
		w.stack[n-1].close(w.q)
		w.stack = w.stack[:n-1]
	}
}

// next is the next key; false at the end.
func (w *walk) next() (entry, bool, error) {
	for len(w.stack) > 0 {
		l := w.stack[len(w.stack)-1]
		var e entry
		var ok bool
		var err error
		if !l.opened {
			l.opened = true
			err = w.open(l)
		}
		if err == nil {
			e, ok, err = w.pop(l)
		}
		// The directory went with its last object, or its mode keeps the user out.
		if isGone(err) || errors.Is(err, fsapi.Access) && len(w.stack) > 1 {
			ok, err = false, nil
		}
		switch {
		case err != nil:
			return e, false, err
		case !ok:
			l.close(w.q)
			w.stack = w.stack[:len(w.stack)-1]
		case w.over(e.key):
			w.close()
		case !w.wants(&e):
		case e.dir:
			w.stack = append(w.stack, &level{ino: e.attr.Ino, key: e.key})
			if e.rec.Folder && w.includes(e.key) {
				e.dir, e.attr.Size = false, 0
				return e, true, nil
			}
		default:
			return e, true, nil
		}
	}
	return entry{}, false, nil
}

// over reports whether a key is after all that begin with the prefix.
func (w *walk) over(key string) bool { return key > w.prefix && !strings.HasPrefix(key, w.prefix) }

func (w *walk) includes(key string) bool {
	return strings.HasPrefix(key, w.prefix) && (key > w.after || w.from && key == w.after) && (w.skipped == "" || !strings.HasPrefix(key, w.skipped))
}

// wants reports whether an entry is, or leads to, a key that is included.
func (w *walk) wants(e *entry) bool {
	if !e.dir {
		return w.includes(e.key)
	}
	if w.skipped != "" && strings.HasPrefix(e.key, w.skipped) {
		return false
	}
	return (strings.HasPrefix(e.key, w.prefix) || strings.HasPrefix(w.prefix, e.key)) && (e.key > w.after || strings.HasPrefix(w.after, e.key))
}

// open begins to read a directory, from where the walk's bounds say.
func (w *walk) open(l *level) error {
	q := w.q
	start := ""
	for _, bound := range []string{w.after, w.prefix} {
		if rest, ok := strings.CutPrefix(bound, l.key); ok {
			start = max(start, rest)
		}
	}
	start, _, _ = strings.Cut(start, "/")
	err := w.mayOpen(l)
	if err != nil {
		return err
	}
	if rest, ok := strings.CutPrefix(w.prefix, l.key); ok {
		if part, _, through := strings.Cut(rest, "/"); through && fileName(part) == part {
			return w.through(l, part)
		}
	}
	if l.now, err = q.namesOf(l.ino, start); err != nil {
		return err
	}
	if err := w.odd(l, l.now, false); err != nil {
		return err
	}
	if w.versions {
		a, err := q.b.fs.Lookup(q.ctx, q.root, l.ino, versionsName)
		if err == nil {
			if l.past, err = q.namesOf(a.Ino, start); err == nil {
				err = errors.Join(w.odd(l, l.past, true), w.exact(l, a.Ino, start, true))
			}
		}
		if err != nil && !errors.Is(err, fsapi.NotExist) && !isGone(err) {
			return err
		}
	}
	// Names that come before the start, and whose keys do not.
	for i := 1; i <= len(start); i++ {
		if i == len(start) || start[i] < '/' {
			if err := w.exact(l, l.ino, start[:i], false); err != nil {
				return err
			}
		}
	}
	return nil
}

// through adds the one directory through which the prefix leads. No other name there has a key that is wanted.
func (w *walk) through(l *level, name string) error {
	n, ok, err := w.q.lookup(l.ino, name, objectXattr)
	if ok && n.Type == fsapi.TypeDirectory {
		l.wait(l.entry(name+"/", &n, false))
		l.waiting[0].dir = true
	}
	return err
}

// mayOpen checks the mode of a directory, as other doors do: the user must be able to search it, and to
// read it unless the prefix names the way through it.
func (w *walk) mayOpen(l *level) error {
	if w.q.cred.Uid == 0 {
		return nil
	}
	want := uint32(5)
	if rest, ok := strings.CutPrefix(w.prefix, l.key); ok && strings.Contains(rest, "/") {
		want = 1
	}
	return w.q.b.fs.Access(w.q.ctx, w.q.cred, l.ino, want)
}

// exact adds the entry of a name, if there is one.
func (w *walk) exact(l *level, dir fsapi.Ino, name string, past bool) error {
	if fileName(name) != name { // odd has it
		return nil
	}
	n, ok, err := w.q.lookup(dir, name, objectXattr)
	if err != nil || !ok {
		return err
	}
	return w.add(l, name, n, past)
}

// lookup finds a name with the value of an attribute; false: there is nothing.
func (q *request) lookup(dir fsapi.Ino, name, xattr string) (n named, ok bool, err error) {
	for range maxTries {
		a, err := q.b.fs.Lookup(q.ctx, q.root, dir, name)
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Invalid) || isGone(err) {
			return n, false, nil
		}
		if err != nil {
			return n, false, err
		}
		v, err := q.b.fs.Getxattr(q.ctx, q.root, a.Ino, xattr)
		if err == nil || errors.Is(err, fsapi.NoAttr) {
			return named{fsapi.Dirent{Name: name, Ino: a.Ino, Type: a.Type, Attr: a}, v}, true, nil
		}
		if !isGone(err) { // else another file has the name now
			return n, false, err
		}
	}
	return n, false, nil
}

// staleAfter is how long nothing was written to an object that is being received until it is
// taken for a remnant. A client that pauses for so long has lost its connection before.
const staleAfter = 24 * time.Hour

// odd adds the parts of keys that are no names: they do not come where they belong.
func (w *walk) odd(l *level, n *names, past bool) error {
	q := w.q
	var list []named
	err := n.dir.ReadNames(vfs.WithNamesWanted(q.ctx, 1), ownPrefix, objectXattr, func(e fsapi.Dirent, v []byte) bool {
		if !strings.HasPrefix(e.Name, ownPrefix) {
			return false
		}
		list = append(list, named{e, v})
		return true
	})
	if err != nil {
		return err
	}
	for _, e := range list {
		if strings.HasPrefix(e.Name, tmpPrefix) && q.o.Clock.Now().Sub(e.Attr.Mtime) > staleAfter {
			_ = q.b.fs.Unlink(q.ctx, q.root, l.ino, e.Name) // a server that ended left it; who comes next tries again
			continue
		}
		part, ok := partOf(e.Name)
		if isHash(e.Name) {
			whole, there, err := q.lookup(n.ino, e.Name, nameXattr)
			if err != nil {
				return err
			}
			part, ok = string(whole.value), there && whole.value != nil
		}
		if ok {
			if err := w.add(l, part, e, past); err != nil {
				return err
			}
		}
	}
	return nil
}

func (l *level) entry(part string, n *named, past bool) entry {
	return entry{key: l.key + part, attr: n.Attr, rec: readRecord(n.value), past: past, level: l.ino}
}

// add has an entry wait for its turn.
func (w *walk) add(l *level, part string, n named, past bool) error {
	e := l.entry(part, &n, past)
	switch {
	case past || n.Type == fsapi.TypeRegular:
		l.wait(e)
		return nil
	case n.Type != fsapi.TypeDirectory:
		return nil
	}
	self, ok, err := w.q.lookup(n.Ino, selfName, objectXattr)
	if err != nil {
		return err
	}
	if ok {
		l.wait(entry{key: e.key, attr: self.Attr, rec: readRecord(self.value), level: n.Ino})
	}
	e.key, e.dir = e.key+"/", true
	l.wait(e)
	return nil
}

// wait puts an entry among those that wait. Of a key, the present version comes first.
func (l *level) wait(e entry) {
	i, _ := slices.BinarySearchFunc(l.waiting, e, func(a, b entry) int {
		if c := strings.Compare(a.key, b.key); c != 0 {
			return c
		}
		if a.past != b.past {
			return map[bool]int{true: 1, false: -1}[a.past]
		}
		return 0
	})
	l.waiting = slices.Insert(l.waiting, i, e)
}

// pop is the next entry of a directory.
func (w *walk) pop(l *level) (entry, bool, error) {
	for {
		moved := false
		for _, n := range []*names{l.now, l.past} {
			if n == nil {
				continue
			}
			e, err := w.peek(l, n)
			if err != nil {
				return entry{}, false, err
			}
			if e == nil || len(l.waiting) > 0 && l.waiting[0].key < l.key+e.Name {
				continue
			}
			n.buf, moved = n.buf[1:], true
			if strings.HasPrefix(e.Name, ownPrefix) { // odd has it
				continue
			}
			if e.Type == fsapi.TypeRegular && len(l.waiting) == 0 && l.past == nil { // nothing can come before it
				return l.entry(e.Name, e, false), true, nil
			}
			if err := w.add(l, e.Name, *e, n == l.past); err != nil {
				return entry{}, false, err
			}
		}
		if moved {
			continue
		}
		if len(l.waiting) == 0 {
			return entry{}, false, nil
		}
		e := l.waiting[0]
		l.waiting = l.waiting[1:]
		return e, true, nil
	}
}

func (q *request) namesOf(dir fsapi.Ino, after string) (*names, error) {
	h, err := q.b.fs.OpenDir(q.ctx, &fsapi.Cred{Door: door, NoTime: true}, dir)
	if err != nil {
		return nil, err
	}
	return &names{dir: h, ino: dir, after: after, page: q.pages.Get().(*[]named)}, nil
}

// How many names are read at a time.
const (
	fewNames   = 16
	firstNames = 256
	mostNames  = 1024
)

// pageSize is how many names of a directory to read next, after a page of last names.
func (w *walk) pageSize(l *level, last int) int {
	below, inside := strings.CutPrefix(l.key, w.prefix)
	switch {
	case last > 0 && w.left > 0:
		return min(4*last, mostNames, max(w.left, fewNames))
	case last > 0:
		return min(4*last, mostNames)
	case inside && w.delimiter != "" && strings.Contains(below, w.delimiter): // one key proves the common prefix
		return 2
	case inside && w.left > 0:
		return min(w.left, firstNames)
	}
	return fewNames // the prefix may end soon
}

// peek is the next name, until the next call; nil at the end.
func (w *walk) peek(l *level, n *names) (*named, error) {
	if len(n.buf) == 0 && !n.end {
		n.size = w.pageSize(l, n.size)
		clear(*n.page)
		n.buf = (*n.page)[:0]
		err := n.dir.ReadNames(vfs.WithNamesWanted(w.q.ctx, n.size), n.after, objectXattr, func(e fsapi.Dirent, v []byte) bool {
			n.buf = append(n.buf, named{e, v})
			return len(n.buf) < n.size
		})
		if *n.page = n.buf; err != nil {
			return nil, err
		}
		n.end = len(n.buf) < n.size
		if len(n.buf) > 0 {
			n.after = n.buf[len(n.buf)-1].Name
		}
	}
	if len(n.buf) == 0 {
		return nil, nil //nolint:nilnil // the end
	}
	return &n.buf[0], nil
}
