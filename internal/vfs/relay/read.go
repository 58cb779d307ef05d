package relay

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// read gets the layout of the range from the leader, and reads the data from the drives. A reply without a
// header carries the data itself. If the drives fail, read forwards the original call.
func (r *relay) read(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q message.Range
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	locate := message.Locate{Handle: q.Handle, LocateRequest: r.readers.note(q.Handle, q.Off, q.N, r.o.Ahead)}
	a, err := r.leader.Forward(ctx, message.OpLocate, message.Marshal(&locate), nil, c.ForwardBuffer)
	if err != nil && fsapi.KindOf(err) == fsapi.NotSupported {
		r.noLocate.Store(true)
		return r.leader.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
	}
	if err != nil || len(a.Head) == 0 {
		return a, err
	}
	var at message.Located
	if err := message.Unmarshal(a.Head, &at); err != nil {
		return rpc.Reply{}, err
	}
	if at.N < 0 || at.N > min(q.N, rpc.MaxData) {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "the leader says that %d of %d bytes are there", at.N, q.N)
	}
	p := c.ReplyBuffer(int(at.N))
	if err := r.fill(ctx, &at.Layout, &q, p); err != nil {
		return r.leader.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
	}
	return rpc.Reply{Data: p}, nil
}

// open forwards an open. If the reply has the layout of the first read, open reads that data and attaches it.
// If that fails, the client makes an ordinary read.
func (r *relay) open(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q message.Open
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	a, err := r.leader.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
	var opened message.Opened
	if err != nil || q.ReadN <= 0 || message.Unmarshal(a.Head, &opened) != nil {
		return a, err
	}
	if at := opened.FirstRead; at != nil && at.N > 0 && at.N <= min(q.ReadN, rpc.MaxData) {
		p := c.ReplyBuffer(int(at.N))
		if r.fill(ctx, &at.Layout, &message.Range{Handle: q.Handle, Off: q.ReadOff}, p) == nil {
			r.readers.note(q.Handle, q.ReadOff, q.ReadN, r.o.Ahead)
			a.Data = p
		}
	}
	return a, nil
}

// fill reads the range at q.Off from the drives into p, and starts to prefetch at.ReadAhead.
func (r *relay) fill(ctx context.Context, at *vfs.Layout, q *message.Range, p []byte) error {
	drives, err := r.o.Open(ctx, at)
	if err != nil {
		return err
	}
	if len(at.ReadAhead) > 0 { // queue the requested extents before the read-ahead
		drives.Prefetch(at.Volume, at.Extents)
	}
	if n := drives.Prefetch(at.Volume, at.ReadAhead); n < len(at.ReadAhead) {
		r.readers.rewind(q.Handle, at.ReadAhead[n].Off)
	}
	return vfs.ReadExtents(drives, at.Volume, at.Extents, p, q.Off, func(e *fsapi.Extent, off int64, p []byte) error {
		return drives.ReadExtent(ctx, at.Volume, e, off-e.Off, p)
	})
}

// readers detects sequential reading on each handle, and sizes its read-ahead. It is safe for concurrent use.
type readers struct {
	mu  sync.Mutex
	all map[uint64]run // by handle; guarded by mu
}

// run describes the current sequence of roughly consecutive reads of a handle.
type run struct {
	next int64 // the highest end offset of the reads
	read int64 // total bytes read
	upto int64 // end offset of the read-ahead so far
}

const (
	// maxReorder is how far a read may be from the end of a run and still belong to it, in multiples of its
	// size. Clients have several reads in flight, which arrive out of order.
	maxReorder = 16
	// minAhead is the smallest read-ahead window, in bytes, once a run is that long. The window of a shorter
	// run equals its length.
	minAhead = 1 << 20
	// aheadDivisor limits the window of a long run to a fraction of its length. That bounds the traffic that is
	// wasted when the reader stops, as at the end of an HTTP range.
	aheadDivisor = 4
)

// note records a read of n bytes and returns the request for its layout. When half of the read-ahead window has
// been consumed, the request also refills the window, which is at most limit bytes.
func (rs *readers) note(handle uint64, off, n, limit int64) vfs.LocateRequest {
	q, end := vfs.LocateRequest{Off: off, N: n}, off+n
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.all == nil || len(rs.all) >= maxHandles {
		rs.all = map[uint64]run{}
	}
	r := rs.all[handle]
	if off < r.next-maxReorder*n || off > r.next+maxReorder*n {
		r = run{}
	}
	window := min(max(r.read/aheadDivisor, min(r.read, minAhead)), limit)
	r.next, r.read = max(r.next, end), r.read+n
	if from := max(r.upto, r.next); window > 0 && from-r.next <= window/2 {
		q.AheadFrom, q.AheadTo, r.upto = from, r.next+window, r.next+window
	}
	rs.all[handle] = r
	return q
}

// rewind records that the prefetch ran out of memory at an offset, so that a later read requests the rest again.
func (rs *readers) rewind(handle uint64, upto int64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r, ok := rs.all[handle]; ok {
		r.upto = min(r.upto, upto)
		rs.all[handle] = r
	}
}
