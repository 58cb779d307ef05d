package local

import (
	"bytes"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// stableFile is a point-in-time reader, opened with vfs.OpenStable. A read returns the content as of the open, or
// vfs.ErrChanged, never a mix of versions (D23): it compares the content version after reading. Two kinds of change
// keep the handle valid. An append advances its expected version, and an OpPut first moves it to a clone. Opening and
// reading store nothing and block no writer.
type stableFile struct {
	*file
	attr fsapi.Attr // when it was opened

	version fsapi.ContentVersion // the node's version while it still begins with the opened content; guarded by node.mu
	clone   *file                // an orphan with that content; nil: the node has it; guarded by node.mu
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

// isCurrent reports whether the original file still has the opened content. REQUIRES n.mu.
func (s *stableFile) isCurrent() bool {
	return s.clone == nil && !s.n.gone && s.version == s.n.in.ContentVersion() && s.attr.Size <= s.n.in.Size
}

// source returns the file that has the opened content, or nil.
func (s *stableFile) source() *file {
	s.n.mu.RLock()
	defer s.n.mu.RUnlock()
	if s.isCurrent() {
		return s.file
	}
	return s.clone
}

// read calls fn for the source, and once more if the content has moved to a clone meanwhile.
func (s *stableFile) read(fn func(from *file) error) error {
	for from := s.source(); from != nil; {
		err := fn(from)
		after := s.source()
		if after == from {
			return err
		}
		from = after
	}
	return vfs.ErrChanged
}

// clampLength returns how many of n bytes at off the opened content has.
func (s *stableFile) clampLength(off, n int64) int64 { return min(n, max(s.attr.Size-off, 0)) }

// Attr implements vfs.File.
func (s *stableFile) Attr(context.Context) (fsapi.Attr, error) { return s.attr, nil }

// ReadAt implements vfs.File.
func (s *stableFile) ReadAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	err = s.read(func(from *file) (err error) {
		n, err = from.ReadAt(ctx, p[:s.clampLength(off, int64(len(p)))], off)
		return err
	})
	if err != nil {
		return 0, err
	}
	return n, nil
}

// Seek implements vfs.File.
func (s *stableFile) Seek(ctx context.Context, off int64, hole bool) (at int64, err error) {
	err = s.read(func(from *file) (err error) {
		at, err = from.Seek(ctx, off, hole)
		return err
	})
	if err == nil && (off >= s.attr.Size || !hole && at >= s.attr.Size) {
		err = fsapi.Errorf(fsapi.NoDevice, "inode %d has no data from %d on", s.n.ino, off)
	}
	return min(at, s.attr.Size), err
}

// CopyRange implements vfs.File.
func (s *stableFile) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, length int64) (n int64, err error) {
	err = s.read(func(from *file) (err error) {
		n, err = from.CopyRange(ctx, off, dst, dstOff, s.clampLength(off, length))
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
	clone := s.clone
	s.n.mu.Unlock()
	if clone != nil {
		_ = clone.Close() // it fails only at a second call, as does the next line
	}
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

// hasStableReaders reports whether overwriting n would fail a stable handle.
func (n *node) hasStableReaders() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return slices.ContainsFunc(n.stableReaders, (*stableFile).isCurrent)
}

// cloneForReaders moves the stable handles of a quiesced file to a clone, before newSize bytes overwrite it. It only
// logs a failure: a reader must not fail a writer. REQUIRES gate, and n.ns exclusively.
func (fs *FS) cloneForReaders(n *node, newSize int64) {
	if !n.hasStableReaders() {
		return
	}
	var stored *meta.Inode
	seq, err := fs.update(func(tx *meta.Tx) error {
		in, err := n.loadStored(tx)
		if err == nil {
			stored, err = tx.CloneAsOrphan(in, newSize, maxClonedExtents)
		}
		return err
	})
	if err != nil {
		fs.o.Log.Warn("the old content of an overwritten file cannot be kept: its downloads will fail", "inode", n.ino, "err", err)
		return
	}
	clone := fs.names.nodes.addCommitted(stored, seq)
	defer clone.unpin()
	own := fs.openNode(fsapi.Root, clone, vfs.OpenRead) // its Close drops the orphan if all readers have left
	n.mu.Lock()
	for _, s := range n.stableReaders {
		if s.isCurrent() {
			s.clone = fs.openNode(&s.cred, clone, s.flags|vfs.OpenNoAtime)
		}
	}
	n.mu.Unlock()
	_ = own.Close() // only a second Close fails
}
