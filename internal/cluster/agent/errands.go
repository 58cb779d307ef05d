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

// errands is this node's share of upkeep: it copies, rebuilds and checks what the leader tells it to. Safe for
// concurrent use.
type errands struct {
	member *member.Membership
	lender *remote.Server
	direct *directIO // has the keys
	worker *blob.Worker

	mu    sync.Mutex
	links map[member.Number]ticketLink // guarded by mu
}

// ticketLink leads to the peer.TicketService of a node.
type ticketLink struct {
	*member.Link
	to peer.ErrandNode
}

// newErrands gives errands a sixth of the memory limit, and room for two segments at least.
func newErrands(l *Agent) (*errands, error) {
	w, err := blob.NewWorker(int64(max(l.Config.Memory.Limit/6, 2*l.Config.Segment.Size)))
	if err != nil {
		return nil, err
	}
	return &errands{member: l.member, lender: l.lender, direct: l.direct, worker: w, links: map[member.Number]ticketLink{}}, nil
}

// service is where other nodes redeem tickets for this node's drives.
func (e *errands) service() member.Service {
	return member.Service{Name: peer.TicketService, For: member.Anybody, Open: func(member.Caller) (rpc.Handler, error) { return e.lender.Redeeming(), nil }}
}

// answer answers peer.OpErrand.
func (e *errands) answer(ctx context.Context, c *rpc.Call) (rpc.Answer, error) {
	q, err := peer.DecodeRequest[peer.ErrandRequest](c)
	if err != nil {
		return rpc.Answer{}, err
	}
	for _, p := range slices.Concat(q.Errand.From.Parts, q.Errand.To.Parts) {
		if q.Nodes[p.Node].Number == 0 {
			return rpc.Answer{}, fsapi.Errorf(fsapi.Invalid, "an errand does not say where node %q is", p.Node)
		}
	}
	var keys blob.Keys
	if q.Errand.NeedsKeys() {
		s, err := e.direct.store(ctx, q.Keys)
		if err != nil {
			return rpc.Answer{}, err
		}
		keys = s.keys
	}
	return peer.EncodeReply(e.worker.Run(ctx, &q.Errand, keys, func(p *blob.Part) drive.Drive {
		return watch.New(e.drive(p, q.Nodes[p.Node]), watch.Options{}) // for its deadlines
	}))
}

// drive is that of a part, as it is reached from here.
func (e *errands) drive(p *blob.Part, on peer.ErrandNode) drive.Drive {
	if on.Number == e.member.Number {
		return e.lender.Ticketed(p.Info(), p.Ticket)
	}
	return remote.Redeem(e.link(on), p.Info(), p.Ticket)
}

func (e *errands) link(to peer.ErrandNode) *member.Link {
	e.mu.Lock()
	defer e.mu.Unlock()
	l, ok := e.links[to.Number]
	if ok && l.to == to {
		return l.Link
	}
	if ok {
		go l.Close()
	}
	l = ticketLink{to: to, Link: member.NewLink(member.LinkOptions{
		Identity: e.member.Identity, Service: peer.TicketService, Key: to.Key, To: func() ([]string, member.Number) { return []string{to.Address}, to.Number },
	})}
	e.links[to.Number] = l
	return l.Link
}

func (e *errands) close() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range e.links {
		l.Close()
	}
	return e.worker.Close()
}
