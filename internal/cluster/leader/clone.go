package leader

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/problem"
)

// refuseClone keeps a clone from taking over a running node's address (D17). It sends a heartbeat to the recorded
// address, and returns fsapi.Exist if the process there has a different start time than the caller.
func refuseClone(ctx context.Context, ns *Nodes, from member.Caller, started int64) error {
	m := ns.Member(from.NodeID)
	p, _, err := ns.peerByName(m.Name)
	if err != nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	there, err := peer.SendHeartbeat(limited, p.Link, newHeartbeat(ns))
	if err != nil || there.Started == started {
		return ctx.Err() // the node has moved, or it is the caller
	}
	p.mu.Lock()
	p.clone, p.cloneAt = from.Address, ns.n.Clock.Now()
	p.mu.Unlock()
	ns.n.Log.Warn("a clone of a node was refused", "node", m.Name, "address", m.Address, "clone", from.Address)
	return member.ErrClone(m.Name, m.Address)
}

// cloneReportTime is how long status reports a clone, which calls only once after each of its starts.
const cloneReportTime = 10 * time.Minute

// CloneProblems implements drives.Nodes: it reports the clones that were refused recently.
func (ns *Nodes) CloneProblems() (out []problem.Problem) {
	for _, p := range ns.Peers() {
		p.mu.Lock()
		at, when := p.clone, p.cloneAt
		p.mu.Unlock()
		if at == "" || ns.n.Clock.Now().Sub(when) > cloneReportTime {
			continue
		}
		name := ns.Member(p.Number).Name
		out = append(out, problem.New("node_cloned", problem.Warning, name, "a clone of node %s was started at %s, and is refused: stop it", name, at).
			WithAdvice("Stop the server on that machine. If it restarts while %s is down, it takes that node's place.", name))
	}
	return out
}
