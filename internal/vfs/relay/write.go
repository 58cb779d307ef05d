package relay

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// MinStagedWrite is the value of Options.MinStagedWrite that nodes use.
const MinStagedWrite = 64 << 10

// stageAfter is how many bytes of small writes a handle sends to the leader before one is staged. The following
// ones are then staged too, unless the file is synced so often that they belong in the journal.
const stageAfter = 512 << 10

// writer holds the state that decides which writes of a handle are staged. It is safe for concurrent use.
type writer struct {
	staged    atomic.Int64 // number of its items in the staging buffer
	sent      atomic.Int64 // bytes that went to the leader since the last large write
	fetched   atomic.Bool  // the leader has fetched an item since then
	noStaging atomic.Bool  // the leader accepts no staged writes for this handle
}

// shouldStage reports whether to stage a write of n bytes. Writes of at least minSize bytes are staged. A
// smaller one joins the handle's staged writes, if there are any, so that all are stored together; otherwise an
// overlap would force the leader to store them first.
func (w *writer) shouldStage(n, minSize int) bool {
	switch {
	case w.noStaging.Load():
		return false
	case n >= minSize:
	case w.staged.Load() > 0 && !w.fetched.Load():
		return true
	case w.sent.Add(int64(n)) < stageAfter:
		return false
	}
	w.sent.Store(0)
	w.fetched.Store(false)
	return true
}

// writers holds the writer of each handle of a connection. It is safe for concurrent use.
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

// write stages a write if that is safe and worthwhile, and otherwise forwards it with its data.
func (r *relay) write(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q message.Write
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	// Only the first transmission of a write that the client retains for replay may be staged.
	replayable := q.Data.Seq != 0 && !q.IsRetransmit && q.Data.AckedAt.IsZero()
	if w := r.writers.of(q.Handle); replayable && len(c.Data) > 0 && !q.Append && w.shouldStage(len(c.Data), r.o.MinStagedWrite) {
		if id, ok := r.o.Staging.put(w, c.Data); ok {
			a, staged, err := r.announceStaged(ctx, c, &q, w, id)
			if staged {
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

// announceStaged sends the leader a reference to a staged write, and reports whether the leader accepted it.
// After an error the leader may have the reference. The item can be dropped even so, as the client has the
// data.
func (r *relay) announceStaged(ctx context.Context, c *rpc.Call, q *message.Write, w *writer, id uint64) (a rpc.Reply, staged bool, err error) {
	head := message.Marshal(&message.StageWrite{N: int64(len(c.Data)), Node: r.o.Node, ID: id, Write: *q})
	a, err = r.leader.Forward(ctx, message.OpStageWrite, head, nil, c.ForwardBuffer)
	if fsapi.KindOf(err) == fsapi.NotSupported {
		r.noStaging.Store(true)
		return a, false, nil
	}
	if err != nil {
		return a, false, err
	}
	var reply message.Written
	if err := message.Unmarshal(a.Head, &reply); err != nil {
		return a, false, err
	}
	if reply.NeverStaged {
		w.noStaging.Store(true)
	}
	return a, !reply.NotStaged, nil
}
