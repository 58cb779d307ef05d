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

// dirPage is how many entries are read at a time.
const dirPage = 512

// fewNames is how many ReadNames reads first, unless the caller says.
const fewNames = 16

// dirHandle is an open directory. It holds its node.
type dirHandle struct {
	fs     *FS
	n      *node
	noTime bool // reading does not change the access time
	client bool // the history of a bucket is not listed
	closed atomic.Bool

	mu    sync.Mutex
	attrs bool // buf has attributes
	buf   []fsapi.Dirent
	first string // the name after which buf begins
	start uint64 // its cookie; 0: the beginning
	end   bool   // nothing comes after buf
	last  stop   // the entry that was given last
}

var _ vfs.Dir = (*dirHandle)(nil)

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	if ino >= fsapi.SnapshotIno {
		return fs.pasts().openDir(ctx, c, ino)
	}
	if ino >= fsapi.VirtualIno {
		return fs.virt.openDir(ctx, c, ino)
	}
	n, err := fs.names.dir(ctx, ino)
	if err != nil {
		return nil, err
	}
	if err := fs.permit(ctx, c, n, mayRead); err != nil {
		n.release()
		return nil, err
	}
	n.mu.Lock()
	n.opens++
	n.mu.Unlock()
	r := vfs.RoleOf(ctx, c)
	return &dirHandle{fs: fs, n: n, noTime: c.NoTime, client: r == vfs.RoleRequest || r == vfs.RoleMount}, nil
}

// omits reports whether an entry that is stored is not listed.
func (h *dirHandle) omits(ctx context.Context, e *fsapi.Dirent) (bool, error) {
	if virtual := h.n.ino == fsapi.RootIno && e.Name == vfs.VirtualName; virtual || !h.client {
		return virtual, nil
	}
	return h.fs.inherited.hides(ctx, h.n, e)
}

// Read implements vfs.Dir.
func (h *dirHandle) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	if h.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of directory %d is closed", h.n.ino)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.noTime {
		h.fs.writeback.accessed(h.n)
	}
	if cookie < cookieDotDot {
		if !h.dots(ctx, cookie, attrs, fn) {
			return nil
		}
		cookie = cookieDotDot
	}
	for {
		rest, err := h.after(ctx, cookie, attrs)
		if err != nil {
			return err
		}
		for _, e := range rest {
			if omit, err := h.omits(ctx, &e); err != nil {
				return err
			} else if omit {
				continue
			}
			if attrs {
				if err := h.fs.unlease(ctx, &e); err != nil {
					return err
				}
			}
			if !fn(e) {
				return nil
			}
			h.last = stop{h.n.ino, e.Cookie, e.Name}
		}
		if h.end {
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
	if !h.noTime {
		h.fs.writeback.accessed(h.n)
	}
	var e fsapi.Dirent // a copy: the entries of a page are shared
	for page := min(vfs.NamesWanted(ctx, fewNames), dirPage); ; page = min(max(2*page, fewNames), dirPage) {
		var es []fsapi.Dirent
		var values [][]byte
		err := h.fs.view(ctx, func(tx *meta.Tx) (err error) {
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
			if omit, err := h.omits(ctx, &e); err != nil {
				return err
			} else if omit {
				continue
			}
			if err := h.fs.unlease(ctx, &e); err != nil {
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

// readNames is ReadNames of a directory that is small, or whose entries come in order.
// xattrOf reads the attribute of an inode.
func readNames(ctx context.Context, d vfs.Dir, ordered bool, after string, xattrOf func(fsapi.Ino) ([]byte, error), fn func(fsapi.Dirent, []byte) bool) error {
	var all []fsapi.Dirent
	var failed error
	give := func(e fsapi.Dirent) bool {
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
			return give(e)
		}
		all = append(all, e)
		return true
	})
	slices.SortFunc(all, func(a, b fsapi.Dirent) int { return strings.Compare(a.Name, b.Name) })
	for _, e := range all {
		if failed != nil || !give(e) {
			break
		}
	}
	return errors.Join(err, failed)
}

// freshen puts what is in memory of an inode in place of what is stored.
func (fs *names) freshen(e *fsapi.Dirent) {
	if a, ok := fs.nodes.getattr(e.Ino); ok {
		e.Attr = a
	}
}

// dots gives "." and "..".
func (h *dirHandle) dots(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) (more bool) {
	self := h.n.attr()
	if cookie < cookieDot && !fn(fsapi.Dirent{Name: ".", Ino: h.n.ino, Type: fsapi.TypeDirectory, Cookie: cookieDot, Attr: self}) {
		return false
	}
	up := fsapi.Dirent{Name: "..", Ino: h.n.parent(), Type: fsapi.TypeDirectory, Cookie: cookieDotDot}
	if attrs {
		var err error
		if up.Attr, err = h.fs.Getattr(ctx, up.Ino); err != nil {
			up.Attr = self // the directory, or the one above, was removed
		}
	}
	return fn(up)
}

// after returns the entries of the buffer after cookie, reading on where there
// are none. The result is not empty unless h.end.
func (h *dirHandle) after(ctx context.Context, cookie uint64, attrs bool) ([]fsapi.Dirent, error) {
	name := ""
	if cookie > cookieDotDot {
		i, ok := h.find(cookie)
		if ok && i+1 < len(h.buf) && (h.attrs || !attrs) {
			return h.buf[i+1:], nil
		}
		switch {
		case ok && h.end && i+1 == len(h.buf):
			return nil, nil
		case ok:
			name = h.buf[i].Name
		case cookie == h.start && h.first != "":
			name = h.first
		default:
			var err error
			if name, err = h.nameAt(ctx, cookie); err != nil {
				return nil, err
			}
		}
	}
	if err := h.fill(ctx, cookie, name, attrs); err != nil {
		return nil, err
	}
	return h.buf, nil
}

func (h *dirHandle) find(cookie uint64) (int, bool) {
	for i := range h.buf {
		if h.buf[i].Cookie == cookie {
			return i, true
		}
	}
	return 0, false
}

// nameAt finds the name that a cookie of another handle stands for.
func (h *dirHandle) nameAt(ctx context.Context, cookie uint64) (name string, err error) {
	if name, ok := h.fs.names.listings.name(h.n.ino, cookie); ok {
		return name, nil
	}
	err = h.fs.view(ctx, func(tx *meta.Tx) (err error) {
		name, err = tx.NameAt(h.n.ino, cookie)
		return err
	})
	return name, err
}

// fill reads the entries after name.
func (h *dirHandle) fill(ctx context.Context, cookie uint64, name string, attrs bool) error {
	var es []fsapi.Dirent
	err := h.fs.view(ctx, func(tx *meta.Tx) (err error) {
		es, err = tx.ReadDir(h.n.ino, name, dirPage)
		return err
	})
	if err != nil {
		if fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
		es = nil // removed while it was open: empty
	}
	h.buf, h.first, h.start, h.attrs, h.end = es, name, cookie, attrs, len(es) < dirPage
	h.fs.names.listings.add(h.n.ino, es)
	return nil
}

// listings are where directories were read last, so that another handle can resume from
// a cookie without a search. They are only a cache of meta.Tx.NameAt.
type listings struct {
	mu    sync.Mutex
	pages [listingMax]listing
	next  int // the page to be replaced next

	// Where handles were closed: a server without open files, as of NFS, has one for each
	// part of a listing that it is asked for.
	stops []stop
	first int // the stop to be replaced next, when there are stopMax
}

const (
	listingMax = 64
	stopMax    = 4096
)

type listing struct {
	dir     fsapi.Ino
	entries []fsapi.Dirent
}

// stop is an entry after which somebody may read on.
type stop struct {
	dir    fsapi.Ino
	cookie uint64
	name   string
}

func (l *listings) add(dir fsapi.Ino, entries []fsapi.Dirent) {
	if len(entries) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pages[l.next] = listing{dir, entries}
	l.next = (l.next + 1) % listingMax
}

// leave notes where a handle was closed.
func (l *listings) leave(s stop) {
	if s.name == "" {
		return
	}
	s.name = strings.Clone(s.name) // it is part of a page
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.stops) < stopMax {
		l.stops = append(l.stops, s)
		return
	}
	l.stops[l.first] = s
	l.first = (l.first + 1) % stopMax
}

// name is the name of a cookie that was given out of late.
func (l *listings) name(dir fsapi.Ino, cookie uint64) (string, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.pages {
		if l.pages[i].dir != dir {
			continue
		}
		for j := range l.pages[i].entries {
			if e := &l.pages[i].entries[j]; e.Cookie == cookie {
				return e.Name, true
			}
		}
	}
	for i := range l.stops {
		if s := &l.stops[i]; s.cookie == cookie && s.dir == dir {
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
	return h.fs.writeback.syncNode(ctx, h.n)
}

// Close implements vfs.Dir.
func (h *dirHandle) Close() error {
	if h.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of directory %d is closed", h.n.ino)
	}
	h.mu.Lock()
	h.fs.names.listings.leave(h.last)
	h.mu.Unlock()
	h.fs.closeNode(h.n)
	h.n.release()
	return nil
}
