package blob

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Salvage opens a replica whose header, footer or directory is damaged by scanning for frame headers, also past
// unreadable ranges, and calls fn with the reader. Directory lists the frames found, without owners; Header has only ID
// and Volume; Record and Size are meaningless. Frames are still verified when read. The reader is valid only during fn.
// Salvage returns fn's error, fsapi.Corrupt if it finds no frame, or the errors of OpenSegment.
func (pi *partIO) Salvage(ctx context.Context, d drive.Drive, id fsapi.SegmentID, fn func(*SegmentReader) error) error {
	return pi.salvage(ctx, &replicaSource{id: id, driveID: d.Info().ID, d: d}, id, sectorSize, fn)
}

// SalvageShards is like Salvage for a sharded segment of size bytes. Damaged blocks are reconstructed individually, so
// c may include shards that are wholly damaged or foreign.
func (pi *partIO) SalvageShards(ctx context.Context, id fsapi.SegmentID, size int64, c *fsapi.Placement, fn func(*SegmentReader) error) error {
	return pi.salvage(ctx, pi.shardSource(id, size, c), id, int64(erasure.For(c.K, c.M, size).BlockSize), fn)
}

// FindFrames scans every copy of a segment whose directory is lost, and returns the frames that it finds, by offset and
// without owners. Copies that cannot be read add nothing.
func FindFrames(ctx context.Context, store *Store, seg *fsapi.Segment) (found []DirEntry) {
	for _, src := range store.sources(seg.ID, locationOf(seg), 0) {
		grain := int64(sectorSize)
		if s, ok := src.(*shardSource); ok {
			grain = int64(erasure.For(s.c.K, s.c.M, seg.Size).BlockSize)
		}
		_ = store.salvage(ctx, src, seg.ID, grain, func(r *SegmentReader) error {
			found = append(found, r.dir...)
			return nil
		})
	}
	slices.SortFunc(found, func(a, b DirEntry) int { return cmp.Compare(a.Offset, b.Offset) })
	return slices.Compact(found)
}

// sectorSize is the smallest unit of disk damage in bytes.
const sectorSize = 4096

// salvage implements Salvage for a source that fails in units of grain bytes, a power of two.
func (pi *partIO) salvage(ctx context.Context, src segmentSource, id fsapi.SegmentID, grain int64, fn func(*SegmentReader) error) error {
	r := pi.newSegmentReader(src)
	r.head.ID = id
	size, err := src.size(ctx)
	if err == nil && size > segment.MaxSize {
		err = fsapi.Errorf(fsapi.Corrupt, "%d bytes are too many for a segment", size)
	}
	if err != nil {
		return r.wrapError(err)
	}
	img, err := pi.newImage(ctx, "", size)
	if err != nil {
		return err
	}
	defer img.free()
	holes, err := img.fillSkippingErrors(ctx, src, size, grain)
	if err != nil {
		return r.wrapError(err)
	}
	r.src = &bufferedSource{imageSource{img, id}, src}
	if err := r.scanFrames(ctx, size); err != nil {
		return r.wrapError(errors.Join(err, holes))
	}
	return fn(r)
}

// scanFrames builds the directory by searching the segment for frame headers.
func (r *SegmentReader) scanFrames(ctx context.Context, size int64) error {
	var buf [4096]byte
	for at := int64(segment.HeaderSize); size-at >= frame.HeaderSize && len(r.dir) < segment.MaxFrames; {
		b := buf[:min(int64(len(buf)), size-at)]
		if err := r.src.readAt(ctx, at, b); err != nil {
			return err
		}
		i := int64(frame.Find(b))
		if i == 0 {
			i = r.addFrameAt(at, size, b)
		}
		at += i
	}
	if len(r.dir) == 0 {
		return fsapi.Errorf(fsapi.Corrupt, "no frame of it can be found")
	}
	return nil
}

// addFrameAt adds the frame at an offset to the directory, if it belongs to the segment and ends within it. It returns
// how many bytes to skip.
func (r *SegmentReader) addFrameAt(at, size int64, b []byte) int64 {
	h, err := frame.Parse(b)
	if err != nil || h.Segment != r.head.ID || at+int64(h.Size()) > size || len(r.dir) > 0 && h.Volume != r.head.Volume {
		return 1
	}
	r.head.Volume = h.Volume
	r.dir = append(r.dir, DirEntry{Chunk: h.Chunk, Offset: uint32(at), Length: uint32(h.Size()), Len: h.Len, Volume: h.Volume}) // at is less than segment.MaxSize
	return int64(h.Size())
}

// maxSalvageErrors bounds read errors other than corruption or absence, so that a dead drive ends the salvage.
const maxSalvageErrors = 256

// fillSkippingErrors is like fill, but zeroes unreadable units of grain bytes and returns the first such error as
// holes. It fails if nothing is readable, ctx ends, or the source stops responding.
func (si *segmentImage) fillSkippingErrors(ctx context.Context, src segmentSource, size, grain int64) (holes, err error) {
	h := &salvageReader{src: src, grain: grain}
	err = si.fill(size, func(off int64, p []byte) error { return h.read(ctx, off, p) })
	if first := h.firstErr.Load(); first != nil {
		holes = *first
	}
	if err == nil && h.bytesRead.Load() == 0 && holes != nil {
		err = holes
	}
	return holes, err
}

// salvageReader retries a failed read unit by unit, and zeroes the units that fail. Safe for concurrent use.
type salvageReader struct {
	src         segmentSource
	grain       int64
	bytesRead   atomic.Int64
	driveErrors atomic.Int64 // failed reads whose data may be intact
	firstErr    atomic.Pointer[error]
}

func (r *salvageReader) read(ctx context.Context, off int64, p []byte) error {
	err := r.src.readAt(ctx, off, p)
	if err == nil {
		r.bytesRead.Add(int64(len(p)))
		return nil
	}
	r.firstErr.CompareAndSwap(nil, &err)
	for len(p) > 0 {
		n := min(r.grain-off%r.grain, int64(len(p)))
		err := r.src.readAt(ctx, off, p[:n])
		if cerr := ctx.Err(); cerr != nil {
			return fsapi.Wrap(fsapi.KindOf(cerr), cerr, "salvage a segment")
		}
		switch {
		case err == nil:
			r.bytesRead.Add(n)
		case !errors.Is(err, fsapi.Corrupt) && !errors.Is(err, fsapi.NotExist) && r.driveErrors.Add(1) > maxSalvageErrors:
			return err
		default:
			clear(p[:n])
		}
		off, p = off+n, p[n:]
	}
	return nil
}
