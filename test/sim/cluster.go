package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/policy"
)

// clusterOptions is what a cluster is like.
type clusterOptions struct {
	seed     uint64
	fleet    fleet // the first nodes of the sites keep the metadata
	hardware hardware
	voters   int
	copies   policy.Copy
	sync     time.Duration // that a disk takes to sync the log
	far      time.Duration // from one site to another, one way
	near     time.Duration // within a site
	clients  int
	think    time.Duration // between the operations of a client, on average
	lasts    time.Duration // each event of a day
	small    bool          // shrink the leader's sizes and intervals, so that all its jobs run within a day
}

// cluster simulates drives, clients, and the machines that keep the metadata and take turns as leader.
type cluster struct {
	o     clusterOptions
	r     *rand.Rand // of the one who breaks things
	disks *disks
	begun time.Time
	lives uint64
	work  sync.WaitGroup

	slow     atomic.Int64 // how much longer the network takes, in nanoseconds
	rounds   atomic.Int64 // syncs of the leader's log
	messages atomic.Int64 // between machines
	bytes    atomic.Int64 // between clients and the leader

	mu       sync.Mutex
	machines []*machine   // by number; guarded by mu
	dark     map[int]bool // sites that others do not hear; guarded by mu
	story    []string     // guarded by mu
}

func newCluster(ctx context.Context, o clusterOptions) (*cluster, error) {
	c := &cluster{
		o: o, r: rand.New(rand.NewPCG(o.seed, 2)), disks: newDisks(o.fleet, o.hardware, 1, 1, 1<<40),
		begun: time.Now(), machines: make([]*machine, o.voters), dark: map[int]bool{},
	}
	var voters []raft.NodeID
	for i := range o.voters {
		id := raft.NodeID(i + 1)
		if _, err := c.start(id, osfstest.NewMem(osfstest.MemOptions{})); err != nil {
			return nil, err
		}
		voters = append(voters, id)
	}
	first := c.at(1).node
	if _, err := first.AwaitLeadership(ctx); err != nil {
		return nil, err
	}
	if err := first.Reconfigure(ctx, raft.Members{Voters: voters[:1], Learners: voters[1:]}); err != nil {
		return nil, err
	}
	return c, first.Reconfigure(ctx, raft.Members{Voters: voters})
}

func (c *cluster) say(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.story = append(c.story, fmt.Sprintf("%9.3fs  ", time.Since(c.begun).Seconds())+fmt.Sprintf(format, args...))
}

// at is the newest life of a machine.
func (c *cluster) at(id raft.NodeID) *machine {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machines[id-1]
}

func (c *cluster) all() []*machine {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]*machine{}, c.machines...)
}

// parted reports whether nothing passes between two sites.
func (c *cluster) parted(a, b int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return a != b && (c.dark[a] || c.dark[b])
}

// part has nothing pass between some sites and others.
func (c *cluster) part(sites map[int]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dark = sites
}

// between is how long n bytes take from one site to another.
func (c *cluster) between(a, b, n int) time.Duration {
	d := c.o.near
	if a != b {
		d = c.o.far + time.Duration(c.slow.Load())
	}
	return d + time.Duration(float64(n)/c.o.hardware.network*float64(time.Second))
}

// leader returns the live machine that leads in the newest term, or nil.
func (c *cluster) leader() *machine {
	var newest *machine
	for _, m := range c.all() {
		if l := m.leader.Load(); l != nil && !m.dead.Load() && (newest == nil || l.engine.Term() > newest.leader.Load().engine.Term()) {
			newest = m
		}
	}
	return newest
}

// way is the route of a client to a machine.
type way struct {
	m    *machine
	from int // the client's site
}

func (w way) takes(n int) time.Duration { return w.m.c.between(w.from, w.m.site, n) }
func (w way) cut() bool                 { return w.m.off.Load() || w.m.c.parted(w.from, w.m.site) }
func (w way) reset() bool               { return w.m.off.Load() && w.m.c.at(w.m.id) != w.m }

// unanswered is how long a client waits for who does not answer.
const unanswered = time.Second

// dial connects a client at a site to the leader.
func (c *cluster) dial(ctx context.Context, from int) (net.Conn, error) {
	m := c.leader()
	wait := unanswered
	if m != nil && !c.parted(from, m.site) {
		wait = 2 * c.between(from, m.site, 0)
	}
	select {
	case <-time.After(wait):
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "find the leader")
	}
	if m == nil || m.dead.Load() || c.parted(from, m.site) {
		return nil, fsapi.Errorf(fsapi.NoDevice, "no machine is the leader")
	}
	l := m.leader.Load()
	if l == nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "machine %d is the leader no more", m.id)
	}
	there, here := lay(way{m, from}, &c.bytes)
	m.mu.Lock()
	if m.leader.Load() != l { // it has hung up
		m.mu.Unlock()
		return nil, fsapi.Errorf(fsapi.NoDevice, "machine %d is the leader no more", m.id)
	}
	m.cables[here] = true
	l.calls.Add(1)
	m.mu.Unlock()
	c.work.Go(func() {
		l.serve(here)
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.cables, here)
	})
	return there, nil
}

// close ends all machines.
func (c *cluster) close() error {
	var errs []error
	for _, m := range c.all() {
		m.stop()
	}
	time.Sleep(time.Minute) // let the leaders shut down
	for _, m := range c.all() {
		errs = append(errs, m.node.Close())
	}
	c.work.Wait()
	return errors.Join(errs...)
}
