package agent

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// tasks is this node's share of upkeep: it copies, rebuilds and checks what the leader tells it to. Safe for
// concurrent use.
type tasks struct {
	member *member.Membership
	lender *remote.Server
	direct *directIO // has the keys
	worker *blob.Worker

	mu    sync.Mutex
	links map[member.NodeID]ticketLink // guarded by mu
}

// ticketLink leads to the peer.TicketService of a node.
type ticketLink struct {
	*member.Link
	to peer.TaskNode
}

// newTasks gives tasks a sixth of the memory limit, and room for two segments at least.
func newTasks(l *Agent) (*tasks, error) {
	w, err := blob.NewWorker(max(int64(l.Config.MemoryLimit())/6, 2*l.Config.MemorySizes().Segment))
	if err != nil {
		return nil, err
	}
	return &tasks{member: l.member, lender: l.lender, direct: l.direct, worker: w, links: map[member.NodeID]ticketLink{}}, nil
}

// service is where other nodes redeem tickets for this node's drives.
func (t *tasks) service() member.Service {
	return member.Service{Name: peer.TicketService, AllowedCallers: member.Anybody, Open: func(member.Caller) (rpc.Handler, error) { return t.lender.TicketHandler(), nil }}
}

// answer answers peer.OpTask.
func (t *tasks) answer(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	q, err := peer.DecodeRequest[peer.TaskRequest](c)
	if err != nil {
		return rpc.Reply{}, err
	}
	for _, p := range slices.Concat(q.Task.From.Parts, q.Task.To.Parts) {
		if q.Nodes[p.Node].Number == 0 {
			return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "a task does not say where node %q is", p.Node)
		}
	}
	var keys blob.Keys
	if q.Task.NeedsKeys() {
		s, err := t.direct.store(ctx, q.Keys)
		if err != nil {
			return rpc.Reply{}, err
		}
		keys = s.keys
	}
	return peer.EncodeReply(t.worker.Run(ctx, &q.Task, keys, func(p *blob.Part) drive.Drive {
		return watch.New(t.drive(p, q.Nodes[p.Node]), watch.Options{}) // for its deadlines
	}))
}

// drive is that of a part, as it is reached from here.
func (t *tasks) drive(p *blob.Part, on peer.TaskNode) drive.Drive {
	if on.Number == t.member.NodeID {
		return t.lender.DriveForTicket(p.Info(), p.Ticket)
	}
	return remote.Redeem(t.link(on), p.Info(), p.Ticket)
}

func (t *tasks) link(to peer.TaskNode) *member.Link {
	t.mu.Lock()
	defer t.mu.Unlock()
	l, ok := t.links[to.Number]
	if ok && l.to == to {
		return l.Link
	}
	if ok {
		go l.Close()
	}
	l = ticketLink{to: to, Link: member.NewLink(member.LinkOptions{
		Identity: t.member.Identity, Service: peer.TicketService, KeyFingerprint: to.Key, Target: func() ([]string, member.NodeID) { return []string{to.Address}, to.Number },
	})}
	t.links[to.Number] = l
	return l.Link
}

func (t *tasks) close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.links {
		l.Close()
	}
	return t.worker.Close()
}
