package local

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The cookies of the two entries that are not stored.
const (
	cookieDot    = 1
	cookieDotDot = vfs.AfterDots
)

// entriesPerPage is how many entries are read at a time.
const entriesPerPage = 512

// minNamesPage is the size of the first page of ReadNames, unless the caller gives a hint.
const minNamesPage = 16

// dirHandle is an open directory. It pins its node and buffers one page of entries in name order. A cookie stands for a
// name, so a listing can resume on any handle, even after that name was removed.
type dirHandle struct {
	fs          *FS
	n           *node
	noAtime     bool // reading does not change the access time
	hideHistory bool // omit the version history and the multipart uploads of S3 buckets
	closed      atomic.Bool

	mu          sync.Mutex
	hasAttrs    bool // buf has attributes
	buf         []fsapi.Dirent
	startName   string      // the name after which buf begins
	startCookie uint64      // its cookie; 0: the beginning
	atEnd       bool        // nothing comes after buf
	last        dirPosition // the entry returned last
}

var _ vfs.Dir = (*dirHandle)(nil)

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().openDir(ctx, c, ino)
	}
	if ino >= fsapi.FirstVirtualIno {
		return fs.virtual.openDir(ctx, c, ino)
	}
	n, err := fs.names.pinDir(ctx, ino)
	if err != nil {
		return nil, err
	}
	if err := fs.checkAccess(ctx, c, n, mayRead); err != nil {
		n.unpin()
		return nil, err
	}
	n.mu.Lock()
	n.opens++
	n.mu.Unlock()
	r := c.Door.Role
	return &dirHandle{fs: fs, n: n, noAtime: c.NoAtime, hideHistory: r == fsapi.RoleRequest || r == fsapi.RoleMount}, nil
}

// isHidden reports whether a stored entry is left out of listings.
func (h *dirHandle) isHidden(ctx context.Context, e *fsapi.Dirent) (bool, error) {
	if virtual := h.n.ino == fsapi.RootIno && e.Name == vfs.VirtualName; virtual || !h.hideHistory {
		return virtual, nil
	}
	if isUploadsEntry(e) {
		return true, nil
	}
	return h.fs.inherited.isHistoryEntry(ctx, h.n, e)
}

// Read implements vfs.Dir.
func (h *dirHandle) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	if h.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of directory %d is closed", h.n.ino)
	}
	if err := h.fs.leases.recall(ctx, h.n.ino); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.noAtime {
		h.fs.writeback.touchAtime(h.n)
	}
	if cookie < cookieDotDot {
		if !h.emitDots(ctx, cookie, attrs, fn) {
			return nil
		}
		cookie = cookieDotDot
	}
	for {
		rest, err := h.entriesAfter(ctx, cookie, attrs)
		if err != nil {
			return err
		}
		for _, e := range rest {
			if omit, err := h.isHidden(ctx, &e); err != nil {
				return err
			} else if omit {
				continue
			}
			if attrs {
				if err := h.fs.refreshLeasedEntry(ctx, &e); err != nil {
					return err
				}
			}
			if !fn(e) {
				return nil
			}
			h.last = dirPosition{h.n.ino, e.Cookie, e.Name}
		}
		if h.atEnd {
			return nil
		}
		if len(h.buf) > 0 {
			cookie = h.buf[len(h.buf)-1].Cookie
		}
	}
}

// ReadNames implements vfs.Dir.
func (h *dirHandle) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	if h.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of directory %d is closed", h.n.ino)
	}
	if err := h.fs.leases.recall(ctx, h.n.ino); err != nil {
		return err
	}
	if !h.noAtime {
		h.fs.writeback.touchAtime(h.n)
	}
	var e fsapi.Dirent // a copy: the entries of a page are shared
	for page := min(vfs.NamesWanted(ctx, minNamesPage), entriesPerPage); ; page = min(max(2*page, minNamesPage), entriesPerPage) {
		var es []fsapi.Dirent
		var values [][]byte
		err := h.viewEntries(ctx, func(tx *meta.Tx) (err error) {
			es, values, err = tx.ListDir(h.n.ino, after, page, xattr)
			return err
		})
		if err != nil {
			if fsapi.KindOf(err) == fsapi.Stale { // removed while it was open: empty
				return nil
			}
			return err
		}
		for i := range es {
			e = es[i]
			if omit, err := h.isHidden(ctx, &e); err != nil {
				return err
			} else if omit {
				continue
			}
			if err := h.fs.refreshLeasedEntry(ctx, &e); err != nil {
				return err
			}
			var value []byte
			if values != nil {
				value = values[i]
			}
			if !fn(e, value) {
				return nil
			}
		}
		if len(es) < page {
			return nil
		}
		after = es[len(es)-1].Name
	}
}

// readNames implements ReadNames on top of Read. Unless the entries come ordered by name, it sorts them all in memory.
// xattrOf reads the wanted extended attribute.
func readNames(ctx context.Context, d vfs.Dir, ordered bool, after string, xattrOf func(fsapi.Ino) ([]byte, error), fn func(fsapi.Dirent, []byte) bool) error {
	var all []fsapi.Dirent
	var failed error
	emit := func(e fsapi.Dirent) bool {
		value, err := xattrOf(e.Ino)
		if err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
			failed = err
			return false
		}
		return fn(e, value)
	}
	err := d.Read(ctx, cookieDotDot, true, func(e fsapi.Dirent) bool {
		switch {
		case e.Name <= after:
			return true
		case ordered:
			return emit(e)
		}
		all = append(all, e)
		return true
	})
	slices.SortFunc(all, func(a, b fsapi.Dirent) int { return strings.Compare(a.Name, b.Name) })
	for _, e := range all {
		if failed != nil || !emit(e) {
			break
		}
	}
	return errors.Join(err, failed)
}

// overlayCachedAttr replaces the entry's stored attributes with the cached ones, which may be newer.
func (ns *namespace) overlayCachedAttr(e *fsapi.Dirent) {
	if a, ok := ns.nodes.publishedAttr(e.Ino); ok {
		e.Attr = a
	}
}

// emitDots calls fn for those of "." and ".." that follow cookie.
func (h *dirHandle) emitDots(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) (more bool) {
	self := h.n.attr()
	if cookie < cookieDot && !fn(fsapi.Dirent{Name: ".", Ino: h.n.ino, Type: fsapi.TypeDirectory, Cookie: cookieDot, Attr: self}) {
		return false
	}
	up := fsapi.Dirent{Name: "..", Ino: h.n.parent(), Type: fsapi.TypeDirectory, Cookie: cookieDotDot}
	if attrs {
		var err error
		if up.Attr, err = h.fs.Getattr(ctx, up.Ino); fsapi.KindOf(err) == fsapi.Busy { // see vfs.RecallNothing
			up.Attr = fsapi.Attr{}
		} else if err != nil {
			up.Attr = self // the directory, or the one above, was removed
		}
	}
	return fn(up)
}

// entriesAfter returns the buffered entries after cookie, and reads the next page if there are none. The result is
// empty only at the end of the directory.
func (h *dirHandle) entriesAfter(ctx context.Context, cookie uint64, attrs bool) ([]fsapi.Dirent, error) {
	name := ""
	if cookie > cookieDotDot {
		i, ok := h.indexOfCookie(cookie)
		if ok && i+1 < len(h.buf) && (h.hasAttrs || !attrs) {
			return h.buf[i+1:], nil
		}
		switch {
		case ok && h.atEnd && i+1 == len(h.buf):
			return nil, nil
		case ok:
			name = h.buf[i].Name
		case cookie == h.startCookie && h.startName != "":
			name = h.startName
		default:
			var err error
			if name, err = h.nameAt(ctx, cookie); err != nil {
				return nil, err
			}
		}
	}
	if err := h.readPage(ctx, cookie, name, attrs); err != nil {
		return nil, err
	}
	return h.buf, nil
}

func (h *dirHandle) indexOfCookie(cookie uint64) (int, bool) {
	for i := range h.buf {
		if h.buf[i].Cookie == cookie {
			return i, true
		}
	}
	return 0, false
}

// nameAt returns the name for a cookie that is not in the buffer.
func (h *dirHandle) nameAt(ctx context.Context, cookie uint64) (name string, err error) {
	if name, ok := h.fs.names.cookies.lookupName(h.n.ino, cookie); ok {
		return name, nil
	}
	err = h.fs.view(ctx, func(tx *meta.Tx) (err error) {
		name, err = tx.NameAtCookie(h.n.ino, cookie)
		return err
	})
	return name, err
}

// viewEntries reads stored entries, and then waits for a mutation of the directory that may have committed them but
// not yet updated their nodes (M1 in mutation.go). Otherwise a listed file could still report its former name. The lock
// is not held during the read, which would delay writers.
func (h *dirHandle) viewEntries(ctx context.Context, read func(*meta.Tx) error) error {
	err := h.fs.view(ctx, read)
	h.n.ns.RLock()
	defer h.n.ns.RUnlock()
	return err
}

// readPage fills the buffer with the entries after name.
func (h *dirHandle) readPage(ctx context.Context, cookie uint64, name string, attrs bool) error {
	var es []fsapi.Dirent
	err := h.viewEntries(ctx, func(tx *meta.Tx) (err error) {
		es, err = tx.ReadDir(h.n.ino, name, entriesPerPage)
		return err
	})
	if err != nil {
		if fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
		es = nil // removed while it was open: empty
	}
	h.buf, h.startName, h.startCookie, h.hasAttrs, h.atEnd = es, name, cookie, attrs, len(es) < entriesPerPage
	h.fs.names.cookies.addPage(h.n.ino, es)
	return nil
}

// cookieCache maps recently returned cookies to names, so that another handle can resume a listing without a search. It
// only caches meta.Tx.NameAtCookie.
type cookieCache struct {
	mu    sync.Mutex
	pages [maxCachedPages]cachedDirPage
	next  int // the page to be replaced next

	// The positions at which handles were closed. A stateless server such as NFS opens a new handle for each page of a
	// listing.
	positions    []dirPosition
	nextPosition int // the position to replace next, once there are maxCachedPositions
}

const (
	maxCachedPages     = 64
	maxCachedPositions = 4096
)

type cachedDirPage struct {
	dir     fsapi.Ino
	entries []fsapi.Dirent
}

// dirPosition is an entry after which a listing may resume.
type dirPosition struct {
	dir    fsapi.Ino
	cookie uint64
	name   string
}

func (c *cookieCache) addPage(dir fsapi.Ino, entries []fsapi.Dirent) {
	if len(entries) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pages[c.next] = cachedDirPage{dir, entries}
	c.next = (c.next + 1) % maxCachedPages
}

// addPosition records where a handle was closed.
func (c *cookieCache) addPosition(s dirPosition) {
	if s.name == "" {
		return
	}
	s.name = strings.Clone(s.name) // do not keep the whole page alive
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.positions) < maxCachedPositions {
		c.positions = append(c.positions, s)
		return
	}
	c.positions[c.nextPosition] = s
	c.nextPosition = (c.nextPosition + 1) % maxCachedPositions
}

// lookupName returns the name for a recently returned cookie.
func (c *cookieCache) lookupName(dir fsapi.Ino, cookie uint64) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.pages {
		if c.pages[i].dir != dir {
			continue
		}
		for j := range c.pages[i].entries {
			if e := &c.pages[i].entries[j]; e.Cookie == cookie {
				return e.Name, true
			}
		}
	}
	for i := range c.positions {
		if s := &c.positions[i]; s.cookie == cookie && s.dir == dir {
			return s.name, true
		}
	}
	return "", false
}

// Sync implements vfs.Dir.
func (h *dirHandle) Sync(ctx context.Context) error {
	if h.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of directory %d is closed", h.n.ino)
	}
	if err := h.fs.leases.recall(ctx, h.n.ino); err != nil {
		return err
	}
	return h.fs.writeback.syncNode(ctx, h.n)
}

// Close implements vfs.Dir.
func (h *dirHandle) Close() error {
	if h.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of directory %d is closed", h.n.ino)
	}
	h.mu.Lock()
	h.fs.names.cookies.addPosition(h.last)
	h.mu.Unlock()
	h.fs.closeNode(h.n)
	h.n.unpin()
	return nil
}

// InHistory reports whether a directory holds old S3 versions, whose changes the watchers do not get. It returns true on any error.
func (fs *FS) InHistory(ctx context.Context, dir fsapi.Ino) bool {
	d, err := fs.names.pinNode(ctx, dir)
	if err != nil {
		return true
	}
	defer d.unpin()
	z, err := fs.inherited.zoneOf(ctx, d)
	return err != nil || z.inHistory
}
