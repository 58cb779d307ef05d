package blob

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// To read several frames of one segment, group them with coalesce and read each group with rangeRequest.read.

const (
	// maxRequest bounds a request in bytes, unless a single frame is larger. Beyond it, bucket requests get no cheaper
	// and parallel requests are faster.
	maxRequest = 8 << 20
	// The widest gap between two frames that is read and discarded to save a request: about what a drive transfers
	// during one round trip. slowDriveGap applies to buckets and to disks that spin down.
	fastDriveGap, slowDriveGap = 64 << 10, 1 << 20
	// streamReadBytes is how much of a response is consumed at a time, unless a single frame is larger.
	streamReadBytes = 128 << 10
)

// requestBytes returns maxRequest, or less if the prefetch budget is small.
func (o *Options) requestBytes() int64 {
	if o.PrefetchBytes <= 0 {
		return maxRequest
	}
	return min(max(o.PrefetchBytes/2, 512<<10), maxRequest)
}

// readCost is what a request costs at a source.
type readCost struct {
	gap      int64 // the widest gap that is cheaper to read than to skip, in bytes
	bucket   bool  // each request is billed, and takes a round trip to the provider
	spindown bool  // the disk may have to spin up first
}

// costOf returns the cost of a request to d, which may be nil.
func costOf(d drive.Drive) readCost {
	if d == nil {
		return readCost{gap: fastDriveGap}
	}
	i := d.Info()
	if bucket := i.Kind == "bucket"; bucket || i.Spindown {
		return readCost{gap: slowDriveGap, bucket: bucket, spindown: i.Spindown}
	}
	return readCost{gap: fastDriveGap}
}

// frameRange is the position of a requested frame.
type frameRange struct {
	n        int   // its index in the caller's list
	off, end int64 // in the segment
	plain    int64 // bytes of memory that its plaintext needs
}

// rangeRequest lists the frames that one drive read fetches: at least one, by ascending offset.
type rangeRequest []frameRange

// coalesceLimits bounds the requests that coalesce builds, in bytes.
type coalesceLimits struct {
	gap      int64 // each gap that is bridged
	totalGap int64 // all bridged gaps together
	size     int64 // a request of several frames, as stored and as plaintext
}

// coalesce groups frames of one segment, ascending, into few requests. The narrowest
// gaps are bridged first: each saves one request, whatever its width.
func coalesce(frames []frameRange, l coalesceLimits) (requests []rangeRequest) {
	if len(frames) == 0 {
		return nil
	}
	gap := func(i int) int64 { return frames[i].off - frames[i-1].end }
	var narrow []int
	for i := 1; i < len(frames); i++ {
		if g := gap(i); g >= 0 && g <= l.gap {
			narrow = append(narrow, i)
		}
	}
	slices.SortStableFunc(narrow, func(a, b int) int { return cmp.Compare(gap(a), gap(b)) })
	bridged := make([]bool, len(frames))
	for _, i := range narrow {
		if l.totalGap -= gap(i); l.totalGap < 0 {
			break
		}
		bridged[i] = true
	}
	first, plain := 0, frames[0].plain
	for i := 1; i < len(frames); i++ {
		f := &frames[i]
		if plain += f.plain; !bridged[i] || max(f.end-frames[first].off, plain) > l.size {
			requests = append(requests, frames[first:i])
			first, plain = i, f.plain
		}
	}
	return append(requests, frames[first:])
}

// size returns the bytes that the request reads, gaps included.
func (r rangeRequest) size() int64 { return r[len(r)-1].end - r[0].off }

// read passes each frame to fn as it arrives, unverified. fn may modify the bytes, but must not retain them or wait for
// a drive. After an error, rest lists the undelivered frames.
//
// A bucket drive does not retry a broken stream, so read requests the rest again as long as it makes progress.
// Otherwise a dropped connection would cost one request per frame and count as a bad copy.
func (r rangeRequest) read(ctx context.Context, src segmentSource, pool *slab.Pool, fn func(f frameRange, sealed []byte)) (rest rangeRequest, err error) {
	for {
		rest, err = r.readOnce(ctx, src, pool, fn)
		if err == nil || len(rest) == len(r) || ctx.Err() != nil || errors.Is(err, fsapi.Corrupt) {
			return rest, err
		}
		r = rest
	}
}

// readOnce makes one attempt of read.
func (r rangeRequest) readOnce(ctx context.Context, src segmentSource, pool *slab.Pool, fn func(f frameRange, sealed []byte)) (rest rangeRequest, err error) {
	at := r[0].off
	in, err := openStream(ctx, src, pool, at, r.size())
	if err != nil {
		return r, err
	}
	defer in.Close()
	for len(r) > 0 {
		n := 1
		for n < len(r) && r[n].end-at <= streamReadBytes {
			n++
		}
		p, err := nextFull(in, int(r[n-1].end-at))
		if err != nil {
			return r, err
		}
		for _, f := range r[:n] {
			fn(f, p[f.off-at:f.end-at:f.end-at])
		}
		at, r = r[n-1].end, r[n:]
	}
	return nil, nil
}

// openStream streams n bytes of src from off. If src cannot stream, it reads them at once.
func openStream(ctx context.Context, src segmentSource, pool *slab.Pool, off, n int64) (drive.Stream, error) {
	in, err := src.stream(ctx, off, n)
	if !errors.Is(err, fsapi.NotSupported) {
		return in, err
	}
	sealed := pool.Get(int(n))
	if err := src.readAt(ctx, off, sealed.B); err != nil {
		pool.Put(sealed)
		return nil, err
	}
	return drive.NewBufferStream(sealed.B, func() { pool.Put(sealed) }), nil
}

// nextFull returns the next n bytes of a stream, or fsapi.Corrupt if it ends early.
func nextFull(in drive.Stream, n int) ([]byte, error) {
	p, err := in.Next(n)
	if len(p) == n {
		return p, nil
	}
	if err == nil || errors.Is(err, io.EOF) {
		return nil, fsapi.Errorf(fsapi.Corrupt, "it ends after %d of the next %d bytes: cut short", len(p), n)
	}
	return nil, err
}

// readLong is like src.readAt, but streams, so that on a slow link the drive's timeout applies to each piece and not to
// the whole range.
func readLong(ctx context.Context, src segmentSource, off int64, p []byte) error {
	in, err := src.stream(ctx, off, int64(len(p)))
	if errors.Is(err, fsapi.NotSupported) {
		return src.readAt(ctx, off, p)
	}
	if err != nil {
		return err
	}
	defer in.Close()
	for len(p) > 0 {
		piece, err := nextFull(in, min(len(p), streamReadBytes))
		if err != nil {
			return err
		}
		p = p[copy(p, piece):]
	}
	return nil
}
