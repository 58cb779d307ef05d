package raft

import (
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
)

// processor runs the timers of a node and takes its messages, but not while it is busy with something else.
type processor struct {
	free atomic.Int64 // Unix nanoseconds from which it runs again
}

func (p *processor) stall(d time.Duration) { p.free.Store(time.Now().Add(d).UnixNano()) }

func (p *processor) when(d time.Duration, f func()) {
	time.AfterFunc(d, func() {
		if wait := time.Until(time.Unix(0, p.free.Load())); wait > 0 {
			p.when(wait, f)
			return
		}
		f()
	})
}

func (p *processor) Now() time.Time { return time.Now() }

func (p *processor) After(d time.Duration) <-chan time.Time {
	c := make(chan time.Time, 1)
	p.when(d, func() { c <- time.Now() })
	return c
}

// stallingWire delivers a message when its receiver runs.
type stallingWire struct {
	Transport
	cpus *[4]processor
}

func (w stallingWire) Send(m Message) {
	w.cpus[m.To].when(time.Millisecond, func() { w.Transport.Send(m) })
}

// stalling is three voters with the default timeouts, in simulated time.
type stalling struct {
	*group
	t    *testing.T
	site *site
	cpus [4]processor // by node
}

func simulateStalls(t *testing.T, fn func(g *stalling)) {
	synctest.Test(t, func(t *testing.T) {
		g := &stalling{t: t, site: newSite(3)}
		g.site.fs = func(NodeID) osfs.FS { return newHanging() }
		g.site.change = func(o *Options) {
			o.Heartbeat, o.ElectionTicks, o.Clock, o.Transport = 0, 0, &g.cpus[o.ID], stallingWire{o.Transport, &g.cpus}
		}
		g.group = g.site.start(t)
		defer func() { _ = g.Close() }() // the first leader's term may be over
		fn(g)
	})
}

// leader waits for a node that leads, other than not.
func (g *stalling) leader(not NodeID) *Leader {
	for range 600 {
		for id, n := range g.nodes {
			if l := n.leader.Load(); id != not && l != nil && l.term.failure() == nil {
				return l
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	g.t.Fatal("no leader within a minute")
	return nil
}

// failover cuts the leader off until another leads, and returns how long that took.
func (g *stalling) failover() time.Duration {
	old, begun := g.leader(0), time.Now()
	g.site.wires.cut.Store(uint64(old.node.opts.ID))
	g.leader(old.node.opts.ID)
	took := time.Since(begun)
	<-old.Done()
	g.site.wires.cut.Store(0)
	time.Sleep(time.Second)
	return took
}

// starve lets every node run for a moment between stalls of up to 3 s.
func (g *stalling) starve(length time.Duration) {
	var all sync.WaitGroup
	for id := range g.nodes {
		all.Go(func() {
			r := rand.New(rand.NewPCG(1, uint64(id)))
			for end := time.Now().Add(length); time.Now().Before(end); {
				d := time.Duration(500+r.IntN(2500)) * time.Millisecond
				g.cpus[id].stall(d)
				time.Sleep(d + time.Duration(200+r.IntN(2500))*time.Millisecond)
			}
		})
	}
	all.Wait()
}

// An ordinary failover takes one or two seconds, and a few more after split votes.
const ordinaryFailover = 8 * time.Second

func TestStarvedVotersKeepTheirLeader(t *testing.T) {
	simulateStalls(t, func(g *stalling) {
		g.starve(30 * time.Second) // to adapt
		leader := g.leader(0)
		g.starve(3 * time.Minute)
		if err := leader.term.failure(); err != nil {
			g.t.Errorf("another election: %v", err)
		}
		for id, n := range g.nodes {
			if s := n.Status(); s.Failure != nil || !s.Strain.Starved || !strings.Contains(s.Strain.String(), "processor is overloaded") {
				g.t.Errorf("node %d: failure %v, strain %q", id, s.Failure, s.Strain)
			}
		}
		time.Sleep(deposalWindow)
		for id, n := range g.nodes {
			if s := n.Status().Strain; s.Timeout != 0 {
				g.t.Errorf("node %d is strained for good: %v", id, s)
			}
		}
		if took := g.failover(); took > ordinaryFailover {
			g.t.Errorf("a failover takes %v afterwards", took)
		}
	})
}

func TestOnlyRepeatedDeposalsRaiseTheTimeout(t *testing.T) {
	simulateStalls(t, func(g *stalling) {
		for range 5 {
			l := g.leader(0)
			must(g.t, l.node.TransferLeadership(g.t.Context(), l.node.opts.ID%3+1))
		}
		for _, want := range []time.Duration{0, 0, 2 * time.Second, 4 * time.Second, 4 * time.Second} {
			g.failover()
			for id, n := range g.nodes {
				if s := n.Status().Strain; s.Timeout != want {
					g.t.Fatalf("node %d: %+v, want a timeout of %v", id, s, want)
				}
			}
		}
		// The leader's heartbeats keep their rate, for followers that do not stretch.
		var beats atomic.Int64
		l := g.leader(0)
		must(g.t, l.node.runOnLoop(g.t.Context(), func() error { l.node.opts.Transport = countingWire{l.node.opts.Transport, &beats}; return nil }))
		time.Sleep(time.Second)
		if n := beats.Load(); n < 2*9 {
			g.t.Errorf("%d heartbeats to two followers in a second", n)
		}
	})
}

type countingWire struct {
	Transport
	sent *atomic.Int64
}

func (w countingWire) Send(m Message) {
	w.sent.Add(1)
	w.Transport.Send(m)
}

func TestLostTermNamesItsCause(t *testing.T) {
	for name, c := range map[string]struct {
		harm func(g *stalling, l *Leader)
		want string
	}{
		"frozen":       {func(g *stalling, l *Leader) { g.cpus[l.node.opts.ID].stall(7 * time.Second) }, "processor"},
		"loop starved": {func(_ *stalling, l *Leader) { l.node.inbox.call(func() { time.Sleep(20 * time.Second) }) }, "processor"},
		"cut off":      {func(g *stalling, l *Leader) { g.site.wires.cut.Store(uint64(l.node.opts.ID)) }, "majority"},
		"disk hangs": {func(g *stalling, l *Leader) {
			ends := make(chan struct{})
			time.AfterFunc(10*time.Second, func() { close(ends) })
			g.site.disks[l.node.opts.ID].(*hanging).hang(ends)
			put(g.t, l, "k", "v")
		}, "disk"},
	} {
		t.Run(name, func(t *testing.T) {
			simulateStalls(t, func(g *stalling) {
				l := g.leader(0)
				c.harm(g, l)
				<-l.Done()
				if why := l.term.failure().Error(); !strings.Contains(why, c.want) || c.want != "disk" && strings.Contains(why, "disk") {
					g.t.Errorf("the term ended with %q", why)
				}
				time.Sleep(30 * time.Second)
				if s := l.node.Status().Strain; s.Timeout != 0 {
					g.t.Errorf("one accident has raised the timeout: %v", s)
				}
			})
		})
	}
}
