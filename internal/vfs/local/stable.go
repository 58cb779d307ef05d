package local

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// stableFile is a point-in-time reader, opened with vfs.OpenStable. A read returns the content as of the open, or
// vfs.ErrChanged, never a mix of versions (D23): it compares the content version after reading. An append advances
// its expected version, and so keeps it valid. Opening and reading store nothing and block no writer.
type stableFile struct {
	*file
	attr fsapi.Attr // when it was opened

	version fsapi.ContentVersion // the node's version while it still begins with the opened content; guarded by node.mu
}

// wrapIfStable returns f, as a stableFile if its flags ask for one. REQUIRES n.ns, shared, and n.mu.
func (f *file) wrapIfStable() vfs.File {
	if f.flags&vfs.OpenStable == 0 {
		return f
	}
	s := &stableFile{file: f, attr: f.n.attrLocked(), version: f.n.in.ContentVersion()}
	f.n.stableReaders = append(f.n.stableReaders, s)
	return s
}

// isCurrent reports whether the file still has the opened content. REQUIRES n.mu.
func (s *stableFile) isCurrent() bool {
	return !s.n.gone && s.version == s.n.in.ContentVersion() && s.attr.Size <= s.n.in.Size
}

// check returns vfs.ErrChanged unless the file still has the opened content.
func (s *stableFile) check() error {
	s.n.mu.RLock()
	defer s.n.mu.RUnlock()
	if !s.isCurrent() {
		return vfs.ErrChanged
	}
	return nil
}

// read calls fn between two checks.
func (s *stableFile) read(fn func() error) error {
	if err := s.check(); err != nil {
		return err
	}
	err := fn()
	return cmp.Or(s.check(), err)
}

// clampLength returns how many of n bytes at off the opened content has.
func (s *stableFile) clampLength(off, n int64) int64 { return min(n, max(s.attr.Size-off, 0)) }

// Attr implements vfs.File.
func (s *stableFile) Attr(context.Context) (fsapi.Attr, error) { return s.attr, nil }

// ReadAt implements vfs.File.
func (s *stableFile) ReadAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	err = s.read(func() (err error) {
		n, err = s.file.ReadAt(ctx, p[:s.clampLength(off, int64(len(p)))], off)
		return err
	})
	if err != nil {
		return 0, err
	}
	return n, nil
}

// Seek implements vfs.File.
func (s *stableFile) Seek(ctx context.Context, off int64, hole bool) (at int64, err error) {
	err = s.read(func() (err error) {
		at, err = s.file.Seek(ctx, off, hole)
		return err
	})
	if err == nil && (off >= s.attr.Size || !hole && at >= s.attr.Size) {
		err = fsapi.Errorf(fsapi.NoDevice, "inode %d has no data from %d on", s.n.ino, off)
	}
	return min(at, s.attr.Size), err
}

// CopyRange implements vfs.File.
func (s *stableFile) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, length int64) (n int64, err error) {
	err = s.read(func() (err error) {
		n, err = s.file.CopyRange(ctx, off, dst, dstOff, s.clampLength(off, length))
		return err
	})
	if err != nil {
		return 0, err
	}
	return n, nil
}

// Close implements vfs.File.
func (s *stableFile) Close() error {
	s.n.mu.Lock()
	if s.n.stableReaders = slices.DeleteFunc(s.n.stableReaders, func(o *stableFile) bool { return o == s }); len(s.n.stableReaders) == 0 {
		s.n.stableReaders = nil
	}
	s.n.mu.Unlock()
	return s.file.Close()
}

// revalidateStableReadersLocked keeps stable handles valid after a write at off: those whose size is at most off,
// and those in unaffected. before is the content version before the write. REQUIRES n.mu.
func (n *node) revalidateStableReadersLocked(before fsapi.ContentVersion, off int64, unaffected []*stableFile) {
	for _, s := range n.stableReaders {
		if s.version == before && (off >= s.attr.Size || slices.Contains(unaffected, s)) {
			s.version = n.in.ContentVersion()
		}
	}
}

// stableReadersUnaffectedBy returns the stable handles whose last bytes a write of p at off only repeats. A kernel's page cache
// appends in that way: it writes the last page again. The caller holds no lock.
func (f *file) stableReadersUnaffectedBy(ctx context.Context, p []byte, off int64) (list []*stableFile) {
	if f.flags&vfs.OpenAppend != 0 {
		return nil
	}
	var overlap int64
	f.n.mu.RLock()
	for _, s := range f.n.stableReaders {
		if tail := s.attr.Size - off; tail > 0 && tail < int64(len(p)) && s.isCurrent() {
			list, overlap = append(list, s), max(overlap, tail)
		}
	}
	f.n.mu.RUnlock()
	if len(list) == 0 {
		return nil
	}
	old := make([]byte, overlap)
	if n, _, err := f.fs.read(ctx, f.n, old, off, false, f.cred.Call.Session); err != nil || !bytes.Equal(old[:n], p[:overlap]) {
		return nil
	}
	return list
}
