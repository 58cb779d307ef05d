package agent

import (
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// answerAudit answers the leader's calls about this node's audit log. The file is open during a call only,
// because the server of a term takes it over.
func answerAudit(n *datadir.Node, c *rpc.Call) (rpc.Reply, error) {
	if c.Op == peer.OpAuditAppend {
		return rpc.Reply{}, audit.AppendCopy(audit.Options{FS: n.FS, Path: n.Dir.Audit(), Log: n.Log}, c.Head)
	}
	q, err := peer.DecodeRequest[audit.Query](c)
	if err != nil {
		return rpc.Reply{}, err
	}
	return peer.EncodeReply(audit.Search(n.FS, n.Dir.Audit(), q))
}
