package keyspace

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Iterator yields the keys of a bucket in byte order from any starting point. It holds one page of each directory on
// the current path.
//
// Directory order is not key order: the keys in directory a begin with "a/", which sorts after a-b and a.b. So entries
// are queued until no smaller key can follow.
type Iterator struct {
	// Hints that only affect how many names are read at a time.
	Remaining int    // about how many more keys the caller wants; 0 if unknown
	Delimiter string // the caller will skip keys that have it after the prefix

	ctx        context.Context
	b          *Bucket
	o          ListOptions
	stack      []*dirLevel
	skipPrefix string // keys with this prefix are omitted, unless it is ""
	last       string // the key returned last
}

// ListOptions selects the keys of an Iterator.
type ListOptions struct {
	Prefix    string
	After     string          // keys up to this one are omitted
	Inclusive bool            // return the key After too
	Versions  bool            // also return keys that have only noncurrent versions
	Now       time.Time       // temporary files that were abandoned by then are removed
	Pool      *Pool           // required
	Deleted   *DeletedFolders // may be nil
}

// Pool recycles the buffers of iterators. The zero value is ready, and safe for concurrent use.
type Pool struct{ pages sync.Pool }

func (p *Pool) get() *[]dirEntry {
	if page, ok := p.pages.Get().(*[]dirEntry); ok {
		return page
	}
	return new([]dirEntry)
}

// Entry is a listed key with its current version.
type Entry struct {
	Key            string
	OnlyNoncurrent bool // the key has only noncurrent versions; Attr and Record do not apply
	Attr           fsapi.Attr
	Record         objectmeta.Record

	isDir bool // inside the iterator: a directory of keys
}

// Current returns the current version, without its path and id, or nil if the key is deleted.
func (e *Entry) Current() *Object {
	if e.OnlyNoncurrent {
		return nil
	}
	return &Object{Location: Location{Key: e.Key}, Version: objectmeta.Version{Attr: e.Attr, Record: e.Record}}
}

// dirLevel is one directory on the iterator's stack.
type dirLevel struct {
	ino       fsapi.Ino
	version   dirVersion // as listed in its parent
	keyPrefix string
	opened    bool
	current   *dirReader // nil if the prefix selects a single subdirectory
	history   *dirReader // reads vfs.VersionsName; nil if absent or not wanted
	queue     []Entry
}

// dirReader reads a directory in name order, a page at a time.
type dirReader struct {
	dir   vfs.Dir
	ino   fsapi.Ino
	after string
	size  int         // of the last page; 0: none was read
	page  *[]dirEntry // from the Pool
	buf   []dirEntry  // the unread rest of page
	eof   bool
}

type dirEntry struct {
	fsapi.Dirent
	value []byte // of vfs.ObjectXattr
}

// List returns an iterator over the keys in the directories that the user may read. The caller must close it.
func (b *Bucket) List(ctx context.Context, o ListOptions) *Iterator {
	return &Iterator{ctx: ctx, b: b, o: o, stack: []*dirLevel{{ino: b.Root.Ino}}}
}

// Close releases the open directories.
func (it *Iterator) Close() {
	for _, l := range it.stack {
		l.close(it.o.Pool)
	}
	it.stack = nil
}

func (l *dirLevel) close(pool *Pool) {
	for _, n := range []*dirReader{l.current, l.history} {
		if n != nil {
			_ = n.dir.Close() // nothing was written
			clear(*n.page)
			pool.pages.Put(n.page)
		}
	}
}

// Skip omits the remaining keys with prefix, which must not lie ahead of the iterator.
func (it *Iterator) Skip(prefix string) {
	it.skipPrefix = prefix
	for n := len(it.stack); n > 0 && strings.HasPrefix(it.stack[n-1].keyPrefix, prefix); n-- {
		it.stack[n-1].close(it.o.Pool)
		it.stack = it.stack[:n-1]
	}
}

// Next returns the next key, or false at the end.
func (it *Iterator) Next() (Entry, bool, error) {
	for len(it.stack) > 0 {
		l := it.stack[len(it.stack)-1]
		var e Entry
		var ok bool
		var err error
		if !l.opened {
			l.opened = true
			err = it.openLevel(l)
		}
		if err == nil {
			e, ok, err = it.pop(l)
		}
		// Skip a directory that was pruned concurrently or that the user may not read.
		if isStale(err) || errors.Is(err, fsapi.Access) && len(it.stack) > 1 {
			ok, err = false, nil
		}
		switch {
		case err != nil:
			return e, false, err
		case !ok:
			l.close(it.o.Pool)
			it.stack = it.stack[:len(it.stack)-1]
		case it.pastPrefix(e.Key):
			it.Close()
		case !it.wants(&e), e.OnlyNoncurrent && e.Key == it.last:
		case e.isDir:
			it.stack = append(it.stack, &dirLevel{ino: e.Attr.Ino, version: versionOf(&e.Attr), keyPrefix: e.Key})
			if e.Record.IsFolder && it.includes(e.Key) {
				e.isDir, e.Attr.Size, it.last = false, 0, e.Key
				return e, true, nil
			}
		default:
			it.last = e.Key
			return e, true, nil
		}
	}
	return Entry{}, false, nil
}

func (it *Iterator) pastPrefix(key string) bool {
	return key > it.o.Prefix && !strings.HasPrefix(key, it.o.Prefix)
}

func (it *Iterator) includes(key string) bool {
	afterStart := key > it.o.After || it.o.Inclusive && key == it.o.After
	skipped := it.skipPrefix != "" && strings.HasPrefix(key, it.skipPrefix)
	return strings.HasPrefix(key, it.o.Prefix) && afterStart && !skipped
}

// wants reports whether an entry is, or leads to, a key that is included.
func (it *Iterator) wants(e *Entry) bool {
	if !e.isDir {
		return it.includes(e.Key)
	}
	if it.skipPrefix != "" && strings.HasPrefix(e.Key, it.skipPrefix) {
		return false
	}
	overlapsPrefix := strings.HasPrefix(e.Key, it.o.Prefix) || strings.HasPrefix(it.o.Prefix, e.Key)
	reachesStart := e.Key > it.o.After || strings.HasPrefix(it.o.After, e.Key)
	return overlapsPrefix && reachesStart
}

// openLevel positions a directory's readers at the first name that can be in range.
func (it *Iterator) openLevel(l *dirLevel) error {
	start := ""
	for _, bound := range []string{it.o.After, it.o.Prefix} {
		if rest, ok := strings.CutPrefix(bound, l.keyPrefix); ok {
			start = max(start, rest)
		}
	}
	start, _, _ = strings.Cut(start, "/")
	err := it.checkDirMode(l)
	if err != nil {
		return err
	}
	if rest, ok := strings.CutPrefix(it.o.Prefix, l.keyPrefix); ok {
		if part, _, through := strings.Cut(rest, "/"); through && fileName(part) == part {
			return it.enqueuePrefixDir(l, part)
		}
	}
	if l.current, err = it.openDirReader(l.ino, start); err != nil {
		return err
	}
	if err := it.enqueueEscaped(l, l.current, false); err != nil {
		return err
	}
	if n := l.current; start == "" && n.eof && len(n.buf) == 1 && n.buf[0].Name == vfs.VersionsName && !it.o.Versions {
		// It may have been emptied since its parent was read, and a failover can bring that version back.
		if a, err := it.b.FS.Getattr(it.ctx, l.ino); err == nil && versionOf(&a) == l.version {
			it.o.Deleted.add(l.version)
		}
	}
	if it.o.Versions {
		a, err := it.b.FS.Lookup(it.ctx, it.b.ServerCred, l.ino, vfs.VersionsName)
		if err == nil {
			if l.history, err = it.openDirReader(a.Ino, start); err == nil {
				err = errors.Join(it.enqueueEscaped(l, l.history, true), it.enqueueName(l, a.Ino, start, true))
			}
		}
		if err != nil && !errors.Is(err, fsapi.NotExist) && !isStale(err) {
			return err
		}
	}
	// These names sort at or before start, but their keys may sort after it.
	for i := 1; i <= len(start); i++ {
		if i == len(start) || start[i] < '/' {
			if err := it.enqueueName(l, l.ino, start[:i], false); err != nil {
				return err
			}
		}
	}
	return nil
}

// enqueuePrefixDir queues the only subdirectory that can contain the prefix.
func (it *Iterator) enqueuePrefixDir(l *dirLevel, name string) error {
	n, ok, err := it.lookupWithXattr(l.ino, name, vfs.ObjectXattr)
	if ok && n.Type == fsapi.TypeDirectory {
		l.insert(l.entry(name+"/", &n, false))
		l.queue[0].isDir = true
	}
	return err
}

// checkDirMode checks a directory's mode as other doors do. The user needs search permission, and read permission unless the
// prefix passes through it.
func (it *Iterator) checkDirMode(l *dirLevel) error {
	if it.b.UserCred.Uid == 0 {
		return nil
	}
	const read, search = 4, 1 // as in access(2)
	want := uint32(read | search)
	if rest, ok := strings.CutPrefix(it.o.Prefix, l.keyPrefix); ok && strings.Contains(rest, "/") {
		want = search
	}
	return it.b.FS.Access(it.ctx, it.b.UserCred, l.ino, want)
}

// enqueueName looks up name and queues it if it exists.
func (it *Iterator) enqueueName(l *dirLevel, dir fsapi.Ino, name string, noncurrent bool) error {
	if fileName(name) != name { // see enqueueEscaped
		return nil
	}
	n, ok, err := it.lookupWithXattr(dir, name, vfs.ObjectXattr)
	if err != nil || !ok {
		return err
	}
	return it.enqueue(l, name, n, noncurrent)
}

// lookupWithXattr returns an entry and one of its extended attributes, or false if name does not exist.
func (it *Iterator) lookupWithXattr(dir fsapi.Ino, name, xattr string) (n dirEntry, ok bool, err error) {
	for range MaxTries {
		a, err := it.b.FS.Lookup(it.ctx, it.b.ServerCred, dir, name)
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Invalid) || isStale(err) {
			return n, false, nil
		}
		if err != nil {
			return n, false, err
		}
		v, err := it.b.FS.Getxattr(it.ctx, it.b.ServerCred, a.Ino, xattr)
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
func (it *Iterator) enqueueEscaped(l *dirLevel, n *dirReader, noncurrent bool) error {
	list, err := it.reservedNames(l, n)
	if err != nil {
		return err
	}
	for _, e := range list {
		if strings.HasPrefix(e.Name, vfs.S3TempPrefix) && it.o.Now.Sub(e.Attr.Mtime) > staleAfter {
			_ = it.b.FS.Unlink(it.ctx, it.b.ServerCred, l.ino, e.Name) // left by a crash; the next listing retries
			continue
		}
		part, ok := decodeName(e.Name)
		if isHash(e.Name) {
			hashed, found, err := it.lookupWithXattr(n.ino, e.Name, vfs.KeyXattr)
			if err != nil {
				return err
			}
			part, ok = string(hashed.value), found && hashed.value != nil
		}
		if ok {
			if err := it.enqueue(l, part, e, noncurrent); err != nil {
				return err
			}
		}
	}
	return nil
}

// reservedNames returns the entries of a directory that begin with vfs.S3Prefix. They sort before letters and digits, so
// the first page usually shows them all, and a small directory is read once.
func (it *Iterator) reservedNames(l *dirLevel, n *dirReader) (list []dirEntry, err error) {
	collect := func(e fsapi.Dirent, v []byte) bool {
		if strings.HasPrefix(e.Name, vfs.S3Prefix) {
			list = append(list, dirEntry{e, v})
			return true
		}
		return e.Name < vfs.S3Prefix
	}
	after := vfs.S3Prefix
	if n.after <= after {
		if _, err := it.peek(l, n); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(n.buf, func(e dirEntry) bool { return !collect(e.Dirent, e.value) }) || n.eof {
			return list, nil
		}
		after = max(after, n.after)
	}
	err = n.dir.ReadNames(vfs.WithNamesWanted(it.ctx, 1), after, vfs.ObjectXattr, collect)
	return list, err
}

func (l *dirLevel) entry(part string, n *dirEntry, noncurrent bool) Entry {
	return Entry{Key: l.keyPrefix + part, Attr: n.Attr, Record: objectmeta.Parse(n.value), OnlyNoncurrent: noncurrent}
}

// enqueue queues the keys that one directory entry stands for.
func (it *Iterator) enqueue(l *dirLevel, part string, n dirEntry, noncurrent bool) error {
	e := l.entry(part, &n, noncurrent)
	switch {
	case noncurrent || n.Type == fsapi.TypeRegular:
		l.insert(e)
		return nil
	case n.Type != fsapi.TypeDirectory, !it.o.Versions && !e.Record.IsFolder && it.o.Deleted.has(versionOf(&n.Attr)):
		return nil
	}
	self, ok, err := it.lookupWithXattr(n.Ino, vfs.SelfName, vfs.ObjectXattr)
	if err != nil {
		return err
	}
	if ok {
		l.insert(Entry{Key: e.Key, Attr: self.Attr, Record: objectmeta.Parse(self.value)})
	}
	e.Key, e.isDir = e.Key+"/", true
	l.insert(e)
	return nil
}

// insert adds e to the sorted queue. A key's current version sorts before its history.
func (l *dirLevel) insert(e Entry) {
	i, _ := slices.BinarySearchFunc(l.queue, e, func(a, b Entry) int {
		if c := strings.Compare(a.Key, b.Key); c != 0 {
			return c
		}
		if a.OnlyNoncurrent != b.OnlyNoncurrent {
			return map[bool]int{true: 1, false: -1}[a.OnlyNoncurrent]
		}
		return 0
	})
	l.queue = slices.Insert(l.queue, i, e)
}

// pop returns the directory's next entry in key order.
func (it *Iterator) pop(l *dirLevel) (Entry, bool, error) {
	for {
		moved := false
		for _, n := range []*dirReader{l.current, l.history} {
			if n == nil {
				continue
			}
			e, err := it.peek(l, n)
			if err != nil {
				return Entry{}, false, err
			}
			if e == nil || len(l.queue) > 0 && l.queue[0].Key < l.keyPrefix+e.Name {
				continue
			}
			n.buf, moved = n.buf[1:], true
			if strings.HasPrefix(e.Name, vfs.S3Prefix) { // see enqueueEscaped
				continue
			}
			if e.Type == fsapi.TypeRegular && len(l.queue) == 0 && l.history == nil { // nothing can come before it
				return l.entry(e.Name, e, false), true, nil
			}
			if err := it.enqueue(l, e.Name, *e, n == l.history); err != nil {
				return Entry{}, false, err
			}
		}
		if moved {
			continue
		}
		if len(l.queue) == 0 {
			return Entry{}, false, nil
		}
		e := l.queue[0]
		l.queue = l.queue[1:]
		return e, true, nil
	}
}

func (it *Iterator) openDirReader(dir fsapi.Ino, after string) (*dirReader, error) {
	h, err := it.b.FS.OpenDir(it.ctx, &fsapi.Cred{Door: it.b.ServerCred.Door, NoAtime: true}, dir)
	if err != nil {
		return nil, err
	}
	return &dirReader{dir: h, ino: dir, after: after, page: it.o.Pool.get()}, nil
}

// How many names are read at a time.
const (
	minPageNames   = 16
	firstPageNames = 256
	maxPageNames   = 1024
)

// pageSize returns how many names of a directory to read next, after a page of last names.
func (it *Iterator) pageSize(l *dirLevel, last int) int {
	below, inside := strings.CutPrefix(l.keyPrefix, it.o.Prefix)
	switch {
	case last > 0 && it.Remaining > 0:
		return min(4*last, maxPageNames, max(it.Remaining, minPageNames))
	case last > 0:
		return min(4*last, maxPageNames)
	case inside && it.Delimiter != "" && strings.Contains(below, it.Delimiter): // one key proves the common prefix
		return 2
	case inside && it.Remaining > 0:
		return min(it.Remaining, firstPageNames)
	}
	return minPageNames // the prefix may end soon
}

// peek returns the next entry without consuming it, or nil at the end. The result is valid until the next call.
func (it *Iterator) peek(l *dirLevel, n *dirReader) (*dirEntry, error) {
	if len(n.buf) == 0 && !n.eof {
		n.size = it.pageSize(l, n.size)
		clear(*n.page)
		n.buf = (*n.page)[:0]
		err := n.dir.ReadNames(vfs.WithNamesWanted(it.ctx, n.size), n.after, vfs.ObjectXattr, func(e fsapi.Dirent, v []byte) bool {
			n.buf = append(n.buf, dirEntry{e, v})
			return len(n.buf) < n.size
		})
		if *n.page = n.buf; err != nil {
			return nil, err
		}
		n.eof = len(n.buf) < n.size
		if len(n.buf) > 0 {
			n.after = n.buf[len(n.buf)-1].Name
		}
	}
	if len(n.buf) == 0 {
		return nil, nil
	}
	return &n.buf[0], nil
}
