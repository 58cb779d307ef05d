package leader

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Every heartbeat reads a node's clock (peer.NodeStatus.Now), and sends it the median of the voters' clocks. With
// an even number of voters, any time between the middle two counts as correct, since either could be the wrong
// one.

const (
	// MaxClockSkew is how far a node's clock may be off for it to stand in an election. Two successive leaders
	// differ by at most twice that.
	MaxClockSkew = 30 * time.Second
	// skewMemory is how long a node stays out of elections after its clock was found skewed. It must expire: if
	// all eligible voters are skewed, the store is unavailable until one of them leads anyway.
	skewMemory = 10 * time.Second
	// MaxClockRegress bounds how long file times stand still after a failover. If the previous leader's newest
	// change is ahead of the new leader's clock, file times wait for that clock to catch up, because programs
	// such as make(1) compare them. Only a leader that had no other clock to compare with can be ahead by more
	// than this. File times then go back once, rather than stand still for days.
	MaxClockRegress = time.Hour
)

// Span is the range of times that count as right. The zero Span means that nothing is known.
type Span struct{ From, To time.Time }

// medianSpan returns the median of clocks; zero if there are none.
func medianSpan(clocks []time.Time) Span {
	n := len(clocks)
	if n == 0 {
		return Span{}
	}
	sorted := slices.SortedFunc(slices.Values(clocks), time.Time.Compare)
	return Span{sorted[(n-1)/2], sorted[n/2]}
}

// agreedTime returns the median of all clocks, provided that a node that is able to lead agrees with it.
// Otherwise it returns the median of the able nodes, which would else all defer to a node that cannot take over.
func agreedTime(all, able []time.Time) Span {
	is := medianSpan(all)
	if len(able) == 0 || slices.ContainsFunc(able, func(at time.Time) bool { return is.skew(at).Abs() <= MaxClockSkew }) {
		return is
	}
	return medianSpan(able)
}

// skew returns how far a clock that reads at is ahead; negative: behind.
func (s Span) skew(at time.Time) time.Duration {
	switch {
	case s.From.IsZero():
		return 0
	case at.Before(s.From):
		return at.Sub(s.From)
	case at.After(s.To):
		return at.Sub(s.To)
	}
	return 0
}

// ClockProblem is the message for a clock that is off by off.
func ClockProblem(off time.Duration) string {
	word := "ahead of"
	if off < 0 {
		word = "behind"
	}
	return fmt.Sprintf("the clock of this machine is %v %s those of most nodes, so it cannot be the leader: "+
		"set it, as with 'timedatectl set-ntp true'", off.Abs().Round(time.Second), word)
}

// Clock is a voter's clock. It ignores a jump of the machine's clock until a comparison with the other voters
// confirms it, so that no file gets a wrong time. Safe for concurrent use.
type Clock struct {
	clock.Clock
	elapsed func() time.Duration // monotonic time since an arbitrary moment

	mu         sync.Mutex
	good       time.Time     // the reading at the last comparison that it passed; guarded by mu
	goodAt     time.Duration // elapsed at that moment; guarded by mu
	skew       time.Duration // at the last comparison; guarded by mu
	comparedAt time.Duration // elapsed at that moment; guarded by mu
}

var _ clock.Clock = (*Clock)(nil)

// NewClock guards the machine's clock c.
func NewClock(c clock.Clock) *Clock {
	start := time.Now() // its monotonic reading
	return &Clock{Clock: c, elapsed: func() time.Duration { return time.Since(start) }, good: c.Now()}
}

// Now implements clock.Clock.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.Clock.Now()
	want := c.good.Round(0).Add(c.elapsed() - c.goodAt)
	if now.Round(0).Sub(want).Abs() > MaxClockSkew {
		return want
	}
	return now
}

// Compare records the cluster's time, as a heartbeat reports it.
func (c *Clock) Compare(is Span) {
	if is.From.IsZero() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.Clock.Now()
	if c.skew, c.comparedAt = is.skew(now.Round(0)), c.elapsed(); c.skew.Abs() <= MaxClockSkew {
		c.good, c.goodAt = now, c.comparedAt
	}
}

// Skew returns how far the clock is off, if that is too much for a leader; otherwise 0.
func (c *Clock) Skew() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.skew.Abs() <= MaxClockSkew || c.elapsed()-c.comparedAt > skewMemory {
		return 0
	}
	return c.skew
}

// nodeClocks reads and compares the clocks of the nodes.
type nodeClocks struct{ ns *Nodes }

func (ns *Nodes) clocks() nodeClocks { return nodeClocks{ns} }

// cluster returns the time that the voters agree on at the local time at.
func (c nodeClocks) cluster(at time.Time) Span {
	var all, able []time.Time
	for _, p := range c.ns.Peers() {
		if _, status, _, err := p.Status(); err == nil && inRaft(c.ns.o.Term, p.Number) {
			all = append(all, status.Clock(at))
			if status.Trouble == "" && !status.Full && !status.Witness {
				able = append(able, status.Clock(at))
			}
		}
	}
	return agreedTime(all, able)
}

// machine reads this machine's clock, unguarded.
func (c nodeClocks) machine() time.Time {
	if c.ns.o.Term == nil {
		return c.ns.n.Clock.Now()
	}
	return c.ns.o.Term.NodeClock().Clock.Now()
}

// compare fails if this node's clock is too skewed for a leader.
func (c nodeClocks) compare() error {
	own := c.ns.o.Term.NodeClock()
	own.Compare(c.cluster(time.Now()))
	if off := own.Skew(); off != 0 {
		return fsapi.Errorf(fsapi.Invalid, "%s", ClockProblem(off))
	}
	return nil
}
