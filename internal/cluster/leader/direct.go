package leader

import (
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// answerTrusted answers the calls that only nodes with the keys may make. A node may lose that right while
// its connection lasts, so each call is checked.
func (ns *Nodes) answerTrusted(from member.Caller) (rpc.Answer, error) {
	if m := ns.Member(from.Number); !m.Trusted() {
		return rpc.Answer{}, fsapi.Errorf(fsapi.Unauthorized, "node %d is not trusted with the keys of the store", from.Number)
	}
	var keys peer.Keys
	keys.Plain, keys.Generation = ns.n.Keys.Export()
	defer clear(keys.Plain)
	return peer.EncodeReply(keys, nil)
}
