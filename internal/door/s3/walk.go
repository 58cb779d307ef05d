package s3

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// keyIterator yields the keys of a bucket in byte order from any starting point. It holds one page of each directory on
// the current path.
//
// Directory order is not key order: the keys in directory a begin with "a/", which sorts after a-b and a.b. So entries
// are queued until no smaller key can follow.
type keyIterator struct {
	q         *request
	prefix    string // of all returned keys
	after     string // keys up to this one are omitted
	inclusive bool   // return the key After too
	versions  bool   // also return an entry for each key with noncurrent versions
	stack     []*dirLevel
	skipped   string // keys with this prefix are omitted, unless it is ""

	// Hints that only affect how many names are read at a time.
	remaining int    // about how many more keys the caller wants; 0 if unknown
	delimiter string // the caller will skip keys that have it after the prefix
}

// keyEntry is a key or, inside the iterator, a directory of keys.
type keyEntry struct {
	key        string
	dir        bool
	noncurrent bool // stands for the key's history, not its current version
	attr       fsapi.Attr
	rec        record
	level      fsapi.Ino // of the directory that has it
}

// dirLevel is one directory on the iterator's stack.
type dirLevel struct {
	ino     fsapi.Ino
	key     string // prefix of its keys
	opened  bool
	current *dirReader // nil if the prefix selects a single subdirectory
	history *dirReader // reads vfs.VersionsName; nil if absent or not wanted
	queue   []keyEntry
}

// dirReader reads a directory in name order, a page at a time.
type dirReader struct {
	dir   vfs.Dir
	ino   fsapi.Ino
	after string
	size  int         // of the last page; 0: none was read
	page  *[]dirEntry // of Door.pages
	buf   []dirEntry  // the unread rest of page
	end   bool
}

type dirEntry struct {
	fsapi.Dirent
	value []byte // of objectXattr
}

// newKeyIterator begins at the bucket's directory. It is ended by close.
func (q *request) newKeyIterator(w *keyIterator) *keyIterator {
	w.q = q
	w.stack = []*dirLevel{{ino: q.b.root.Ino}}
	return w
}

func (w *keyIterator) close() {
	for _, l := range w.stack {
		l.close(w.q)
	}
	w.stack = nil
}

func (l *dirLevel) close(q *request) {
	for _, n := range []*dirReader{l.current, l.history} {
		if n != nil {
			_ = n.dir.Close() // nothing was written
			clear(*n.page)
			q.pages.Put(n.page)
		}
	}
}

// skip omits the remaining keys with prefix, which must be a prefix of the last key returned.
func (w *keyIterator) skip(prefix string) {
	w.skipped = prefix
	for n := len(w.stack); n > 0 && strings.HasPrefix(w.stack[n-1].key, prefix); n-- {
		w.stack[n-1].close(w.q)
		w.stack = w.stack[:n-1]
	}
}

// next returns the next key, or false at the end.
func (w *keyIterator) next() (keyEntry, bool, error) {
	for len(w.stack) > 0 {
		l := w.stack[len(w.stack)-1]
		var e keyEntry
		var ok bool
		var err error
		if !l.opened {
			l.opened = true
			err = w.openLevel(l)
		}
		if err == nil {
			e, ok, err = w.pop(l)
		}
		// Skip a directory that was pruned concurrently or that the user may not read.
		if isStale(err) || errors.Is(err, fsapi.Access) && len(w.stack) > 1 {
			ok, err = false, nil
		}
		switch {
		case err != nil:
			return e, false, err
		case !ok:
			l.close(w.q)
			w.stack = w.stack[:len(w.stack)-1]
		case w.pastPrefix(e.key):
			w.close()
		case !w.wants(&e):
		case e.dir:
			w.stack = append(w.stack, &dirLevel{ino: e.attr.Ino, key: e.key})
			if e.rec.Folder && w.includes(e.key) {
				e.dir, e.attr.Size = false, 0
				return e, true, nil
			}
		default:
			return e, true, nil
		}
	}
	return keyEntry{}, false, nil
}

func (w *keyIterator) pastPrefix(key string) bool {
	return key > w.prefix && !strings.HasPrefix(key, w.prefix)
}

func (w *keyIterator) includes(key string) bool {
	return strings.HasPrefix(key, w.prefix) && (key > w.after || w.inclusive && key == w.after) && (w.skipped == "" || !strings.HasPrefix(key, w.skipped))
}

// wants reports whether an entry is, or leads to, a key that is included.
func (w *keyIterator) wants(e *keyEntry) bool {
	if !e.dir {
		return w.includes(e.key)
	}
	if w.skipped != "" && strings.HasPrefix(e.key, w.skipped) {
		return false
	}
	return (strings.HasPrefix(e.key, w.prefix) || strings.HasPrefix(w.prefix, e.key)) && (e.key > w.after || strings.HasPrefix(w.after, e.key))
}

// openLevel positions a directory's readers at the first name that can be in range.
func (w *keyIterator) openLevel(l *dirLevel) error {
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
			return w.enqueuePrefixDir(l, part)
		}
	}
	if l.current, err = q.openDirReader(l.ino, start); err != nil {
		return err
	}
	if err := w.enqueueEscaped(l, l.current, false); err != nil {
		return err
	}
	if w.versions {
		a, err := q.b.fs.Lookup(q.ctx, q.root, l.ino, versionsName)
		if err == nil {
			if l.history, err = q.openDirReader(a.Ino, start); err == nil {
				err = errors.Join(w.enqueueEscaped(l, l.history, true), w.enqueueName(l, a.Ino, start, true))
			}
		}
		if err != nil && !errors.Is(err, fsapi.NotExist) && !isStale(err) {
			return err
		}
	}
	// These names sort at or before start, but their keys may sort after it.
	for i := 1; i <= len(start); i++ {
		if i == len(start) || start[i] < '/' {
			if err := w.enqueueName(l, l.ino, start[:i], false); err != nil {
				return err
			}
		}
	}
	return nil
}

// enqueuePrefixDir queues the only subdirectory that can contain the prefix.
func (w *keyIterator) enqueuePrefixDir(l *dirLevel, name string) error {
	n, ok, err := w.q.lookupWithXattr(l.ino, name, objectXattr)
	if ok && n.Type == fsapi.TypeDirectory {
		l.insert(l.entry(name+"/", &n, false))
		l.queue[0].dir = true
	}
	return err
}

// mayOpen checks a directory's mode as other doors do. The user needs search permission, and read permission unless the
// prefix passes through it.
func (w *keyIterator) mayOpen(l *dirLevel) error {
	if w.q.cred.Uid == 0 {
		return nil
	}
	want := uint32(5)
	if rest, ok := strings.CutPrefix(w.prefix, l.key); ok && strings.Contains(rest, "/") {
		want = 1
	}
	return w.q.b.fs.Access(w.q.ctx, w.q.cred, l.ino, want)
}

// enqueueName looks up name and queues it if it exists.
func (w *keyIterator) enqueueName(l *dirLevel, dir fsapi.Ino, name string, noncurrent bool) error {
	if fileName(name) != name { // see enqueueEscaped
		return nil
	}
	n, ok, err := w.q.lookupWithXattr(dir, name, objectXattr)
	if err != nil || !ok {
		return err
	}
	return w.enqueue(l, name, n, noncurrent)
}

// lookupWithXattr returns an entry and one of its extended attributes, or false if name does not exist.
func (q *request) lookupWithXattr(dir fsapi.Ino, name, xattr string) (n dirEntry, ok bool, err error) {
	for range maxTries {
		a, err := q.b.fs.Lookup(q.ctx, q.root, dir, name)
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Invalid) || isStale(err) {
			return n, false, nil
		}
		if err != nil {
			return n, false, err
		}
		v, err := q.b.fs.Getxattr(q.ctx, q.root, a.Ino, xattr)
		if err == nil || errors.Is(err, fsapi.NoAttr) {
			return dirEntry{fsapi.Dirent{Name: name, Ino: a.Ino, Type: a.Type, Attr: a}, v}, true, nil
		}
		if !isStale(err) { // else another file has the name now
			return n, false, err
		}
	}
	return n, false, nil
}

// staleAfter is the idle time after which a temporary upload file counts as abandoned. Its connection has long timed
// out by then.
const staleAfter = 24 * time.Hour

// enqueueEscaped queues all escaped and hashed names, which do not sort like their keys. It also removes abandoned
// temporary files.
func (w *keyIterator) enqueueEscaped(l *dirLevel, n *dirReader, noncurrent bool) error {
	q := w.q
	var list []dirEntry
	err := n.dir.ReadNames(vfs.WithNamesWanted(q.ctx, 1), reservedPrefix, objectXattr, func(e fsapi.Dirent, v []byte) bool {
		if !strings.HasPrefix(e.Name, reservedPrefix) {
			return false
		}
		list = append(list, dirEntry{e, v})
		return true
	})
	if err != nil {
		return err
	}
	for _, e := range list {
		if strings.HasPrefix(e.Name, tmpPrefix) && q.o.Clock.Now().Sub(e.Attr.Mtime) > staleAfter {
			_ = q.b.fs.Unlink(q.ctx, q.root, l.ino, e.Name) // left by a crash; the next listing retries
			continue
		}
		part, ok := decodeName(e.Name)
		if isHash(e.Name) {
			hashed, found, err := q.lookupWithXattr(n.ino, e.Name, nameXattr)
			if err != nil {
				return err
			}
			part, ok = string(hashed.value), found && hashed.value != nil
		}
		if ok {
			if err := w.enqueue(l, part, e, noncurrent); err != nil {
				return err
			}
		}
	}
	return nil
}

func (l *dirLevel) entry(part string, n *dirEntry, noncurrent bool) keyEntry {
	return keyEntry{key: l.key + part, attr: n.Attr, rec: readRecord(n.value), noncurrent: noncurrent, level: l.ino}
}

// enqueue queues the keys that one directory entry stands for.
func (w *keyIterator) enqueue(l *dirLevel, part string, n dirEntry, noncurrent bool) error {
	e := l.entry(part, &n, noncurrent)
	switch {
	case noncurrent || n.Type == fsapi.TypeRegular:
		l.insert(e)
		return nil
	case n.Type != fsapi.TypeDirectory:
		return nil
	}
	self, ok, err := w.q.lookupWithXattr(n.Ino, selfName, objectXattr)
	if err != nil {
		return err
	}
	if ok {
		l.insert(keyEntry{key: e.key, attr: self.Attr, rec: readRecord(self.value), level: n.Ino})
	}
	e.key, e.dir = e.key+"/", true
	l.insert(e)
	return nil
}

// insert adds e to the sorted queue. A key's current version sorts before its history.
func (l *dirLevel) insert(e keyEntry) {
	i, _ := slices.BinarySearchFunc(l.queue, e, func(a, b keyEntry) int {
		if c := strings.Compare(a.key, b.key); c != 0 {
			return c
		}
		if a.noncurrent != b.noncurrent {
			return map[bool]int{true: 1, false: -1}[a.noncurrent]
		}
		return 0
	})
	l.queue = slices.Insert(l.queue, i, e)
}

// pop returns the directory's next entry in key order.
func (w *keyIterator) pop(l *dirLevel) (keyEntry, bool, error) {
	for {
		moved := false
		for _, n := range []*dirReader{l.current, l.history} {
			if n == nil {
				continue
			}
			e, err := w.peek(l, n)
			if err != nil {
				return keyEntry{}, false, err
			}
			if e == nil || len(l.queue) > 0 && l.queue[0].key < l.key+e.Name {
				continue
			}
			n.buf, moved = n.buf[1:], true
			if strings.HasPrefix(e.Name, reservedPrefix) { // see enqueueEscaped
				continue
			}
			if e.Type == fsapi.TypeRegular && len(l.queue) == 0 && l.history == nil { // nothing can come before it
				return l.entry(e.Name, e, false), true, nil
			}
			if err := w.enqueue(l, e.Name, *e, n == l.history); err != nil {
				return keyEntry{}, false, err
			}
		}
		if moved {
			continue
		}
		if len(l.queue) == 0 {
			return keyEntry{}, false, nil
		}
		e := l.queue[0]
		l.queue = l.queue[1:]
		return e, true, nil
	}
}

func (q *request) openDirReader(dir fsapi.Ino, after string) (*dirReader, error) {
	h, err := q.b.fs.OpenDir(q.ctx, &fsapi.Cred{Door: fsapi.ParseDoor(door), NoTime: true}, dir)
	if err != nil {
		return nil, err
	}
	return &dirReader{dir: h, ino: dir, after: after, page: q.pages.Get().(*[]dirEntry)}, nil
}

// How many names are read at a time.
const (
	fewNames   = 16
	firstNames = 256
	maxNames   = 1024
)

// pageSize is how many names of a directory to read next, after a page of last names.
func (w *keyIterator) pageSize(l *dirLevel, last int) int {
	below, inside := strings.CutPrefix(l.key, w.prefix)
	switch {
	case last > 0 && w.remaining > 0:
		return min(4*last, maxNames, max(w.remaining, fewNames))
	case last > 0:
		return min(4*last, maxNames)
	case inside && w.delimiter != "" && strings.Contains(below, w.delimiter): // one key proves the common prefix
		return 2
	case inside && w.remaining > 0:
		return min(w.remaining, firstNames)
	}
	return fewNames // the prefix may end soon
}

// peek returns the next entry without consuming it, or nil at the end. The result is valid until the next call.
func (w *keyIterator) peek(l *dirLevel, n *dirReader) (*dirEntry, error) {
	if len(n.buf) == 0 && !n.end {
		n.size = w.pageSize(l, n.size)
		clear(*n.page)
		n.buf = (*n.page)[:0]
		err := n.dir.ReadNames(vfs.WithNamesWanted(w.q.ctx, n.size), n.after, objectXattr, func(e fsapi.Dirent, v []byte) bool {
			n.buf = append(n.buf, dirEntry{e, v})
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
