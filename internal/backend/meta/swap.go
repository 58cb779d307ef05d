package meta

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// FileRange is a consistent view of the extents and chunks of part of a file, for defragmentation.
type FileRange struct {
	Policy policy.Policy // with the copies that all of the file's names ask for
	// Extents are the data extents of the range, and those near it that have the same chunks, ascending.
	Extents []fsapi.Extent
	Chunks  map[fsapi.ChunkID]*RangeChunk
	End     int64 // where the range ends
}

// RangeChunk is a chunk of a FileRange.
type RangeChunk struct {
	ChunkRefs
	LiveBytes int64 // bytes that the extents use
	// Shared is set if a snapshot, another file or another range of this file references the chunk. Replacing the
	// extents would then not free it, or would store data twice.
	Shared bool

	extents int64
	usedTo  int64 // end of the last extent, as an offset in the chunk
}

// FileRange reads a region from off, up to about maxBytes of data or maxExtents. It returns fsapi.Stale or NotExist if
// the file or volume is deleted, Busy for an unlinked file, Immutable under retention, or the error of Options.CheckDiskSpace.
func (s *Store) FileRange(ctx context.Context, r Region, off, maxBytes int64, maxExtents int) (f *FileRange, err error) {
	s.fragmentMarks.forget(r) // a change after this read must write the mark again
	err = s.View(ctx, r.Volume, func(tx *Tx) error {
		in, err := tx.loadSwappable(r.Ino)
		if err != nil {
			return err
		}
		if err := s.CheckDiskSpace(); err != nil { // the remaining space is reserved for deletions
			return err
		}
		f = &FileRange{Chunks: map[fsapi.ChunkID]*RangeChunk{}, End: r.Off + RegionBytes}
		if f.Policy, err = tx.EffectivePolicy(in); err != nil {
			return err
		}
		if f.Policy.Copies, err = tx.WantedCopies(in); err != nil {
			return err
		}
		if err := f.readExtents(tx, r.Ino, off, maxBytes, maxExtents); err != nil {
			return err
		}
		return f.readChunks(tx, r.Ino)
	})
	return f, err
}

// loadSwappable returns a file if it is linked and not under retention.
func (tx *Tx) loadSwappable(ino fsapi.Ino) (*Inode, error) {
	if err := tx.readVolume(); err != nil {
		return nil, err
	}
	in, err := tx.Inode(ino)
	if err != nil {
		return nil, err
	}
	if in.Nlink == 0 {
		return nil, fsapi.Errorf(fsapi.Busy, "inode %d is deleted", ino)
	}
	return in, tx.CheckMutable(in)
}

func (f *FileRange) readExtents(tx *Tx, ino fsapi.Ino, off, maxBytes int64, maxExtents int) error {
	var inner []fsapi.Extent
	lo, hi := int64(fsapi.MaxFileSize), int64(0) // the file range that the complete chunks would cover
	err := tx.scanExtents(tx.r, ino, off, f.End, func(e *fsapi.Extent) (bool, error) {
		if e.Kind != fsapi.ExtentData {
			return true, nil
		}
		inner, f.Chunks[e.Chunk] = append(inner, *e), nil
		start := e.Off - int64(e.ChunkOff)
		lo, hi = min(lo, max(start, 0)), max(hi, start+int64(e.ChunkLen))
		if maxBytes -= e.Len; maxBytes > 0 && len(inner) < maxExtents {
			return true, nil
		}
		f.End = e.End()
		return false, nil
	})
	if err != nil || len(inner) == 0 {
		return err
	}
	near := func(off, end int64) error {
		left := maxExtents
		return tx.scanExtents(tx.r, ino, off, end, func(e *fsapi.Extent) (bool, error) {
			if _, ok := f.Chunks[e.Chunk]; ok && e.Kind == fsapi.ExtentData {
				f.Extents = append(f.Extents, *e)
			}
			left--
			return left > 0, nil
		})
	}
	if first := inner[0].Off; lo < first {
		if err := near(lo, first); err != nil {
			return err
		}
	}
	f.Extents = append(f.Extents, inner...)
	if last := inner[len(inner)-1].End(); last < hi {
		return near(last, hi)
	}
	return nil
}

func (f *FileRange) readChunks(tx *Tx, ino fsapi.Ino) error {
	for i := range f.Extents {
		e := &f.Extents[i]
		c := f.Chunks[e.Chunk]
		if c == nil {
			refs, err := chunkRefs(tx.r, tx.vol, &e.Chunk)
			if err != nil {
				return err
			}
			c = &RangeChunk{ChunkRefs: refs}
			f.Chunks[e.Chunk] = c
		}
		seen, err := tx.inSnapshot(ino, e)
		if err != nil {
			return err
		}
		c.Shared = c.Shared || seen || int64(e.ChunkOff) < c.usedTo
		c.extents, c.LiveBytes, c.usedTo = c.extents+1, c.LiveBytes+e.Len, int64(e.ChunkOff)+e.Len
	}
	for _, c := range f.Chunks {
		c.Shared = c.Shared || c.Refs != c.extents
	}
	return nil
}

// inSnapshot reports whether a snapshot shares a live extent. The chunk's reference count includes the snapshot only
// after the extent has been copied to its history.
func (tx *Tx) inSnapshot(ino fsapi.Ino, e *fsapi.Extent) (bool, error) {
	snaps := tx.volume.snaps
	at := newestLive(snaps)
	if at < 0 || ino >= snaps[at].inoLimit {
		return false, nil
	}
	key := extentKey(nil, tx.vol, ino, e.End())
	for _, s := range snaps[at:] {
		if _, kept, err := tx.peek.Get(historyKey(nil, s.id, key)); err != nil || kept {
			return false, err
		}
	}
	return true, nil
}

// Swap replaces ranges of a file with defragmented chunks that hold the same bytes.
type Swap struct {
	Ino    fsapi.Ino
	Copies []fsapi.CopySpec  // that the file wanted when Stored was made
	Stored *fsapi.StoredData // already durable (data before metadata, D1)
	Parts  []SwapPart        // disjoint
	// Verified lists the chunks of Stored that already had a record and that the caller found safe to reuse.
	Verified map[fsapi.ChunkID]bool
}

// SwapPart is swapped as a whole or not at all. Old and New are data extents, ascending, that cover
// the same bytes. Old has every reference to its chunks, and may also have inline extents.
type SwapPart struct {
	Old, New []fsapi.Extent
}

// Swap applies the parts whose old extents are unchanged and unshared, and returns their indexes. If there are none it
// writes nothing. It changes no attribute and emits no event. It returns fsapi.Invalid if a part's old and new extents
// cover different ranges.
func (tx *Tx) Swap(s *Swap) (done []int, err error) {
	if err := tx.checkWritable(); err != nil {
		return nil, err
	}
	in, err := tx.loadSwappable(s.Ino)
	if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.Busy) || errors.Is(err, fsapi.Immutable) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if want, err := tx.WantedCopies(in); err != nil || !slices.Equal(want, s.Copies) {
		return nil, err
	}
	for i := range s.Parts {
		ok, err := tx.maySwap(s, &s.Parts[i])
		if err != nil {
			return nil, err
		}
		if ok {
			done = append(done, i)
		}
	}
	if len(done) == 0 {
		return nil, nil
	}
	if err := tx.RecordStored(s.Stored); err != nil {
		return nil, err
	}
	copies := copyCheck{tx: tx, in: in}
	for _, i := range done {
		tx.cutExtents(in.Ino, s.Parts[i].Old, 0, fsapi.MaxFileSize)
		if err := tx.addExtents(&copies, s.Parts[i].New); err != nil {
			return nil, err
		}
	}
	tx.putInode(in) // conflicts with transactions that peeked at the extents
	return done, nil
}

func (tx *Tx) maySwap(s *Swap, p *SwapPart) (bool, error) {
	if !slices.Equal(coverage(p.Old), coverage(p.New)) {
		return false, fsapi.Errorf(fsapi.Invalid, "inode %d: the new extents do not cover the same bytes as the old ones", s.Ino)
	}
	refs := map[fsapi.ChunkID]int64{}
	for i := range p.Old {
		if ok, err := tx.hasUnsharedExtent(s.Ino, &p.Old[i]); err != nil || !ok {
			return false, err
		}
		if p.Old[i].Kind != fsapi.ExtentInline {
			refs[p.Old[i].Chunk]++
		}
	}
	for i := range p.Old {
		id := &p.Old[i].Chunk
		if want, open := refs[*id]; open {
			delete(refs, *id)
			// Tracked, so that a clone or duplicate that commits first is seen.
			if n, err := tx.r.Counter(chunkKey(nil, tabRefs, tx.vol, id)); err != nil || n != want {
				return false, err
			}
		}
	}
	for i := range p.New {
		id := &p.New[i].Chunk
		if _, recorded, err := tx.readChunk(id); err != nil || recorded && !s.Verified[*id] {
			return false, err
		}
	}
	return true, nil
}

// hasUnsharedExtent reports whether a file has exactly this extent, and no snapshot sees it.
func (tx *Tx) hasUnsharedExtent(ino fsapi.Ino, e *fsapi.Extent) (bool, error) {
	now, ok, err := getRecord(tx.peek, extentKey(nil, tx.vol, ino, e.End()), decodeExtent) // the inode is tracked
	if !ok || !sameExtent(now, *e) {
		return false, err
	}
	seen, err := tx.inSnapshot(ino, e)
	return !seen, err
}

// coverage returns the start and end of each run of adjacent extents.
func coverage(list []fsapi.Extent) (edges []int64) {
	for i := range list {
		if e, n := &list[i], len(edges); n > 0 && edges[n-1] == e.Off {
			edges[n-1] = e.End()
		} else {
			edges = append(edges, e.Off, e.End())
		}
	}
	return edges
}
