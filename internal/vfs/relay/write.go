package relay

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// HoldLeast is Options.HoldLeast for a node.
const HoldLeast = 64 << 10

// holdAfter is how many bytes small writes send before one of them stays here. Those that follow it stay, too, unless
// the file is synced so often that they belong in the journal.
const holdAfter = 512 << 10

// writer is a handle that is written. Safe for concurrent use.
type writer struct {
	staged  atomic.Int64 // its items in the staging buffer
	sent    atomic.Int64 // bytes that went to the leader since the last large write
	fetched atomic.Bool  // the leader has fetched an item since then
	sends   atomic.Bool  // the leader wants all of its bytes
}

// stays reports whether a write of n bytes is to stay here. A small one joins those that are here: it is stored with them,
// and the leader would have to store them first if it overlapped them.
func (w *writer) stays(n, least int) bool {
	switch {
	case w.sends.Load():
		return false
	case n >= least:
	case w.staged.Load() > 0 && !w.fetched.Load():
		return true
	case w.sent.Add(int64(n)) < holdAfter:
		return false
	}
	w.sent.Store(0)
	w.fetched.Store(false)
	return true
}

// writers are those of a connection. Safe for concurrent use.
type writers struct {
	mu  sync.Mutex
	all map[uint64]*writer // by handle; guarded by mu
}

func (ws *writers) of(handle uint64) *writer {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.all[handle]
	if w == nil {
		if ws.all == nil || len(ws.all) >= maxHandles {
			ws.all = map[uint64]*writer{}
		}
		w = &writer{}
		ws.all[handle] = w
	}
	return w
}

// write keeps the bytes here, or passes them on.
func (r *relay) write(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q message.Write
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	kept := q.Data.Seq != 0 && !q.IsRetransmit && q.Data.AckedAt.IsZero() // by the client, and not made before
	if w := r.writers.of(q.Handle); kept && len(c.Data) > 0 && !q.Append && w.stays(len(c.Data), r.o.HoldLeast) {
		if id, ok := r.o.Staging.put(w, c.Data); ok {
			a, held, err := r.hold(ctx, c, &q, w, id)
			if held {
				return a, nil
			}
			r.o.Staging.Done(id)
			if err != nil {
				return a, err
			}
		}
	}
	return r.leader.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
}

// hold tells the leader of a write. After an error it may know of it: then the client has the bytes.
func (r *relay) hold(ctx context.Context, c *rpc.Call, q *message.Write, w *writer, id uint64) (a rpc.Reply, held bool, err error) {
	a, err = r.leader.Forward(ctx, message.OpStageWrite, message.Marshal(&message.StageWrite{N: int64(len(c.Data)), Node: r.o.Node, ID: id, Write: *q}), nil, c.ForwardBuffer)
	if fsapi.KindOf(err) == fsapi.NotSupported {
		r.sends.Store(true)
		return a, false, nil
	}
	if err != nil {
		return a, false, err
	}
	var answer message.Written
	if err := message.Unmarshal(a.Head, &answer); err != nil {
		return a, false, err
	}
	if answer.NeverStaged {
		w.sends.Store(true)
	}
	return a, !answer.NotStaged, nil
}
