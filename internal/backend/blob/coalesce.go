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

// Whoever reads several frames of one segment groups them with coalesce, and reads each
// group with request.read.

const (
	// maxRequest is the most bytes of one request, unless a single frame has more: beyond it
	// a bucket's requests cost no less, and several at a time bring more than one does.
	maxRequest = 8 << 20
	// nearGap and farGap are the widest gaps between two frames that are read and dropped, rather
	// than asking twice: about what a drive sends in the time of a request. Buckets and disks
	// that spin down are far.
	nearGap, farGap = 64 << 10, 1 << 20
	// arrivalBytes is how much of a request is waited for at a time, unless a single frame has more.
	arrivalBytes = 128 << 10
)

// requestBytes is maxRequest, or less where little memory is set aside for reading.
func (o *Options) requestBytes() int64 {
	if o.Prefetch <= 0 {
		return maxRequest
	}
	return min(max(o.Prefetch/2, 512<<10), maxRequest)
}

// readCost is what a request costs at a source.
type readCost struct {
	gap    int64 // the widest gap that is cheaper to read than to skip, in bytes
	bucket bool  // each request is billed, and takes a round trip to the provider
}

// costOf is the cost of a drive's requests. d may be nil.
func costOf(d drive.Drive) readCost {
	if d == nil {
		return readCost{gap: nearGap}
	}
	i := d.Info()
	if bucket := i.Kind == "bucket"; bucket || i.Spindown {
		return readCost{gap: farGap, bucket: bucket}
	}
	return readCost{gap: nearGap}
}

// frameAt is a frame that is wanted of a segment.
type frameAt struct {
	n        int   // its index in the caller's list
	off, end int64 // in the segment
	plain    int64 // bytes of memory that its plaintext will keep
}

// request is frames that one read of a drive gets: at least one, ascending.
type request []frameAt

// limits bound what coalesce makes, in bytes.
type limits struct {
	gap   int64 // each gap that is bridged
	spare int64 // all of them together
	size  int64 // a request of several frames, as stored and as plaintext
}

// coalesce groups frames of one segment, ascending, into few requests. The narrowest
// gaps are bridged first: each saves one request, whatever its width.
func coalesce(frames []frameAt, l limits) (requests []request) {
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
		if l.spare -= gap(i); l.spare < 0 {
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

// size is the bytes that a request reads, gaps included.
func (r request) size() int64 { return r[len(r)-1].end - r[0].off }

// read gives each frame to fn as it arrives, unverified; fn may change the bytes, and must
// neither keep them nor wait for a drive. After an error, rest are the frames that fn did not get.
//
// A bucket does not repeat a stream that breaks off. So the rest is asked for again as long as frames arrive:
// otherwise a dropped connection would cost a request for each frame, and count as a bad copy.
func (r request) read(ctx context.Context, src source, pool *slab.Pool, fn func(f frameAt, sealed []byte)) (rest request, err error) {
	for {
		rest, err = r.readOnce(ctx, src, pool, fn)
		if err == nil || len(rest) == len(r) || ctx.Err() != nil || errors.Is(err, fsapi.Corrupt) {
			return rest, err
		}
		r = rest
	}
}

// readOnce is read with one request.
func (r request) readOnce(ctx context.Context, src source, pool *slab.Pool, fn func(f frameAt, sealed []byte)) (rest request, err error) {
	at := r[0].off
	in, err := openStream(ctx, src, pool, at, r.size())
	if err != nil {
		return r, err
	}
	defer in.Close()
	for len(r) > 0 {
		n := 1
		for n < len(r) && r[n].end-at <= arrivalBytes {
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

// openStream is n bytes of a source from off, as they arrive or all at once.
func openStream(ctx context.Context, src source, pool *slab.Pool, off, n int64) (drive.Stream, error) {
	in, err := src.stream(ctx, off, n)
	if !errors.Is(err, fsapi.NotSupported) {
		return in, err
	}
	sealed := pool.Get(int(n))
	if err := src.readAt(ctx, off, sealed.B); err != nil {
		pool.Put(sealed)
		return nil, err
	}
	return drive.Held(sealed.B, func() { pool.Put(sealed) }), nil
}

// nextFull is the next n bytes of a stream; one that ends too early is
// fsapi.Corrupt.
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

// readLong is src.readAt for a long range: on a slow line, the drive's deadline holds
// for each piece and not for all of it.
func readLong(ctx context.Context, src source, off int64, p []byte) error {
	in, err := src.stream(ctx, off, int64(len(p)))
	if errors.Is(err, fsapi.NotSupported) {
		return src.readAt(ctx, off, p)
	}
	if err != nil {
		return err
	}
	defer in.Close()
	for len(p) > 0 {
		piece, err := nextFull(in, min(len(p), arrivalBytes))
		if err != nil {
			return err
		}
		p = p[copy(p, piece):]
	}
	return nil
}
