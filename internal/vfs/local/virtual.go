package local

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// VirtualFile is a read-only file of the virtual directory. Exactly one of
// Content and Stream is set.
type VirtualFile struct {
	Name string
	Mode uint32 // permission bits; 0: 0444
	// Content generates the file's bytes. It is called at each open and stat.
	Content func(ctx context.Context) ([]byte, error)
	// Stream starts a new stream at each open. Reads ignore the offset.
	Stream func(ctx context.Context) (Stream, error)
}

// Stream is the content of a streaming virtual file. Calls to Read are serialized. Read blocks until there is data, and
// returns fsapi.Interrupted when ctx ends. Close unblocks it.
type Stream interface {
	Read(ctx context.Context, p []byte) (int, error)
	Close() error
}

// The inode numbers of the virtual tree. Files follow in the order of virtualTree.files. Numbers from fsapi.FirstSnapshotIno
// on belong to snapshots (snapshotview.go).
const (
	virtualRootIno      = fsapi.FirstVirtualIno
	trashDirIno         = fsapi.FirstVirtualIno + 1
	snapshotsDirIno     = fsapi.FirstVirtualIno + 2
	firstVirtualFileIno = fsapi.FirstVirtualIno + 3
)

const (
	trashName = "trash"
	snapsName = "snapshots"
)

// virtualTree serves the read-only .strake directory: trash, snapshots, stats and the files that the daemon adds. An
// entry of trash is the deleted inode itself, visible only to its owner and the superuser. An entry of snapshots is the
// root of a snapshot.
type virtualTree struct {
	fs      *FS
	created time.Time
	files   []VirtualFile
}

func newVirtual(fs *FS, more []VirtualFile) *virtualTree {
	v := &virtualTree{fs: fs, created: fs.now()}
	v.files = append([]VirtualFile{{Name: "stats", Content: fs.statsText}}, more...)
	return v
}

func errVirtual(ino fsapi.Ino) error {
	if ino >= fsapi.FirstSnapshotIno {
		return errSnapshotReadOnly(ino)
	}
	return fsapi.Errorf(fsapi.NotPermitted, "inode %d is part of %s and cannot be changed", uint64(ino), vfs.VirtualName)
}

func (v *virtualTree) file(ino fsapi.Ino) (*VirtualFile, error) {
	if i := ino - firstVirtualFileIno; ino >= firstVirtualFileIno && i < fsapi.Ino(len(v.files)) {
		return &v.files[i], nil
	}
	return nil, fsapi.Errorf(fsapi.Stale, "%s has no inode %d", vfs.VirtualName, uint64(ino))
}

func (v *virtualTree) getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	now := v.fs.now()
	a := fsapi.Attr{
		Ino: ino, Type: fsapi.TypeDirectory, Mode: 0o555, Nlink: 2,
		Atime: now, Mtime: now, Ctime: now, Btime: v.created, Change: uint64(now.UnixNano()),
	}
	switch ino {
	case virtualRootIno:
		a.Nlink = 4
		return a, nil
	case trashDirIno, snapshotsDirIno:
		return a, nil
	}
	f, err := v.file(ino)
	if err != nil {
		return a, err
	}
	a.Type, a.Nlink, a.Mode = fsapi.TypeRegular, 1, f.Mode
	if a.Mode == 0 {
		a.Mode = 0o444
	}
	if f.Content != nil {
		b, err := f.Content(ctx)
		if err != nil {
			return a, err
		}
		a.Size = int64(len(b))
	}
	return a, nil
}

func (v *virtualTree) lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	switch {
	case dir == fsapi.RootIno:
		return v.getattr(ctx, virtualRootIno)
	case dir != virtualRootIno && dir != trashDirIno && dir != snapshotsDirIno:
		return fsapi.Attr{}, fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", uint64(dir))
	case name == ".":
		return v.getattr(ctx, dir)
	case name == ".." && dir != virtualRootIno:
		return v.getattr(ctx, virtualRootIno)
	case name == trashName && dir == virtualRootIno:
		return v.getattr(ctx, trashDirIno)
	case name == snapsName && dir == virtualRootIno:
		return v.getattr(ctx, snapshotsDirIno)
	case name == "..":
		return v.fs.Getattr(ctx, fsapi.RootIno)
	case dir == trashDirIno:
		return v.lookupTrash(ctx, c, name)
	case dir == snapshotsDirIno:
		s, err := v.fs.Snapshot(ctx, name)
		if err != nil {
			return fsapi.Attr{}, err
		}
		return v.fs.Getattr(ctx, snapIno(s.ID, fsapi.RootIno))
	}
	for i := range v.files {
		if v.files[i].Name == name {
			return v.getattr(ctx, firstVirtualFileIno+fsapi.Ino(i))
		}
	}
	return fsapi.Attr{}, fsapi.Errorf(fsapi.NotExist, "%s has no %q", vfs.VirtualName, name)
}

// trashEntryName returns the name INO-BASENAME under which a trash entry is listed.
func trashEntryName(e *TrashEntry) string {
	name := strconv.FormatUint(uint64(e.Ino), 10) + "-" + path.Base(e.Path)
	return name[:min(len(name), fsapi.MaxName)]
}

// maySeeTrashed reports whether c owns a trashed inode or is the superuser.
func maySeeTrashed(c *fsapi.Cred, a *fsapi.Attr) bool { return c.Uid == 0 || c.Uid == a.Uid }

func (v *virtualTree) lookupTrash(ctx context.Context, c *fsapi.Cred, name string) (fsapi.Attr, error) {
	num, _, _ := strings.Cut(name, "-")
	ino, err := strconv.ParseUint(num, 10, 63)
	missing := fsapi.Errorf(fsapi.NotExist, "the trash has no %q", name)
	if err != nil || ino == 0 {
		return fsapi.Attr{}, missing
	}
	n, err := v.fs.names.pinNode(ctx, fsapi.Ino(ino))
	if fsapi.KindOf(err) == fsapi.Stale {
		return fsapi.Attr{}, missing
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	a := n.attr()
	if n.flags()&meta.Trashed == 0 || !maySeeTrashed(c, &a) {
		return fsapi.Attr{}, missing
	}
	return a, nil
}

func (v *virtualTree) access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	a, err := v.getattr(ctx, ino)
	if err != nil || c.KernelChecked {
		return err
	}
	if want&mayWrite != 0 {
		return errVirtual(ino)
	}
	p := permInode{typ: a.Type, mode: a.Mode}
	if !p.allows(c, nil, want) {
		return fsapi.Errorf(fsapi.Access, "uid %d may not do this to %s", c.Uid, vfs.VirtualName)
	}
	return nil
}

func (v *virtualTree) parent(ino fsapi.Ino) (fsapi.Ino, string, error) {
	switch ino {
	case virtualRootIno:
		return fsapi.RootIno, vfs.VirtualName, nil
	case trashDirIno:
		return virtualRootIno, trashName, nil
	case snapshotsDirIno:
		return virtualRootIno, snapsName, nil
	}
	f, err := v.file(ino)
	if err != nil {
		return 0, "", err
	}
	return virtualRootIno, f.Name, nil
}

func (v *virtualTree) open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if ino == virtualRootIno || ino == trashDirIno || ino == snapshotsDirIno {
		return nil, fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", uint64(ino))
	}
	f, err := v.file(ino)
	if err != nil {
		return nil, err
	}
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		return nil, errVirtual(ino)
	}
	if err := v.access(ctx, c, ino, mayRead); err != nil {
		return nil, err
	}
	o := &virtualFileHandle{v: v, ino: ino, reading: make(chan struct{}, 1)}
	if f.Stream != nil {
		// The stream outlives the request that opens it.
		o.stream, err = f.Stream(v.fs.ctx)
	} else {
		o.content, err = f.Content(ctx)
	}
	if err != nil {
		return nil, err
	}
	return o, nil
}

// virtualFileHandle is an open virtual file.
type virtualFileHandle struct {
	v       *virtualTree
	ino     fsapi.Ino
	content []byte // as of when it was opened

	reading chan struct{} // a cancellable mutex around stream.Read
	stream  Stream
}

var _ vfs.File = (*virtualFileHandle)(nil)

func (h *virtualFileHandle) Ino() fsapi.Ino { return h.ino }

func (h *virtualFileHandle) Attr(ctx context.Context) (fsapi.Attr, error) {
	a, err := h.v.getattr(ctx, h.ino)
	a.Size = int64(len(h.content))
	return a, err
}

func (h *virtualFileHandle) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if h.stream == nil {
		return copy(p, h.content[min(max(off, 0), int64(len(h.content))):]), nil
	}
	select {
	case h.reading <- struct{}{}:
		defer func() { <-h.reading }()
	case <-ctx.Done():
		return 0, fsapi.Wrap(fsapi.Interrupted, ctx.Err(), "wait for another reader")
	}
	n, err := h.stream.Read(ctx, p)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

func (h *virtualFileHandle) WriteAt(context.Context, []byte, int64) (int, error) {
	return 0, errVirtual(h.ino)
}
func (h *virtualFileHandle) Truncate(context.Context, int64) error         { return errVirtual(h.ino) }
func (h *virtualFileHandle) Flush(context.Context, vfs.LockOwner) error    { return nil }
func (h *virtualFileHandle) Sync(context.Context, bool) error              { return nil }
func (h *virtualFileHandle) SetLock(context.Context, vfs.Lock, bool) error { return errVirtual(h.ino) }

func (h *virtualFileHandle) Allocate(context.Context, vfs.AllocMode, int64, int64) error {
	return errVirtual(h.ino)
}

func (h *virtualFileHandle) Seek(_ context.Context, off int64, hole bool) (int64, error) {
	size := int64(len(h.content))
	switch {
	case off < 0 || off >= size:
		return 0, fsapi.Errorf(fsapi.NoDevice, "offset %d is not within %d bytes", off, size)
	case hole:
		return size, nil
	}
	return off, nil
}

func (h *virtualFileHandle) CopyRange(context.Context, int64, vfs.File, int64, int64) (int64, error) {
	return 0, fsapi.Errorf(fsapi.CrossDevice, "virtual files cannot be shared")
}

func (h *virtualFileHandle) GetLock(_ context.Context, l vfs.Lock) (vfs.Lock, error) {
	l.Type = vfs.LockNone
	return l, nil
}

// Close ends a stream, which must let a blocked Read return.
func (h *virtualFileHandle) Close() error {
	if h.stream == nil {
		return nil
	}
	return h.stream.Close()
}

// virtualDirHandle is an open virtual directory. Its entries are fixed when it is opened.
type virtualDirHandle struct{ entries []fsapi.Dirent }

var _ vfs.Dir = (*virtualDirHandle)(nil)

func (v *virtualTree) openDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	h := &virtualDirHandle{}
	switch ino {
	case virtualRootIno:
		h.add(".", virtualRootIno, fsapi.TypeDirectory)
		h.add("..", fsapi.RootIno, fsapi.TypeDirectory)
		h.add(trashName, trashDirIno, fsapi.TypeDirectory)
		h.add(snapsName, snapshotsDirIno, fsapi.TypeDirectory)
		for i, f := range v.files {
			h.add(f.Name, firstVirtualFileIno+fsapi.Ino(i), fsapi.TypeRegular)
		}
	case trashDirIno:
		h.add(".", trashDirIno, fsapi.TypeDirectory)
		h.add("..", virtualRootIno, fsapi.TypeDirectory)
		es, _, err := v.fs.Trash(ctx, 0)
		if err != nil {
			return nil, err
		}
		for i := range es {
			if e := &es[i]; maySeeTrashed(c, &e.Attr) {
				h.addAt(trashCookie(e), trashEntryName(e), e.Ino, e.Attr.Type)
			}
		}
	case snapshotsDirIno:
		h.add(".", snapshotsDirIno, fsapi.TypeDirectory)
		h.add("..", virtualRootIno, fsapi.TypeDirectory)
		list, err := v.fs.Snapshots(ctx)
		if err != nil {
			return nil, err
		}
		for i := range list {
			if s := &list[i]; !s.Deleting {
				h.addAt(cookieDotDot+uint64(s.ID), s.Name, snapIno(s.ID, fsapi.RootIno), fsapi.TypeDirectory)
			}
		}
	default:
		return nil, fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", uint64(ino))
	}
	h.sort()
	return h, h.loadAttrs(ctx, v.fs)
}

// add appends an entry that is always there.
func (h *virtualDirHandle) add(name string, ino fsapi.Ino, t fsapi.FileType) {
	h.addAt(uint64(len(h.entries)+1), name, ino, t)
}

// addAt appends an entry with a cookie that stays the same while others come and go.
func (h *virtualDirHandle) addAt(cookie uint64, name string, ino fsapi.Ino, t fsapi.FileType) {
	h.entries = append(h.entries, fsapi.Dirent{Name: name, Ino: ino, Type: t, Cookie: cookie})
}

// trashCookie orders the trash by deletion time. Its low bits distinguish the entries of one transaction.
func trashCookie(e *TrashEntry) uint64 {
	const low = 1<<12 - 1 // 4 µs, less than a transaction takes
	return uint64(e.Deleted.UnixNano())&^low | uint64(e.Ino)&low
}

// sort orders the entries by cookie, and makes equal cookies distinct.
func (h *virtualDirHandle) sort() {
	slices.SortStableFunc(h.entries, func(a, b fsapi.Dirent) int { return cmp.Compare(a.Cookie, b.Cookie) })
	for i := 1; i < len(h.entries); i++ {
		h.entries[i].Cookie = max(h.entries[i].Cookie, h.entries[i-1].Cookie+1)
	}
}

// loadAttrs fills in the attributes. Those of an entry that was purged meanwhile stay zero.
func (h *virtualDirHandle) loadAttrs(ctx context.Context, fs *FS) error {
	for i := range h.entries {
		e := &h.entries[i]
		a, err := fs.Getattr(ctx, e.Ino)
		if err != nil && fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
		e.Attr = a
	}
	return nil
}

func (h *virtualDirHandle) Read(_ context.Context, cookie uint64, _ bool, fn func(fsapi.Dirent) bool) error {
	i, found := slices.BinarySearchFunc(h.entries, cookie, func(e fsapi.Dirent, c uint64) int { return cmp.Compare(e.Cookie, c) })
	if found {
		i++
	}
	for _, e := range h.entries[i:] {
		if !fn(e) {
			return nil
		}
	}
	return nil
}

func (h *virtualDirHandle) ReadNames(ctx context.Context, after, _ string, fn func(fsapi.Dirent, []byte) bool) error {
	return readNames(ctx, h, false, after, func(fsapi.Ino) ([]byte, error) { return nil, nil }, fn)
}

func (h *virtualDirHandle) Sync(context.Context) error { return nil }
func (h *virtualDirHandle) Close() error               { return nil }
