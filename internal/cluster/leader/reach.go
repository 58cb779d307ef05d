package leader

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
)

// The leader may reach every node and bucket while its possible successors do not. Each successor therefore tests
// its own connections, and tries the start of a term, so that status does not promise a failover that would fail (D16).
const (
	reachNodesEvery   = 5 * time.Second
	reachInGroupEvery = time.Minute      // each probe costs a TLS handshake, on a port that group 0 also probes
	reachBucketsEvery = time.Hour        // providers bill each request
	reachBucketsRetry = 30 * time.Second // after a failure
	reachTimeout      = 12 * time.Second
)

// reachReport is the immutable result of a voter's last connection test.
type reachReport struct {
	peer.Reach
	nodesAt, bucketsAt time.Time          // when each was last tried
	buckets            []meta.DriveRecord // that were tried
	started            int64              // peer.NodeStatus.Started: a new process may have other credentials
}

// refreshReach makes all successors test their connections now, and waits for the results.
func refreshReach(ctx context.Context, ns *Nodes) {
	peer.Each(ns.Peers(), func(p *Peer) { askReach(ctx, ns, p, true) })
}

// askReach renews the report of a node that could lead, if that is due or forced. A node that does not answer
// keeps its last one.
func askReach(ctx context.Context, ns *Nodes, p *Peer, force bool) {
	if !ns.inSync(p) || p.Number == ns.o.Term.Number() || ns.Member(p.Number).Role == member.RoleWitness {
		return
	}
	_, status, _, _ := p.Status()
	now, was := ns.n.Clock.Now(), p.lastReach()
	next := reachReport{nodesAt: now, bucketsAt: now, started: status.Started}
	var q peer.ReachRequest
	next.buckets, q.Buckets = openBuckets(ns.o.Drives().Table)
	every := reachBucketsEvery
	if len(was.Buckets) > 0 {
		every = reachBucketsRetry
	}
	if !force && was.started == next.started && slices.Equal(was.buckets, next.buckets) && now.Sub(was.bucketsAt).Abs() < every {
		if age := now.Sub(was.nodesAt).Abs(); (age < reachNodesEvery || ns.o.Member != nil && age < reachInGroupEvery) && was.passed() {
			return
		}
		q.Buckets, next.bucketsAt, next.Buckets = nil, was.bucketsAt, was.Buckets
	}
	for _, o := range ns.Peers() {
		if m := ns.Member(o.Number); o != p && !m.Leader && o.Unreachable() == nil && (m.Voter || m.Role.HasDrives()) {
			q.Nodes = append(q.Nodes, m)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	got, err := peer.Call[peer.Reach](ctx, p.Link, peer.OpReach, q)
	if err != nil {
		return
	}
	for _, b := range q.Buckets {
		ns.n.Meter.Counts(b.Where).AddGet() // the only request that other nodes make to a bucket
	}
	if next.Nodes, next.DryRun = got.Nodes, got.DryRun; q.Buckets != nil {
		next.Buckets = got.Buckets
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reach.nodesAt.Equal(was.nodesAt) || force { // else a forced trial has overtaken this one
		p.reach = next
	}
	if next.CannotLead != "" && was.CannotLead == "" { // it may have lost the password that it was sent
		p.keysSent = time.Time{}
	}
}

// passed reports whether the tests that cost nothing found no fault. Otherwise they are repeated with each heartbeat.
func (r *reachReport) passed() bool { return len(r.Nodes)+len(r.BadFiles) == 0 && r.CannotLead == "" }

// dryRunProblems reports what would fail if a voter became the leader.
func dryRunProblems(ns *Nodes, p *Peer) (out []problem.Problem) {
	if !ns.inSync(p) || p.Number == ns.o.Term.Number() {
		return nil
	}
	name := ns.Member(p.Number).Name
	p.mu.Lock()
	defer p.mu.Unlock()
	if why := p.reach.CannotLead; why != "" && p.keysErr == nil { // that one is reported elsewhere
		out = append(out, problem.New("voter_cannot_lead", problem.Warning, name, "node %s could not become the leader: %s", name, why).
			WithAdvice("%s", dryRunAdvice))
	}
	if bad := p.reach.BadFiles; len(bad) > 0 {
		out = append(out, problem.New("voter_files", problem.Warning, name, "node %s lacks files that it needs as the leader: %s", name, strings.Join(bad, "; ")).
			WithAdvice("%s", dryRunAdvice))
	}
	return out
}

const dryRunAdvice = "Remove the cause on that node. Strake tries again by itself."

// DryRunTakeover is TakeoverObstacle after all successors have repeated their tests.
func DryRunTakeover(ctx context.Context, ns *Nodes, gone func(member.Member) bool) *survival.Obstacle {
	refreshReach(ctx, ns)
	return TakeoverObstacle(ns, gone)
}

func (p *Peer) lastReach() reachReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reach
}

// openBuckets returns the remote bucket drives that the leader can read, both as records and in the form for a
// request.
func openBuckets(t *drives.Table) (recs []meta.DriveRecord, list []peer.ReachBucket) {
	for _, d := range t.List() {
		if d.Kind != drives.KindBucket || !d.Readable || !drives.IsOffMachine(&d.DriveRecord) { // a directory counts as lost with the leader
			continue
		}
		if keys, err := t.StoredKeys(d.DriveRecord); err == nil { // else it would not be open
			recs, list = append(recs, d.DriveRecord), append(list, peer.ReachBucket{ID: d.ID, Where: d.Where, Keys: keys})
		}
	}
	return recs, list
}

// TakeoverObstacle checks a failover after the loss of the nodes that gone selects. If the leader is among them
// and a quorum remains, it returns why the survivors might still not serve all files. Otherwise, or if nothing is
// in the way, it returns nil. It does no I/O.
func TakeoverObstacle(ns *Nodes, gone func(member.Member) bool) *survival.Obstacle {
	self, _ := ns.Table.Leader()
	left, need := ns.VotesWithout(gone)
	if ns.o.Term == nil || !gone(self) || left < need {
		return nil
	}
	none := &survival.Obstacle{
		Stops: true, Text: "no other voter could become the leader",
		Todo: "See 'strake cluster status': a witness, or a node whose clock is wrong, cannot lead.",
	}
	electable := false
	for _, n := range candidates(ns) {
		if p := ns.Peer(n); p != nil && !gone(ns.Member(n)) {
			switch o := obstacleOf(ns, p, gone); {
			case o == nil:
				electable = true
			case o.Stops:
				none = o
			default: // the election may choose this one
				return o
			}
		}
	}
	if electable {
		return nil
	}
	return none
}

// obstacleOf is TakeoverObstacle for one successor. Stops means that it could not become the leader.
func obstacleOf(ns *Nodes, p *Peer, gone func(member.Member) bool) *survival.Obstacle {
	name := ns.Member(p.Number).Name
	p.mu.Lock()
	report, keysErr := p.reach, p.keysErr
	p.mu.Unlock()
	if keysErr != nil {
		return &survival.Obstacle{
			Stops: true, Text: "node " + name + " cannot open the keys",
			Todo: "Start its server with the option that unlocks the leader's keys, such as --password-file.",
		}
	}
	if report.CannotLead != "" {
		return &survival.Obstacle{Stops: true, Text: "node " + name + " could not become the leader: " + report.CannotLead, Todo: dryRunAdvice}
	}
	var cut []string
	hasDrives := false
	for _, n := range report.Nodes {
		if m := ns.Member(n); !gone(m) && reachableSince(ns.Peer(n), report.nodesAt) {
			cut, hasDrives = append(cut, m.Name), hasDrives || len(ns.drivesOf(m)) > 0
		}
	}
	left, need := ns.VotesWithout(func(m member.Member) bool { return gone(m) || slices.Contains(cut, m.Name) })
	if left < need || hasDrives {
		return &survival.Obstacle{
			Stops: left < need, Text: fmt.Sprintf("node %s cannot reach %s", name, strings.Join(cut, ", ")),
			Todo: "Check the routes and firewalls between them: each node must reach the addresses that 'strake cluster status' shows.",
		}
	}
	for _, rec := range report.buckets {
		if why, failed := report.Buckets[rec.Where]; failed {
			return &survival.Obstacle{
				Text: fmt.Sprintf("node %s cannot open drive %s (%s)", name, rec.Name, why),
				Todo: fmt.Sprintf(
					"Make %s reachable from every voter. If credentials are missing there, store them for all nodes with %s.", rec.Where,
					shell.Inline("strake drive set %s --access-key ID", rec.Name)),
			}
		}
	}
	return nil
}

// reachableSince reports whether p has been continuously reachable since t. p may be nil.
func reachableSince(p *Peer, t time.Time) bool {
	_, _, since, err := p.Status()
	return err == nil && !since.After(t)
}
