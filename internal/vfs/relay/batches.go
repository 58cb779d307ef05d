package relay

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// batches forwards a message.OpBatches. Content that is too large for the journal is staged for the duration of
// the call. If it cannot be staged, the call is refused, and the door falls back to ordinary writes, whose data
// does not delay the control connection.
func (r *relay) batches(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q message.Batches
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	switch {
	case q.StagedID != 0: // a client must not refer to data that another mount has staged
		return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "only a node stages data")
	case len(c.Data) <= message.MaxJournaledBatchBytes:
		return r.leader.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
	case r.o.Staging == nil || r.noStaging.Load():
		return rpc.Reply{}, fsapi.Errorf(fsapi.NotSupported, "this connection stages no data")
	}
	id, ok := r.o.Staging.put(new(writer), c.Data)
	if !ok {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Busy, "the staging buffer is full")
	}
	defer r.o.Staging.Done(id)
	q.Node, q.StagedID = r.o.Node, id
	return r.leader.Forward(ctx, c.Op, message.Marshal(&q), nil, c.ForwardBuffer)
}
