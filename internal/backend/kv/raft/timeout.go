package raft

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"
)

// The winner of an election opens the whole store, which is CPU-intensive. If the old leader was late only because of
// CPU starvation, the new one will be late too. To prevent such election storms, the election timeout is stretched
//
//   - on a node whose process stalls repeatedly, and on its followers if it leads, and
//   - on all nodes after running leaders were deposed.
//
// A leader that dies, hands over or freezes once has no effect. Safety never depends on the timeout (R6 in doc.go).
const (
	maxStretch = 8 // times the usual timeout

	stallWindow       = time.Minute
	stallsToAdapt     = 3 // within stallWindow; fewer are ignored
	stallHeadroom     = 3 // ratio of the timeout to the stall length
	deposalWindow     = 5 * time.Minute
	toleratedDeposals = 2 // within deposalWindow; each further one doubles the timeout
	maxDoublings      = 2
)

// Strain describes why and how far a node has raised its election timeout. The zero value means that it has not.
type Strain struct {
	// Timeout is the raised election timeout, or 0 if the default applies.
	Timeout time.Duration
	// Stall is the length of this process's recurring stalls in the last minute, or 0.
	Stall time.Duration
	// Starved reports that these stalls would cause an election at the default timeout.
	Starved bool
	// Deposals is how often running leaders lost their term within the last five minutes.
	Deposals int

	stretch int
}

// Stretch lengthens another timeout between nodes as much as the election timeout is lengthened.
func (s Strain) Stretch(d time.Duration) time.Duration { return d * time.Duration(max(s.stretch, 1)) }

// String describes the strain for operators, or returns "" if there is none.
func (s Strain) String() string {
	why := "the processor of another voter is overloaded"
	switch {
	case s.Timeout == 0:
		return ""
	case s.Stall > 0:
		why = fmt.Sprintf("its processor is overloaded, and the server stalls for %v at a time", s.Stall.Round(10*time.Millisecond))
	case s.Deposals > toleratedDeposals:
		why = fmt.Sprintf("running leaders were replaced %d times within %v", s.Deposals, deposalWindow)
	}
	return fmt.Sprintf("%s; the election timeout is raised to %v", why, s.Timeout)
}

// strainHint is piggybacked on every message. Byte 0 counts the sender's deposals. Byte 1 adds those of its peers,
// because followers receive messages only from the leader. Byte 2 is the stretch factor that the sender's stalls need,
// minus one. It travels in Message.Vote, which the library uses only locally, so earlier releases ignore it.
type strainHint uint64

func newStrainHint(deposals, allDeposals, stretch int) strainHint {
	return strainHint(min(deposals, 0xff)) | strainHint(min(allDeposals, 0xff))<<8 | strainHint(stretch-1)<<16
}

func (h strainHint) deposals() int    { return int(h & 0xff) }
func (h strainHint) allDeposals() int { return int(h >> 8 & 0xff) }
func (h strainHint) stretch() int     { return min(int(h>>16&0xff)+1, maxStretch) }

// stall is a time in which the process, or its loop, did not run.
type stall struct {
	end    time.Time
	length time.Duration
}

// peerHint is the latest hint received from a peer.
type peerHint struct {
	strainHint
	at time.Time
}

// timeouts adapts the election timeout. Safe for concurrent use.
type timeouts struct {
	o *Options

	mu       sync.Mutex
	wakeDue  time.Time           // when the watchdog should wake; guarded by mu
	stalls   []stall             // oldest first; guarded by mu
	deposals []time.Time         // of this node; guarded by mu
	peers    map[NodeID]peerHint // non-zero hints only; guarded by mu
}

func newTimeouts(o *Options) *timeouts {
	return &timeouts{o: o, wakeDue: o.Clock.Now().Add(o.Heartbeat), peers: map[NodeID]peerHint{}}
}

// recordWake records that the watchdog woke, and will again after next. It reports whether the process stalled.
func (t *timeouts) recordWake(next time.Duration) (late bool) {
	now := t.o.Clock.Now()
	t.mu.Lock()
	delay := now.Sub(t.wakeDue)
	t.wakeDue = now.Add(next)
	t.mu.Unlock()
	return t.recordStall(delay)
}

// stalled reports whether a stall is on record; strain forgets them after stallWindow.
func (t *timeouts) stalled() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.stalls) > 0
}

// recordStall records a stall that just ended. It returns false if the stall is too short to matter.
func (t *timeouts) recordStall(length time.Duration) bool {
	if length < t.o.electionTimeout()/4 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stalls = append(t.stalls, stall{t.o.Clock.Now(), length})
	return true
}

// recordDeposal records an involuntary loss of leadership. It returns the longest stall that may have caused it, or 0.
func (t *timeouts) recordDeposal() (longest time.Duration) {
	now := t.o.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.deposals = append(t.deposals, now)
	longest = now.Sub(t.wakeDue) // the watchdog may not have woken yet
	for _, s := range t.stalls {
		if now.Sub(s.end).Abs() < maxStretch*t.o.electionTimeout() {
			longest = max(longest, s.length)
		}
	}
	if longest < t.o.electionTimeout()/2 {
		return 0
	}
	return longest
}

func (t *timeouts) recordHint(from NodeID, a strainHint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if delete(t.peers, from); a != 0 {
		t.peers[from] = peerHint{a, t.o.Clock.Now()}
	}
}

// strain computes this node's Strain and the hint to send to its peers. leader may be this node, or 0 if unknown.
func (t *timeouts) strain(leader NodeID) (s Strain, own strainHint) {
	now, usual := t.o.Clock.Now(), t.o.electionTimeout()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stalls = slices.DeleteFunc(t.stalls, func(s stall) bool { return now.Sub(s.end).Abs() > stallWindow })
	t.deposals = slices.DeleteFunc(t.deposals, func(at time.Time) bool { return now.Sub(at).Abs() > deposalWindow })
	s.stretch, s.Deposals = 1, len(t.deposals)
	if n := len(t.stalls); n >= stallsToAdapt {
		byLength := slices.SortedFunc(slices.Values(t.stalls), func(a, b stall) int { return cmp.Compare(a.length, b.length) })
		s.Stall = byLength[n-stallsToAdapt].length
		s.stretch, s.Starved = int(min((stallHeadroom*s.Stall+usual-1)/usual, maxStretch)), s.Stall >= usual
	}
	needed, reportedDeposals := s.stretch, 0
	for id, p := range t.peers {
		if now.Sub(p.at).Abs() > stallWindow {
			delete(t.peers, id)
			continue
		}
		s.Deposals, reportedDeposals = s.Deposals+p.deposals(), max(reportedDeposals, p.allDeposals())
		if leader == t.o.ID || leader == id { // a slow follower must not delay the failover of the others
			s.stretch = max(s.stretch, p.stretch())
		}
	}
	own = newStrainHint(len(t.deposals), s.Deposals, needed)
	s.Deposals = max(s.Deposals, reportedDeposals)
	doublings := max(s.Deposals-toleratedDeposals, 0)
	if s.stretch > 1 { // deposals despite stretching mean that the stalls were underestimated
		doublings = s.Deposals
	}
	if s.stretch = min(s.stretch<<min(doublings, maxDoublings), maxStretch); s.stretch > 1 {
		s.Timeout = s.Stretch(usual)
	}
	return s, own
}
