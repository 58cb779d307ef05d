package local

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Seek implements vfs.File.
func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	if err := f.checkUsable(0); err != nil {
		return 0, err
	}
	n := f.n
	n.io.RLock()
	defer n.io.RUnlock()
	n.mu.RLock()
	size, truncateAt := n.in.Size, n.truncatedAt()
	var dirty []byteRange
	if n.data != nil && off >= 0 && off < size {
		dirty = n.data.ranges(off, size)
	}
	for _, h := range n.stagedIn(off, size) {
		dirty = append(dirty, byteRange{h.Off, h.End()})
	}
	n.mu.RUnlock()
	slices.SortFunc(dirty, func(a, b byteRange) int { return cmp.Compare(a.off, b.off) })
	if off < 0 || off >= size {
		return 0, fsapi.Errorf(fsapi.NoDevice, "offset %d is not within the %d bytes of inode %d", off, size, n.ino)
	}
	s := holeSeeker{f.fs, n, min(truncateAt, size), dirty}
	if hole {
		at, err := s.nextHole(ctx, off)
		return min(at, size), err
	}
	at, err := s.nextData(ctx, off)
	if err == nil && at >= size {
		err = fsapi.Errorf(fsapi.NoDevice, "inode %d has no data from %d on", n.ino, off)
	}
	return at, err
}

// holeSeeker implements SEEK_DATA and SEEK_HOLE without flushing. Data is any dirty or staged range, and any stored
// extent below storedEnd.
type holeSeeker struct {
	fs        *FS
	n         *node
	storedEnd int64
	dirty     []byteRange
}

// nextData returns the first offset from off on that has data, or at least the file size if there is none.
func (s *holeSeeker) nextData(ctx context.Context, off int64) (int64, error) {
	first := int64(fsapi.MaxFileSize)
	for _, g := range s.dirty {
		if g.end > off {
			first = max(g.off, off)
			break
		}
	}
	if off >= s.storedEnd {
		return first, nil
	}
	var at int64
	err := s.fs.view(ctx, func(tx *meta.Tx) (err error) {
		at, err = tx.NextData(s.n.ino, off, s.storedEnd)
		return err
	})
	if at >= s.storedEnd {
		at = fsapi.MaxFileSize
	}
	return min(first, at), err
}

// nextHole returns the first offset from off on that has no data.
func (s *holeSeeker) nextHole(ctx context.Context, off int64) (int64, error) {
	for {
		start := off
		for _, g := range s.dirty {
			if g.off <= off && off < g.end {
				off = g.end
			}
		}
		if off < s.storedEnd {
			err := s.fs.view(ctx, func(tx *meta.Tx) (err error) {
				off, err = tx.NextHole(s.n.ino, off, s.storedEnd)
				return err
			})
			if err != nil {
				return 0, err
			}
		}
		if off == start {
			return off, nil
		}
	}
}
