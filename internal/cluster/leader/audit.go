package leader

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/problem"
)

// Timing of the audit log's copies.
const (
	auditPause   = 20 * time.Millisecond // after a call, so that busy doors share the next one
	auditRetry   = time.Second
	auditTimeout = 15 * time.Second // of a call; a search may read the whole log
)

// AuditLog is the audit log of a cluster. The leader writes it, and copies it to each voter that may lead next.
// It is not in the metadata, so that requests cannot fill that. Safe for concurrent use.
type AuditLog struct {
	Nodes *Nodes
	Log   *audit.Log // the leader's own; nil: off
}

// keepsCopies reports whether a member gets copies of the leader's files. A witness must not learn the names of files.
func keepsCopies(m *member.Member) bool { return m.Voter && !m.Leader && m.Trusted() }

// Run keeps the copies current until ctx ends.
func (a AuditLog) Run(ctx context.Context) error {
	if a.Log == nil || a.Nodes.o.Term == nil || a.Nodes.n.Config.Group != 0 {
		return nil
	}
	var copiers sync.WaitGroup
	defer copiers.Wait()
	for {
		for _, p := range a.Nodes.Peers() {
			if m := a.Nodes.Member(p.Number); keepsCopies(&m) {
				goUnlessBusy(&copiers, &p.copyingAudit, func() {
					if err := a.copyTo(ctx, p); err != nil {
						a.Nodes.n.Log.Debug("cannot copy the audit log", "node", m.Name, "err", err)
					}
				})
			}
		}
		if clock.Sleep(ctx, clock.Aligned(clock.Real), auditRetry) != nil {
			return nil // the term is over
		}
	}
}

// copyTo sends a node what it lacks, and then each new event, until a call fails or ctx ends.
func (a AuditLog) copyTo(ctx context.Context, p *Peer) error {
	last, err := searchAudit(ctx, p, audit.Query{Limit: 1})
	if err != nil {
		return err
	}
	var newest *audit.Event
	if len(last) > 0 {
		newest = &last[0]
	}
	begun := time.Now()
	tail, err := a.Log.Tail(newest)
	if err != nil {
		tail.Close()
		return err
	}
	// Finding the position may have read the whole log. Delay the next attempt in proportion, so that a node that
	// cannot write, as on a full disk, does not cause such a scan every second.
	next := time.Now().Add(min(50*time.Since(begun), time.Minute))
	defer func() { _ = clock.Sleep(ctx, clock.Real, time.Until(next)) }()
	defer tail.Close()
	// The events of a leader's last requests still go out when it steps down.
	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(10*auditPause, cancel) })()
	for {
		ending, grown, awaited := ctx.Err() != nil, tail.Grown(), tail.Awaited()
		lines, err := tail.Read()
		if m := a.Nodes.Member(p.Number); err != nil || !keepsCopies(&m) || ending && len(lines) == 0 {
			return err
		}
		if len(lines) == 0 {
			select {
			case <-grown:
			case <-ctx.Done():
			}
			continue
		}
		if err := appendAudit(sending, p, lines); err != nil {
			return err
		}
		tail.Confirm()
		select {
		case <-time.After(auditPause):
		case <-awaited:
		case <-ctx.Done(): // the next round sees the end
		}
	}
}

func appendAudit(ctx context.Context, p *Peer, lines []byte) error {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	c, err := p.Link.Bulk(ctx)
	if err == nil {
		_, _, err = c.Call(ctx, peer.OpAuditAppend, lines, nil, nil)
	}
	return err
}

func searchAudit(ctx context.Context, p *Peer, q audit.Query) ([]audit.Event, error) {
	if _, _, _, err := p.Status(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	return peer.CallOver[[]audit.Event](ctx, p.Link.Bulk, peer.OpAuditSearch, q)
}

// Search returns the events that q selects, the newest first. It asks the other nodes with the keys, too: they may
// have events from a time when this one was down. unread are the voters that did not answer.
func (a AuditLog) Search(ctx context.Context, q audit.Query) (events []audit.Event, unread []api.UnreadAudit, err error) {
	if a.Log == nil {
		return nil, nil, nil
	}
	members := a.Nodes.Table.Members()
	lists, errs := make([][]audit.Event, len(members)), make([]error, len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		if p := a.Nodes.Peer(m.NodeID); p != nil && !m.Leader && m.Trusted() {
			calls.Go(func() { lists[i], errs[i] = searchAudit(ctx, p, q) })
		}
	}
	own, err := a.Log.Last(q)
	calls.Wait()
	for i, m := range members {
		if errs[i] != nil && m.Voter {
			unread = append(unread, api.UnreadAudit{Node: m.Name, Error: problem.OneLine(errs[i])})
		}
	}
	return audit.Merge(q.Limit, append(lists, own)...), unread, err
}
