package raft

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/kvtest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wires connect the nodes of a group directly: nothing is lost, and nothing takes time.
type wires struct {
	cut   atomic.Uint64 // a node that hears nothing and is not heard; 0: none
	mu    sync.Mutex
	nodes map[NodeID]*Node // guarded by mu
}

// wire is what one node has of them.
type wire struct {
	w    *wires
	from NodeID
}

func (w *wires) node(id NodeID) *Node {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.nodes[id]
}

// only is Receive's sender where a connection belongs to one node.
func only(id NodeID) func(NodeID) bool { return func(from NodeID) bool { return from == id } }

// Send implements Transport.
func (w wire) Send(m Message) {
	cut := NodeID(w.w.cut.Load())
	if n := w.w.node(m.To); n != nil && cut != m.To && cut != w.from {
		_ = n.Receive(only(w.from), m.Data)
	}
}

// Fetch implements Transport.
func (w wire) Fetch(_ context.Context, from NodeID, f CheckpointFile, offset int64) (io.ReadCloser, error) {
	if n := w.w.node(from); n != nil {
		return n.ReadFile(f, offset)
	}
	return nil, fsapi.Errorf(fsapi.IO, "node %d does not answer", from)
}

// site is a group whose nodes keep their disks while they are closed. It is a
// kvtest.Place, whose engine is that of the leader.
type site struct {
	size   int
	disks  map[NodeID]osfs.FS
	fs     func(id NodeID) osfs.FS
	change func(o *Options)
	store  string // that node 1 has already; "": none
	wires  *wires
}

func newSite(size int) *site {
	return &site{
		size: size, disks: map[NodeID]osfs.FS{}, change: func(*Options) {},
		fs: func(NodeID) osfs.FS { return osfstest.NewMem(osfstest.MemOptions{}) },
	}
}

// newSteadySite is newSite for tests in real time. Node 1 always leads, as no stall reaches the election timeout.
func newSteadySite(size int) *site {
	s := newSite(size)
	s.change = func(o *Options) {
		o.ElectionTicks = int(harness.Timeout / o.Heartbeat)
		o.Transport = noHandoverWire{o.Transport}
	}
	return s
}

// noHandoverWire drops leadership transfers. A successor that is elected while the group closes would have a later term
// than node 1, whose campaign at the next start would then fail.
type noHandoverWire struct{ Transport }

// Send implements Transport.
func (w noHandoverWire) Send(m Message) {
	if !m.Bulk {
		if d, err := decodeMessage(m.Data, only(1), m.To); err == nil && d.GetType() == pb.MsgTimeoutNow {
			return
		}
	}
	w.Transport.Send(m)
}

func (p *site) options(id NodeID, w *wires) Options {
	o := Options{
		ID: id, FS: p.disks[id], Dir: "/raft", Transport: wire{w, id}, Heartbeat: 5 * time.Millisecond,
		ElectionTicks: 400, // two seconds, for simulated time: see newSteadySite
		MemTableBytes: 256 << 10, CacheBytes: 1 << 20, LogBytes: 1 << 20, Log: slog.New(slog.DiscardHandler),
	}
	p.change(&o)
	return o
}

// group is the open nodes of a site, with the engine of the leader.
type group struct {
	kv.Engine
	nodes map[NodeID]*Node
	once  sync.Once
	err   error
}

// Close implements kv.Engine.
func (g *group) Close() error {
	g.once.Do(func() {
		g.err = g.Engine.Close()
		for _, n := range g.nodes {
			if err := n.Close(); err != nil {
				g.err = err
			}
		}
	})
	return g.err
}

func (p *site) start(t testing.TB) *group {
	t.Helper()
	fresh := p.wires == nil
	w := &wires{nodes: map[NodeID]*Node{}}
	p.wires = w
	want := Members{}
	for id := NodeID(1); id <= NodeID(p.size); id++ {
		if fresh && p.disks[id] == nil {
			p.disks[id] = p.fs(id)
		}
		want.Voters = append(want.Voters, id)
	}
	if fresh && p.store == "" {
		must(t, Bootstrap(p.options(1, w), ""))
	}
	for _, id := range want.Voters {
		n, err := Open(p.options(id, w))
		must(t, err)
		w.mu.Lock()
		w.nodes[id] = n
		w.mu.Unlock()
	}
	g := &group{nodes: maps.Clone(w.nodes)}
	if fresh && p.size > 1 {
		_, err := w.nodes[1].AwaitLeadership(t.Context())
		must(t, err)
		must(t, w.nodes[1].Reconfigure(t.Context(), Members{Voters: want.Voters[:1], Learners: want.Voters[1:]}))
		must(t, w.nodes[1].Reconfigure(t.Context(), want))
	}
	if !fresh { // not to wait until one finds out that there is no leader
		n := w.nodes[1]
		must(t, n.runOnLoop(t.Context(), func() error { return n.loop.raw.Campaign() }))
	}
	g.Engine = g.lead(t)
	return g
}

// lead is the home, whichever node that is.
func (g *group) lead(t testing.TB) *Leader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	homes := make(chan *Leader, len(g.nodes))
	for _, n := range g.nodes {
		go func() {
			h, err := n.AwaitLeadership(ctx)
			if err != nil { // it returns the leader of an ended term with that
				h = nil
			}
			homes <- h
		}()
	}
	h := <-homes
	if h == nil {
		t.Fatal("no node leads")
	}
	return h
}

// Open implements kvtest.Place.
func (p *site) Open(t *testing.T) kv.Engine { return p.start(t) }

func TestConformanceOfOne(t *testing.T) {
	harness.Slow(t)
	conformance(t, 1)
}

func TestConformanceOfThree(t *testing.T) { conformance(t, 3) }

func conformance(t *testing.T, size int) {
	kvtest.Run(t, kvtest.Subject{
		Open:    func(t *testing.T) kv.Engine { return newSteadySite(size).start(t) },
		Durable: func(*testing.T) kvtest.Place { return newSteadySite(size) },
	})
}

func BenchmarkRaft(b *testing.B) {
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			kvtest.Bench(b, func(b *testing.B) kv.Engine {
				dir := b.TempDir()
				s := newSite(size)
				s.fs = func(id NodeID) osfs.FS { return osfs.OS{} }
				s.change = func(o *Options) {
					o.Dir = fmt.Sprintf("%s/%d", dir, o.ID)
					o.MemTableBytes, o.CacheBytes, o.LogBytes, o.Heartbeat = 0, 0, 0, 0
				}
				return s.start(b)
			})
		})
	}
}
