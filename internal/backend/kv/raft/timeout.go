package raft

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"
)

// An election makes the winner open the whole store, which costs much processor time. Where the leader was only
// late because processors are short, that makes the next one late, too. So the election timeout is stretched
//
//   - on a node whose process stalls again and again, and on the followers of such a leader, and
//   - on all nodes after leaders were deposed although they were running.
//
// A leader that dies, hands over, or is frozen once stretches nothing. Safety never rests on the timeout (R6).
const (
	maxStretch = 8 // times the usual timeout

	stallMemory     = time.Minute
	stallsToAdapt   = 3 // within stallMemory; fewer are accidents
	stallHeadroom   = 3 // the timeout is that many times as long as the stalls
	deposalMemory   = 5 * time.Minute
	deposalsAsUsual = 2 // within deposalMemory; each further one doubles the timeout
	maxDoublings    = 2
)

// Strain says why a node waits longer than usual for its leader or followers. The zero value is no strain.
type Strain struct {
	// Timeout is the shortest silence after which an election begins now; 0: the usual one.
	Timeout time.Duration
	// Stall is for how long this process has repeatedly not run within the last minute; 0: it has run.
	Stall time.Duration
	// Starved says that these stalls are long enough for an election at the usual timeout.
	Starved bool
	// Deposals is how often running leaders lost their term within the last five minutes.
	Deposals int

	stretch int
}

// Stretch lengthens another timeout between nodes as much as the election timeout is lengthened.
func (s Strain) Stretch(d time.Duration) time.Duration { return d * time.Duration(max(s.stretch, 1)) }

// String describes the strain for people; "" if there is none.
func (s Strain) String() string {
	why := "the processor of another voter is overloaded"
	switch {
	case s.Timeout == 0:
		return ""
	case s.Stall > 0:
		why = fmt.Sprintf("its processor is overloaded, and the server stalls for %v at a time", s.Stall.Round(10*time.Millisecond))
	case s.Deposals > deposalsAsUsual:
		why = fmt.Sprintf("running leaders were replaced %d times within %v", s.Deposals, deposalMemory)
	}
	return fmt.Sprintf("%s; the election timeout is raised to %v", why, s.Timeout)
}

// advice is what a node tells the others with every message. From its lowest byte up: how often the node was deposed;
// how often all were that it hears from, since followers hear only the leader; and the stretch that its stalls need,
// less one. It travels in the field Vote, which the library uses only within a node, so earlier releases ignore it.
type advice uint64

func newAdvice(deposals, allDeposals, stretch int) advice {
	return advice(min(deposals, 0xff)) | advice(min(allDeposals, 0xff))<<8 | advice(stretch-1)<<16
}

func (a advice) deposals() int    { return int(a & 0xff) }
func (a advice) allDeposals() int { return int(a >> 8 & 0xff) }
func (a advice) stretch() int     { return min(int(a>>16&0xff)+1, maxStretch) }

// stall is a time in which the process, or its loop, did not run.
type stall struct {
	end    time.Time
	length time.Duration
}

// peerAdvice is the newest advice of another node.
type peerAdvice struct {
	advice
	at time.Time
}

// timeouts adapts the election timeout. Safe for concurrent use.
type timeouts struct {
	o *Options

	mu       sync.Mutex
	awake    time.Time             // when the guard last woke; guarded by mu
	stalls   []stall               // oldest first; guarded by mu
	deposals []time.Time           // of this node; guarded by mu
	peers    map[NodeID]peerAdvice // without those that have none; guarded by mu
}

func newTimeouts(o *Options) *timeouts {
	return &timeouts{o: o, awake: o.Clock.Now(), peers: map[NodeID]peerAdvice{}}
}

// woke is called after each sleep of one heartbeat. It reports whether the process has stalled meanwhile.
func (t *timeouts) woke() (late bool) {
	now := t.o.Clock.Now()
	t.mu.Lock()
	slept := now.Sub(t.awake)
	t.awake = now
	t.mu.Unlock()
	return t.stalled(slept - t.o.Heartbeat)
}

// stalled notes a stall that has just ended, and reports whether it is long enough to matter.
func (t *timeouts) stalled(length time.Duration) bool {
	if length < t.o.patience()/4 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stalls = append(t.stalls, stall{t.o.Clock.Now(), length})
	return true
}

// deposed notes that this node has lost a term against its will. It returns the longest stall that may have caused
// that; 0: there was none.
func (t *timeouts) deposed() (longest time.Duration) {
	now := t.o.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.deposals = append(t.deposals, now)
	longest = now.Sub(t.awake) - t.o.Heartbeat // the guard may not have woken yet
	for _, s := range t.stalls {
		if now.Sub(s.end).Abs() < maxStretch*t.o.patience() {
			longest = max(longest, s.length)
		}
	}
	if longest < t.o.patience()/2 {
		return 0
	}
	return longest
}

// heard notes the advice that came with a message.
func (t *timeouts) heard(from NodeID, a advice) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if delete(t.peers, from); a != 0 {
		t.peers[from] = peerAdvice{a, t.o.Clock.Now()}
	}
}

// strain is that of this node under a leader, which may be this node or none, and the advice for the others.
func (t *timeouts) strain(leader NodeID) (s Strain, own advice) {
	now, usual := t.o.Clock.Now(), t.o.patience()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stalls = slices.DeleteFunc(t.stalls, func(s stall) bool { return now.Sub(s.end).Abs() > stallMemory })
	t.deposals = slices.DeleteFunc(t.deposals, func(at time.Time) bool { return now.Sub(at).Abs() > deposalMemory })
	s.stretch, s.Deposals = 1, len(t.deposals)
	if n := len(t.stalls); n >= stallsToAdapt {
		byLength := slices.SortedFunc(slices.Values(t.stalls), func(a, b stall) int { return cmp.Compare(a.length, b.length) })
		s.Stall = byLength[n-stallsToAdapt].length
		s.stretch, s.Starved = int(min((stallHeadroom*s.Stall+usual-1)/usual, maxStretch)), s.Stall >= usual
	}
	needed, hearsay := s.stretch, 0
	for id, p := range t.peers {
		if now.Sub(p.at).Abs() > stallMemory {
			delete(t.peers, id)
			continue
		}
		s.Deposals, hearsay = s.Deposals+p.deposals(), max(hearsay, p.allDeposals())
		if leader == t.o.ID || leader == id { // a slow follower must not delay the failover of the others
			s.stretch = max(s.stretch, p.stretch())
		}
	}
	own = newAdvice(len(t.deposals), s.Deposals, needed)
	s.Deposals = max(s.Deposals, hearsay)
	doublings := max(s.Deposals-deposalsAsUsual, 0)
	if s.stretch > 1 { // the stalls have been underrated
		doublings = s.Deposals
	}
	if s.stretch = min(s.stretch<<min(doublings, maxDoublings), maxStretch); s.stretch > 1 {
		s.Timeout = s.Stretch(usual)
	}
	return s, own
}
