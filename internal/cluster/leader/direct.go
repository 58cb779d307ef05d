package leader

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// answerTrusted answers the calls that only nodes with the keys may make. A node may lose that right while
// its connection lasts, so each call is checked.
func (ns *Nodes) answerTrusted(ctx context.Context, from member.Caller, c *rpc.Call) (rpc.Reply, error) {
	if m := ns.Member(from.NodeID); !m.Trusted() {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Unauthorized, "node %d is not trusted with the keys of the store", from.NodeID)
	}
	switch c.Op {
	case peer.OpDuplicates:
		return peer.Answer(c, func(q *peer.DuplicatesRequest) ([]fsapi.Chunk, error) {
			return blob.FindDuplicates(ctx, ns.o.Meta, q.Volume, q.Want, q.IDs)
		})
	case peer.OpBarrier:
		return peer.Answer(c, func(q *peer.BarrierRequest) (peer.Barrier, error) { return barrier(ctx, ns, q) })
	case peer.OpSuspect:
		bad, err := peer.DecodeRequest[blob.PartRef](c)
		if err == nil {
			ns.o.Blob().VerifyReportedPart(bad)
		}
		return peer.EncodeReply(api.Empty{}, err)
	}
	var keys peer.Keys
	keys.Plain, keys.Generation = ns.n.Keys.Export()
	defer clear(keys.Plain)
	return peer.EncodeReply(keys, nil)
}
