package leader

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// Autopilot keeps an automatic cluster fault tolerant: from the third node on it maintains three voters, and two
// copies for volumes without an explicit storage policy. Its mutex also serializes all changes of the voters,
// including manual ones. Safe for concurrent use.
type Autopilot struct {
	ns      *Nodes
	wake    chan struct{}             // holds a token when the rules have changed
	invited atomic.Pointer[time.Time] // when the last invite was made; nil: a machine has joined since
	blocker atomic.Pointer[string]    // why the voters that it chose cannot start yet; nil: nothing does

	mu         sync.Mutex             // held while the voters are changed; taken before the member table's lock
	converting bool                   // this server is about to restart under Raft; guarded by mu
	leaving    map[member.NodeID]bool // nodes that gave their vote up, to leave; guarded by mu
}

func newAutopilot(ns *Nodes) *Autopilot {
	return &Autopilot{ns: ns, wake: make(chan struct{}, 1), leaving: map[member.NodeID]bool{}}
}

const (
	autoInterval = time.Second
	copiesRetry  = 10 * time.Second // after volumes could not be given their second copy
	// joinWait is how long after an invite the first node does not restart under Raft: the machine that is about to
	// join would not reach it.
	joinWait = 10 * time.Second
)

// RunAutopilot makes the cluster safe while it is automatic, until ctx ends. In a further group it follows the cluster map.
func (a *Admin) RunAutopilot(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { a.ns.watchHistories(ctx) })
	if a.ns.o.Member != nil {
		runFollow(ctx, a)
		return nil
	}
	p := a.ns.Auto
	var raised []string // the tiers on which all volumes have their second copy
	var retry time.Time
	for {
		var next <-chan time.Time // never, until the rules change
		if a.ns.Table.Rules().Automatic {
			tiers := slices.DeleteFunc(slices.Clone(fsapi.Tiers()), func(tier string) bool { return !p.TwoCopies(tier) })
			if len(tiers) > 0 && !slices.Equal(tiers, raised) && !a.n.Clock.Now().Before(retry) {
				if err := a.o.RaiseCopies(ctx); err == nil {
					raised = tiers
				} else if retry = a.n.Clock.Now().Add(copiesRetry); ctx.Err() == nil {
					a.n.Log.Warn("cannot give all volumes a second copy; retrying", "err", problem.OneLine(err))
				}
			}
			p.report(ctx, a.chooseVoters(ctx))
			next = clock.Aligned(a.n.Clock).After(autoInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-p.wake:
		case <-next:
		}
	}
}

// expectJoin postpones the restart under Raft by joinWait. It returns fsapi.Closed if the restart has already
// begun; the CLI then retries the request.
func (p *Autopilot) expectJoin() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.converting {
		return fsapi.Errorf(fsapi.Closed, "the server is restarting as a voter: try again in some seconds")
	}
	p.invited.Store(new(p.ns.n.Clock.Now()))
	return nil
}

// report records why the voters cannot be changed, and logs each reason once.
func (p *Autopilot) report(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		p.blocker.Store(nil)
		return
	}
	text := problem.OneLine(err)
	if was := p.blocker.Swap(&text); was == nil || *was != text {
		if p.ns.o.Member == nil { // group 0 logs what a further group waits for
			p.ns.n.Log.Warn("the cluster cannot get its voters yet", "why", text)
		}
	}
}

// chooseVoters adds the voters that are missing, or spreads them over more sites and racks.
func (a *Admin) chooseVoters(ctx context.Context) error {
	p := a.ns.Auto
	var mounted []string
	if a.ns.Table.Rules().Automatic {
		mounted = a.o.HandOverMounts(ctx)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !a.ns.Table.Rules().ChoosesVoters() || p.converting {
		return nil
	}
	voters, spare := p.Voters(), p.spareLocked()
	want := completeVoters(voters, spare)
	if want == nil && len(spare) > 0 && p.settled(voters) {
		want = spreadVoters(voters, spare)
	}
	if want == nil {
		return nil
	}
	if a.term == nil {
		if err := a.ns.checkVoter(voters[0], voters[0]); err != nil {
			return err
		}
		if len(mounted) > 0 {
			return fsapi.Errorf(fsapi.Busy, "programs use the mount at %s, "+
				"which is older than the cluster and would not survive a failover: end them ('fuser -vm %[1]s' names them), "+
				"or restart the server", mounted[0])
		}
		if at := p.invited.Load(); at != nil && a.n.Clock.Now().Sub(*at).Abs() < joinWait {
			return nil
		}
	}
	a.n.Log.Info("choosing voters", "voters", strings.Join(member.Names(want), ", "))
	return a.changeVotersLocked(ctx, numbersOf(want))
}

// Voters returns the voters of the member table. Without Raft it returns only the leader, ignoring voter flags
// left over from before a rebuild.
func (p *Autopilot) Voters() []member.Member {
	return slices.DeleteFunc(p.ns.Table.Members(), func(m member.Member) bool { return !m.Leader && (!m.Voter || p.ns.o.Term == nil) })
}

// settled reports whether Raft has exactly these voters, their number is odd and at least three, and all are in
// sync.
func (p *Autopilot) settled(voters []member.Member) bool {
	if len(voters) < minVoters || len(voters)%2 == 0 || p.ns.voterErr.Load() != nil {
		return false
	}
	return !slices.ContainsFunc(voters, func(m member.Member) bool { return !p.ns.inSync(p.ns.Peer(m.NodeID)) })
}

// mayVote reports whether a node's role lets Strake choose it as a voter.
func mayVote(m member.Member) bool { return m.Role == member.RoleFull || m.Role == member.RoleWitness }

// spareLocked returns the nodes that could become voters now. REQUIRES p.mu.
func (p *Autopilot) spareLocked() []member.Member {
	return slices.DeleteFunc(p.ns.Table.Members(), func(m member.Member) bool {
		if m.Leader || m.Voter && p.ns.o.Term != nil || !mayVote(m) || m.AdminState != member.InService || p.leaving[m.NodeID] {
			return true
		}
		if _, status, _, err := p.ns.Peer(m.NodeID).Status(); err != nil || status.Votes && !m.Learner { // a former voter has not removed its metadata yet
			return true
		}
		return m.Role.HasDrives() && !p.ns.takesData(m)
	})
}

// TwoCopies reports whether a volume without an explicit storage policy is to have two copies on a tier.
func (p *Autopilot) TwoCopies(tier string) bool {
	return p.ns.Table.Rules().Automatic && CountNodes(p.ns.Table.Members()) >= minVoters && p.ns.CountWritable(tier, "") > 1
}

// CountNodes counts the members that can help a cluster to survive a failure: all but gateways.
func CountNodes(members []member.Member) int {
	return len(member.Where(members, func(m member.Member) bool { return m.Role != member.RoleGateway }))
}

// Advice explains how to get three voters. It returns "" if the cluster has them, and in a further group.
func (p *Autopilot) Advice() string {
	members, rules := p.ns.Table.Members(), p.ns.Table.Rules()
	if p.ns.n.Config.Group != 0 || len(p.Voters()) >= minVoters {
		return ""
	}
	able := member.Where(members, mayVote)
	switch why := p.blocker.Load(); {
	case !rules.ChoosesVoters() && CountNodes(members) < minVoters:
		return "That takes three nodes: add them with 'strake cluster invite', then run 'strake cluster auto' or 'strake cluster voters'."
	case !rules.ChoosesVoters():
		return fmt.Sprintf("Run 'strake cluster auto': it makes three voters and two copies%s. "+
			"Or name three nodes with 'strake cluster voters'.", keysClause(member.Names(toTrust(members, rules))))
	case why != nil:
		return "Strake cannot make three voters yet: " + *why + "."
	case len(able) < minVoters || witnesses(able) > len(able)-2:
		return "That takes three full nodes, or two and a witness: add one with 'strake cluster invite'. Strake then makes them voters by itself."
	}
	return "Strake makes three voters by itself as soon as three nodes run and serve their drives: 'strake cluster status' shows them."
}

func keysClause(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return ", and gives the keys to " + strings.Join(names, ", ")
}

// toTrust returns the nodes that get the keys when 'strake cluster auto' is run without names. It returns none if
// the cluster is already automatic, because its storage nodes were then given that role deliberately.
func toTrust(members []member.Member, rules member.Rules) []member.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m member.Member) bool {
		return rules.Automatic || m.Role != member.RoleStorage || m.Keyless || m.Trusted()
	})
}

// automate implements 'strake cluster auto'.
func (a *Admin) automate(ctx context.Context, req api.ClusterAuto) (out api.ClusterAutomatic, err error) {
	if a.n.Config.Group != 0 {
		return out, fsapi.Errorf(fsapi.Invalid, "group %d has the voters of the first group: run this command there", a.n.Config.Group)
	}
	trust, err := a.namedForTrust(req.Names)
	if err != nil {
		return out, err
	}
	out.Trusted = append([]string{}, member.Names(trust)...)
	keys := "No further node gets the keys"
	if len(trust) > 0 {
		keys = "These nodes get the keys, and can then read all files: " + strings.Join(out.Trusted, ", ")
	}
	out.Note = "with three nodes, Strake keeps three voters, and two copies of every volume without an explicit policy. " + keys
	if req.DryRun {
		return out, nil
	}
	return out, a.ns.Auto.enable(ctx, numbersOf(trust))
}

// namedForTrust returns the nodes without keys among names, or toTrust if there are no names.
func (a *Admin) namedForTrust(names []string) (trust []member.Member, err error) {
	if len(names) == 0 {
		return toTrust(a.ns.Table.Members(), a.ns.Table.Rules()), nil
	}
	for _, name := range names {
		m, err := a.ns.Table.ByName(name)
		switch {
		case err != nil:
			return nil, err
		case m.Role == member.RoleWitness:
			return nil, fsapi.Errorf(fsapi.Invalid, "%s is a witness, and never gets the keys: leave it out. Strake chooses it as a voter all the same", name)
		case !m.Trusted() && !slices.Contains(trust, m):
			trust = append(trust, m)
		}
	}
	return trust, nil
}

// enable makes the cluster automatic, and gives the nodes in trust the full role.
func (p *Autopilot) enable(ctx context.Context, trust []member.NodeID) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.ns.Table.MakeAutomatic(ctx, trust); err != nil {
		return err
	}
	chans.Wake(p.wake)
	return nil
}

// hasSpareFor reports whether releaseVote would give the vote of m to a spare node now.
func (a *Admin) hasSpareFor(m member.Member) bool {
	p := a.ns.Auto
	p.mu.Lock()
	defer p.mu.Unlock()
	if a.term == nil || p.converting || !a.ns.Table.Rules().ChoosesVoters() {
		return false
	}
	rest := slices.DeleteFunc(p.Voters(), func(o member.Member) bool { return o.NodeID == m.NodeID })
	return completeVoters(rest, p.spareLocked()) != nil
}

// canReleaseVote reports whether releaseVote would leave as many voters as there are now, and enough of them in sync.
func (a *Admin) canReleaseVote(m member.Member) bool {
	if !m.Voter || m.Leader || a.term == nil || !a.ns.Table.Rules().ChoosesVoters() {
		return true // it changes no voters
	}
	left, need := a.ns.VotesWithout(func(o member.Member) bool { return o.NodeID == m.NodeID })
	return left >= need && a.hasSpareFor(m)
}

// awaitSpareFor waits, as Nodes.AwaitSettled does, until a spare node can take over the vote of m.
func (a *Admin) awaitSpareFor(ctx context.Context, m member.Member) error {
	return a.ns.AwaitSettled(ctx, m.NodeID, func() bool { return a.canReleaseVote(m) })
}

// releaseVote moves the vote of a departing node to a spare node. If there is no spare, it shrinks the set of
// voters, or fails with fsapi.Busy if needSpare is set. It leaves voters that the administrator named unchanged.
func (a *Admin) releaseVote(ctx context.Context, m member.Member, needSpare bool) (note string, err error) {
	p := a.ns.Auto
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case m.Learner:
		return "", a.ns.Table.Update(ctx, m.NodeID, func(m *member.Member) { m.Learner = false })
	case !m.Voter || m.Leader || p.converting:
		return "", nil
	case a.term == nil: // its vote is from before a rebuild
		return "", a.ns.Table.Update(ctx, m.NodeID, func(m *member.Member) { m.Voter = false })
	case !a.ns.Table.Rules().ChoosesVoters():
		return "", nil
	}
	is := func(o member.Member) bool { return o.NodeID == m.NodeID }
	if left, need := a.ns.VotesWithout(is); left < need {
		return "", fsapi.Errorf(fsapi.Busy, "%s is a voter, and without it %d of the voters are in sync where %d must be: "+
			"first bring the others back, add a node, or name voters with 'strake cluster voters'", m.Name, left, need)
	}
	rest := slices.DeleteFunc(p.Voters(), is)
	want := completeVoters(rest, p.spareLocked())
	switch {
	case want != nil:
		note = strings.Join(member.Names(want[len(rest):]), ", ") + " takes its vote"
	case needSpare:
		return "", fsapi.Errorf(fsapi.Busy, "%s is a voter, and no other node can take its vote: "+
			"first add one with 'strake cluster invite'. If it is dead or was reinstalled, use 'strake cluster invite --replace %[1]s'",
			m.Name)
	default:
		want, note = rest, fmt.Sprintf("%d voters are left: add a node with 'strake cluster invite', and Strake makes it a voter", len(rest))
	}
	p.leaving[m.NodeID] = true
	return note, a.changeVotersLocked(ctx, numbersOf(want))
}
