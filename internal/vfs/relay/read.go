package relay

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// read asks the leader where the bytes are, and reads them there.
func (r *relay) read(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q message.Range
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	ask := message.Locate{Handle: q.Handle, LocateRequest: r.readers.note(q.Handle, q.Off, q.N, r.o.Ahead)}
	a, err := r.leader.Forward(ctx, message.OpLocate, message.Marshal(&ask), nil, c.ForwardBuffer)
	if err != nil && fsapi.KindOf(err) == fsapi.NotSupported {
		r.older.Store(true)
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

// open passes an open on, and adds the bytes of the first read where the leader says where they are. Without them the
// client reads as usual.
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

// fill fills p with the bytes of a read, and begins to load those that follow.
func (r *relay) fill(ctx context.Context, at *vfs.Layout, q *message.Range, p []byte) error {
	drives, err := r.o.Open(ctx, at)
	if err != nil {
		return err
	}
	if len(at.ReadAhead) > 0 { // what is wanted now comes first
		drives.Prefetch(at.Volume, at.Extents)
	}
	if n := drives.Prefetch(at.Volume, at.ReadAhead); n < len(at.ReadAhead) {
		r.readers.loaded(q.Handle, at.ReadAhead[n].Off)
	}
	return vfs.ReadExtents(drives, at.Volume, at.Extents, p, q.Off, func(e *fsapi.Extent, off int64, p []byte) error {
		return drives.ReadExtent(ctx, at.Volume, e, off-e.Off, p)
	})
}

// readers watch handles for reading from one end to the other. Safe for concurrent use.
type readers struct {
	mu  sync.Mutex
	all map[uint64]run // by handle; guarded by mu
}

// run is the last reads of a handle, as far as each went on where another ended.
type run struct {
	next int64 // the end of the furthest
	read int64 // their bytes
	upto int64 // the end of what was loaded ahead
}

const (
	// disorder is by how many times its size a read may miss the end of a run, and still belong to it: clients have several under way.
	disorder = 16
	// leastAhead is the window of a reader who has read as much.
	leastAhead = 1 << 20
	// aheadPart is the part of a run, one of so many, that is loaded beyond it. That bounds what crosses the network in vain
	// when the reader stops, as one of a range does.
	aheadPart = 4
)

// note counts a read, and says what to load ahead of it: up to most bytes, when half of what was loaded before has been read.
func (rs *readers) note(handle uint64, off, n, most int64) vfs.LocateRequest {
	q, end := vfs.LocateRequest{Off: off, N: n}, off+n
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.all == nil || len(rs.all) >= maxHandles {
		rs.all = map[uint64]run{}
	}
	r := rs.all[handle]
	if off < r.next-disorder*n || off > r.next+disorder*n {
		r = run{}
	}
	window := min(max(r.read/aheadPart, min(r.read, leastAhead)), most)
	r.next, r.read = max(r.next, end), r.read+n
	if from := max(r.upto, r.next); window > 0 && from-r.next <= window/2 {
		q.AheadFrom, q.AheadTo, r.upto = from, r.next+window, r.next+window
	}
	rs.all[handle] = r
	return q
}

// loaded notes that there was no room to load more than up to an offset: the next read asks for the rest.
func (rs *readers) loaded(handle uint64, upto int64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r, ok := rs.all[handle]; ok {
		r.upto = min(r.upto, upto)
		rs.all[handle] = r
	}
}
