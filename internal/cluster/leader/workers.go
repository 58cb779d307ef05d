package leader

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/store/drives"
)

// workerPool implements blob.WorkerPool by sending upkeep tasks to the cluster's nodes.
type workerPool struct{ ns *Nodes }

// WorkerPool returns the nodes for blob.Options.WorkerPool.
func (ns *Nodes) WorkerPool() blob.WorkerPool { return workerPool{ns} }

// Workers implements blob.WorkerPool. It returns the reachable nodes that serve drives. HasKeys comes from the
// member table, never from the node itself; in a cluster without voters no node has the keys.
func (c workerPool) Workers() (list []blob.WorkerNode) {
	slow := slowNodes(c.ns)
	for _, m := range c.ns.Table.Members() {
		if offers, _, _, err := c.ns.Peer(m.NodeID).Status(); err == nil && len(offers) > 0 {
			list = append(list, blob.WorkerNode{Node: m.Name, HasKeys: m.Trusted() && c.ns.o.Term != nil, Slow: slow[m.Name].Text != ""})
		}
	}
	return list
}

// NodeOf implements blob.WorkerPool.
func (c workerPool) NodeOf(d drive.Info) string {
	if d.Kind != drives.KindNode {
		return ""
	}
	name, _, _ := drives.SplitNodePath(d.Where)
	return name
}

// Send implements blob.WorkerPool.
func (c workerPool) Send(ctx context.Context, node string, e *blob.Task) (blob.TaskReport, error) {
	p, _, err := c.ns.peerByName(node)
	if err != nil {
		return blob.TaskReport{}, err
	}
	q := peer.TaskRequest{Task: *e, Nodes: map[string]peer.TaskNode{}, Keys: c.ns.n.Keys.Generation()}
	for _, part := range slices.Concat(e.From.Parts, e.To.Parts) {
		m, err := c.ns.Table.ByName(part.Node)
		if err != nil {
			return blob.TaskReport{Failure: err.Error()}, nil // the node that was to run it is not to blame
		}
		q.Nodes[part.Node] = peer.TaskNode{Number: m.NodeID, Address: m.Address, Key: m.KeyFingerprint}
	}
	return peer.Call[blob.TaskReport](ctx, p.Link, peer.OpTask, q)
}
