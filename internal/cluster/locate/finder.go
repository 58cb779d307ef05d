package locate

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	lostAfter     = 5 * time.Second // the search starts after this long without a heartbeat; gaps of up to 4 s are normal
	roundPause    = time.Second     // the initial pause between rounds, which grows with the outage
	maxRoundPause = 10 * time.Second
	multicastFrom = 3 * time.Second // delays multicast until an ordinary start or election would be over

	redirectTTL  = time.Minute
	candidateTTL = 2 * time.Minute
	confirmedTTL = 15 * time.Minute
	freshRound   = 2 * maxRoundPause // how long the results of a round are used and shared
)

// Options configure a Finder. All must be set. The functions may be called concurrently.
type Options struct {
	// ReachesLeader asks the leader whether it serves.
	ReachesLeader func() bool

	Identity *member.Identity
	Config   *config.Cluster
	Clock    clock.Clock
	Log      *slog.Logger

	// Self describes this node: Name, Version, Started, Leads, Trouble, Was, and for a voter Members.
	Self func() Greeting
	// Seeds returns further addresses to try, and whether to trust them as if an administrator had named them.
	Seeds func() (addresses []string, confirmed bool)
	// Redirected is called when Address returns a new address for a voter.
	Redirected func(member.NodeID)
	// LeaderFound is called when another node leads, but sends this one no heartbeats. It must not block.
	LeaderFound func()
}

// Finder looks for the other nodes while this one gets no heartbeats. Safe for concurrent use.
type Finder struct {
	o      Options
	beacon *Beacon
	wake   chan struct{} // holds a token when there is a new candidate

	mu         sync.Mutex
	heartbeat  time.Time                  // when the last one arrived; guarded by mu
	members    []member.Member            // last known, for a node without voter state; guarded by mu
	candidates map[string]candidate       // by address; guarded by mu
	redirects  map[member.NodeID]redirect // guarded by mu
	clone      error                      // set if this node is a clone; guarded by mu

	surveyed time.Time               // when the last round ended; guarded by mu
	leader   string                  // Survey.Leader of that round; guarded by mu
	known    []string                // for Greeting.Known; never modified; guarded by mu
	sees     map[member.NodeID]int64 // for Greeting.Sees; never modified; guarded by mu
}

// candidate is an address to try until it expires. It is confirmed if an administrator or a confirmed seed named
// it.
type candidate struct {
	until     time.Time
	confirmed bool
}

// redirect temporarily overrides the recorded address of a voter.
type redirect struct {
	address string
	until   time.Time
}

// NewFinder returns a Finder that does nothing before Run.
func NewFinder(o Options) *Finder {
	return &Finder{
		o: o, beacon: NewBeacon(o.Config, o.Clock, o.Log), wake: make(chan struct{}, 1),
		candidates: map[string]candidate{}, redirects: map[member.NodeID]redirect{},
	}
}

// Service returns the RPC service that answers the greetings of other nodes.
func (f *Finder) Service() member.Service { return Service(f.o.Config, f.handleGreeting) }

// Heartbeat records that a heartbeat with this member table has arrived.
func (f *Finder) Heartbeat(members []member.Member) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.heartbeat, f.members = f.o.Clock.Now(), members
}

// Refuse marks this node as a clone, for the reason why. It then stops searching and refuses greetings.
func (f *Finder) Refuse(why error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clone = why
}

// Clone returns an fsapi.Exist error if this node is known to be a clone of a running node, and otherwise nil.
func (f *Finder) Clone() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.clone
}

// Address returns the address to which m is redirected, or else its recorded address.
func (f *Finder) Address(m *member.Member) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r, ok := f.redirects[m.NodeID]; ok {
		return r.address
	}
	return m.Address
}

// Leader returns the address at which a recent round found the leader, or "".
func (f *Finder) Leader() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.o.Clock.Now().Sub(f.surveyed) > freshRound {
		return ""
	}
	return f.leader
}

// LastHeartbeat returns when Heartbeat was last called, or the zero time.
func (f *Finder) LastHeartbeat() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.heartbeat
}

func (f *Finder) lost() bool { return f.o.Clock.Now().Sub(f.LastHeartbeat()) > lostAfter }

// Run searches for the other nodes whenever heartbeats stop, until ctx ends or this node turns out to be a clone.
func (f *Finder) Run(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	var announcing sync.WaitGroup
	announcing.Go(func() { f.beacon.Run(ctx, func() *member.Identity { return f.o.Identity }) })
	defer announcing.Wait()
	defer stop()
	lastHadLeader := f.o.Clock.Now()
	logged := map[member.TooOldError]bool{}
	for pause := roundPause; f.Clone() == nil; {
		select {
		case <-ctx.Done():
			return
		case <-f.wake:
		case <-clock.Aligned(f.o.Clock).After(pause):
		}
		f.expire()
		if !f.lost() {
			lastHadLeader, pause = f.o.Clock.Now(), roundPause
			continue
		}
		s := f.Survey(ctx)
		if s.TooOld != nil && !logged[*s.TooOld] {
			logged[*s.TooOld] = true
			f.o.Log.Error("another node is too old to work with this one", "err", s.TooOld)
		}
		outage := f.o.Clock.Now().Sub(lastHadLeader)
		pause = min(max(outage/10, roundPause), maxRoundPause)
		switch {
		case s.Leader != "" && f.lost():
			f.o.LeaderFound()
		case s.Leader == "" && outage >= multicastFrom:
			f.multicast(ctx, &s)
		}
	}
}

// multicast announces this node if nodes on other machines are missing. If too few voters answer to elect a
// leader, it also searches the local network for them.
func (f *Finder) multicast(ctx context.Context, s *Survey) {
	missing, _ := f.o.Seeds()
	if len(s.Nodes) > 0 {
		missing = nil
	}
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.At != n.Address {
			missing = append(missing, n.Address)
		}
	}
	if !f.beacon.Announce(missing...) || s.HasLeaderOrQuorum() {
		return
	}
	found, err := search(ctx, f.o.Identity.CAFingerprint())
	if err != nil {
		f.o.Log.Debug("cannot look for nodes in the local network", "err", err)
	}
	f.addCandidates(found, false)
}

// addCandidates adds or refreshes addresses to try, and wakes Run if any is new or newly confirmed.
func (f *Finder) addCandidates(addresses []string, confirmed bool) {
	now := f.o.Clock.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, at := range addresses[:min(len(addresses), maxAddresses)] {
		was, known := f.candidates[at]
		switch {
		case confirmed:
			f.candidates[at] = candidate{now.Add(confirmedTTL), true}
		case was.confirmed || !known && len(f.candidates) >= maxAddresses:
			continue
		default:
			f.candidates[at] = candidate{until: now.Add(candidateTTL)}
		}
		if !known || confirmed && !was.confirmed {
			chans.Wake(f.wake)
		}
	}
}

// expire forgets old candidates and redirections.
func (f *Finder) expire() {
	now := f.o.Clock.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.candidates, func(_ string, c candidate) bool { return now.After(c.until) })
	maps.DeleteFunc(f.redirects, func(_ member.NodeID, r redirect) bool { return now.After(r.until) })
}

// greeting describes this node to others.
func (f *Finder) greeting() Greeting {
	g := f.o.Self()
	g.Address = OwnAddress(f.o.Config)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.o.Clock.Now().Sub(f.surveyed) <= freshRound {
		g.Known, g.Sees = f.known, f.sees
	}
	return g
}

// handleGreeting answers another node's greeting and adds its addresses to the candidates. The member table is
// sent only to a caller that is listed in it. Only the leader or a voter can confirm addresses.
func (f *Finder) handleGreeting(from member.Caller, g *Greeting) (Greeting, error) {
	if err := f.Clone(); err != nil {
		return Greeting{}, fsapi.Errorf(fsapi.Exist, "the machine there is a refused clone of a node")
	}
	own := f.greeting()
	own.Ready = g.Ready && f.o.ReachesLeader()
	i := slices.IndexFunc(own.Members, func(m member.Member) bool { return m.NodeID == from.NodeID && m.KeyFingerprint == from.KeyFingerprint })
	if i < 0 {
		own.Members = nil
	}
	f.addCandidates(append([]string{g.Address}, g.Known...), g.Confirmed && (from.IsLeader || i >= 0 && own.Members[i].Voter))
	return own, nil
}

// Find implements 'strake cluster find'.
func (f *Finder) Find(ctx context.Context, req api.ClusterFind) (api.ClusterFound, error) {
	if err := f.Clone(); err != nil {
		return api.ClusterFound{}, err
	}
	hello := f.greeting()
	hello.Members = nil
	out, err := Introduce(ctx, f.o.Identity, hello, req)
	for _, n := range out.Nodes {
		f.addCandidates([]string{n.Address}, true)
	}
	return out, err
}

// Survey greets all nodes, which takes up to four seconds. While this node has no leader, it acts on the answers.
func (f *Finder) Survey(ctx context.Context) Survey {
	f.addCandidates(f.o.Seeds())
	r := round{self: f.o.Identity.NodeID, own: f.greeting(), redirects: map[member.NodeID]string{}}
	r.members, r.own.Members = r.own.Members, nil
	votes := len(r.members) > 0

	f.mu.Lock()
	candidates := maps.Clone(f.candidates)
	for n, to := range f.redirects {
		r.redirects[n] = to.address
	}
	if !votes {
		r.members = f.members
	}
	f.mu.Unlock()
	r.confirmed = func(address string) bool { return candidates[address].confirmed }

	tried := slices.Concat(slices.Collect(maps.Keys(candidates)), slices.Collect(maps.Values(r.redirects)), addressesOf(r.members))
	r.answers = greet(ctx, f.o.Identity, tried, &r.own)
	if i := slices.IndexFunc(r.answers, func(a answer) bool { return len(a.Members) > 0 }); i >= 0 && len(r.members) == 0 {
		r.members = r.answers[i].Members
		more := slices.DeleteFunc(addressesOf(r.members), func(at string) bool { return slices.Contains(tried, at) })
		r.answers = append(r.answers, greet(ctx, f.o.Identity, more, &r.own)...)
	}
	s := r.judge()
	if ctx.Err() == nil && f.lost() && f.Clone() == nil {
		f.applyRound(&r, &s, votes)
	}
	return s
}

// WhoReachesLeader queries the other nodes that answered survey s. It returns the name of one that can reach a
// leader now, or "".
func (f *Finder) WhoReachesLeader(ctx context.Context, s *Survey) string {
	var others []string
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.At != "" && n.NodeID != f.o.Identity.NodeID {
			others = append(others, n.At)
		}
	}
	hello := f.greeting()
	hello.Members, hello.Ready = nil, true
	for _, a := range greet(ctx, f.o.Identity, others, &hello) {
		if a.err == nil && a.Ready {
			return a.Name
		}
	}
	return ""
}

func addressesOf(members []member.Member) []string {
	list := make([]string, len(members))
	for i := range members {
		list[i] = members[i].Address
	}
	return list
}

// applyRound acts on the results of a round: it detects that this node is a clone, collects new candidates, and,
// if this node votes, redirects the voters that have moved.
func (f *Finder) applyRound(r *round, s *Survey, votes bool) {
	if at := r.original(); at != "" {
		f.Refuse(member.ErrClone(r.own.Name, at))
		f.o.Log.Error("this machine is a clone of a running node, and takes no part in the cluster", "original", at)
		return
	}
	var known []string
	for i := range r.answers {
		if a := &r.answers[i]; a.from.NodeID != 0 && a.err == nil {
			known = append(known, a.address)
			f.addCandidates(a.Known, false)
		}
	}
	sees := map[member.NodeID]int64{}
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if n.At == "" || n.NodeID == r.self {
			continue
		}
		sees[n.NodeID] = n.Greeting.Started
		// While there is a leader, only the leader may accept a new address. Existing redirects are still renewed
		// or ended.
		leaderless := s.Leader == "" && !r.own.Leads
		knownAddress := n.At == r.redirects[n.NodeID] || n.At == n.Address
		if votes && n.Voter && !n.Unconfirmed && (leaderless || knownAddress) {
			f.redirect(n)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.surveyed, f.known, f.sees = f.o.Clock.Now(), known, sees
	if f.leader = s.Leader; len(f.members) == 0 {
		f.members = r.members
	}
}

// redirect points Raft at the address where a voter answered, or ends the redirect if that is its recorded
// address.
func (f *Finder) redirect(n *Node) {
	to := n.At
	f.mu.Lock()
	was := f.redirects[n.NodeID].address
	if to == n.Address {
		to = ""
		delete(f.redirects, n.NodeID)
	} else {
		f.redirects[n.NodeID] = redirect{to, f.o.Clock.Now().Add(redirectTTL)}
	}
	f.mu.Unlock()
	if to != was {
		f.o.Log.Info("a voter answers at another address", "node", n.Name, "recorded", n.Address, "address", n.At)
		if to != "" {
			f.o.Redirected(n.NodeID)
		}
	}
}
