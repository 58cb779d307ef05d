package raft

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
)

func wantKind(t testing.TB, err error, kind fsapi.Kind) {
	t.Helper()
	if fsapi.KindOf(err) != kind || err == nil {
		t.Errorf("got %v, want an error of kind %q", err, kind)
	}
}

func put(t testing.TB, e kv.Engine, key, value string) kv.Seq {
	t.Helper()
	seq, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error { tx.Put([]byte(key), []byte(value)); return nil })
	must(t, err)
	return seq
}

func get(t testing.TB, e kv.Engine, key string) (value string) {
	t.Helper()
	must(t, e.View(t.Context(), func(r kv.Reader) error {
		v, _, err := r.Get([]byte(key))
		value = string(v)
		return err
	}))
	return value
}

// hasty nodes soon look for another leader, for tests in which there must be one. Use it only in simulated time.
func hasty(o *Options) { o.ElectionTicks = 10 }

// TestBootstrapTakesOver: the store of a single machine becomes the first member, with
// what only its log has, and the others copy it.
func TestBootstrapTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		disk := osfstest.NewMem(osfstest.MemOptions{})
		s.fs = func(id NodeID) osfs.FS {
			if id == 1 {
				return disk
			}
			return osfstest.NewMem(osfstest.MemOptions{})
		}
		must(t, disk.MkdirAll("/data", 0o700))
		old, err := pebble.Open(pebble.Options{FS: disk, Dir: "/data/kv"})
		must(t, err)
		for i := range 100 {
			put(t, old, fmt.Sprint(i), strings.Repeat("v", 1000))
		}
		s.disks[1] = disk
		o := s.options(1, nil)
		wantKind(t, Bootstrap(o, "/data/kv"), fsapi.Busy)
		must(t, old.Close())
		wantKind(t, Bootstrap(o, "/data/other"), fsapi.IO)
		must(t, Bootstrap(o, "/data/kv"))
		wantKind(t, Bootstrap(o, ""), fsapi.Exist)

		s.store = "-" // it is there
		g := s.start(t)
		defer g.Close()
		if seq := put(t, g, "new", "v"); seq != 101 {
			t.Errorf("the first batch of the group is %d, want 101", seq)
		}
		must(t, g.Sync(t.Context()))
		for id, n := range g.nodes {
			if n == g.Engine.(*Leader).node {
				continue
			}
			harness.Until(t, "a follower has everything", func() bool { return n.Follower().LastSeq() == 101 })
			if get(t, n.Follower(), "7") == "" || get(t, n.Follower(), "new") != "v" {
				t.Errorf("node %d lacks data", id)
			}
		}
	})
}

// TestTransfer: the lead moves on request, the old home is fenced, and both sides show
// what they should.
func TestTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newSite(3).start(t)
		old := g.Engine.(*Leader)
		defer func() { g.Close() }()
		put(t, old, "k", "one")
		must(t, old.Confirm(t.Context()))
		err := old.node.Follower().View(t.Context(), func(r kv.Reader) error { _, _, err := r.Get([]byte("k")); return err })
		wantKind(t, err, fsapi.Busy)
		to := old.node.opts.ID%3 + 1
		must(t, old.node.TransferLeadership(t.Context(), to))
		<-old.Done()
		_, err = old.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error { tx.Put([]byte("k"), nil); return nil })
		wantKind(t, err, fsapi.Fenced)
		wantKind(t, old.Confirm(t.Context()), fsapi.Fenced)
		wantKind(t, old.View(t.Context(), func(r kv.Reader) error { _, _, err := r.Get([]byte("k")); return err }), fsapi.Fenced)
		_ = old.Close()
		h, err := g.nodes[to].AwaitLeadership(t.Context())
		must(t, err)
		g.Engine = h
		if h.Term() <= old.Term() || get(t, h, "k") != "one" {
			t.Errorf("term %d after %d, k is %q", h.Term(), old.Term(), get(t, h, "k"))
		}
		put(t, h, "k", "two")
		must(t, h.Sync(t.Context()))
		harness.Until(t, "the old leader follows", func() bool { return old.node.Follower().LastSeq() == h.LastSeq() })
		if got := get(t, old.node.Follower(), "k"); got != "two" {
			t.Errorf("the old leader shows %q", got)
		}
		wantKind(t, old.node.TransferLeadership(t.Context(), to%3+1), fsapi.ReadOnly)
		wantKind(t, h.node.TransferLeadership(t.Context(), 99), fsapi.Invalid)
		must(t, h.node.TransferLeadership(t.Context(), 0))
		<-h.Done()
		_ = h.Close()
		g.Engine = g.lead(t)
	})
}

// TestLostBatches: what a home showed while no majority heard of it is taken back.
func TestLostBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		s.change = hasty
		g := s.start(t)
		defer func() { g.Close() }()
		old := g.Engine.(*Leader)
		put(t, old, "k", "kept")
		must(t, old.Sync(t.Context()))
		s.wires.cut.Store(uint64(old.node.opts.ID))
		for i := range 100 {
			put(t, old, "k", fmt.Sprint("lost ", i))
		}
		wantKind(t, old.Sync(t.Context()), fsapi.Fenced)
		f := old.node.Follower()
		harness.Until(t, "the old home shows what is committed, though it hears of nobody", func() bool {
			return f.View(t.Context(), func(r kv.Reader) error { _, _, err := r.Get([]byte("k")); return err }) == nil
		})
		if got := get(t, f, "k"); got != "kept" {
			t.Errorf("the old home shows %q", got)
		}
		delete(g.nodes, old.node.opts.ID)
		h := g.lead(t)
		if got := get(t, h, "k"); got != "kept" {
			t.Errorf("the next home shows %q", got)
		}
		put(t, h, "k", "new")
		s.wires.cut.Store(0)
		must(t, h.Confirm(t.Context()))
		harness.Until(t, "the old home follows", func() bool { return f.LastSeq() == h.LastSeq() })
		if got := get(t, f, "k"); got != "new" {
			t.Errorf("the old home shows %q", got)
		}
		g.nodes[old.node.opts.ID], g.Engine = old.node, h
	})
}

// TestFullMemory: an Update that waits for memory, which batches without a majority take,
// ends with the term at the latest.
func TestFullMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		s.change = hasty
		g := s.start(t)
		defer func() { g.Close() }()
		old := g.Engine.(*Leader)
		s.wires.cut.Store(uint64(old.node.opts.ID))
		var err error
		for n := 0; err == nil && n < 1000; n++ {
			_, err = old.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
				tx.Put([]byte("k"), make([]byte, 100<<10))
				return nil
			})
		}
		wantKind(t, err, fsapi.Fenced)
		s.wires.cut.Store(0)
		_ = old.Close()
		g.Engine = g.lead(t)
		if got := get(t, g, "k"); got != "" {
			t.Errorf("a value of %d bytes that no majority had", len(got))
		}
	})
}

// TestMayLead: a node that must not lead gives the lead away and does not get it.
func TestMayLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		var barred atomic.Uint64
		s.change = func(o *Options) {
			id := uint64(o.ID)
			o.MayLead = func() bool { return barred.Load() != id }
		}
		g := s.start(t)
		defer g.Close()
		for range 3 {
			old := g.Engine.(*Leader)
			barred.Store(uint64(old.node.opts.ID))
			<-old.Done()
			_ = old.Close()
			h := g.lead(t)
			if h.node == old.node {
				t.Fatalf("node %d leads again", h.node.opts.ID)
			}
			g.Engine = h
			put(t, h, "k", "v")
			must(t, h.Sync(t.Context()))
		}
	})
}

// TestIneligibleVotersPassOnTheirLog: the only voter that may lead lags, and there is no leader to bring it up to date.
// The others have nothing to do until it asks for their votes, and must never serve.
func TestIneligibleVotersPassOnTheirLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		var sole atomic.Uint64 // the node that may lead; 0: all
		s.change = func(o *Options) {
			id := uint64(o.ID)
			o.MayLead = func() bool { return sole.Load() == 0 || sole.Load() == id }
		}
		g := s.start(t)
		defer g.Close()
		old := g.Engine.(*Leader)
		const next = 3
		s.wires.cut.Store(next)
		put(t, old, "k", "v")
		must(t, old.Sync(t.Context()))
		sole.Store(next)
		<-old.Done()
		_ = old.Close()
		time.Sleep(20 * time.Second)
		term := old.node.Status().Term
		if time.Sleep(20 * time.Second); old.node.Status().Term != term || old.node.Status().Leader != 0 {
			t.Errorf("voters that may not lead hold elections: term %d, then %+v", term, old.node.Status())
		}
		s.wires.cut.Store(0)
		g.Engine = g.lead(t)
		if id := g.Engine.(*Leader).node.opts.ID; id != next || get(t, g, "k") != "v" {
			t.Errorf("node %d leads, and has %q", id, get(t, g, "k"))
		}
	})
}

// TestPreferredSuccessor: the only voter that may lead has just come back, and lags. The leader must hand over to it:
// by way of the other one, it would take further elections.
func TestPreferredSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		var sole atomic.Uint64 // the node that may lead; 0: all
		s.change = func(o *Options) {
			id := uint64(o.ID)
			o.MayLead = func() bool { return sole.Load() == 0 || sole.Load() == id }
		}
		g := s.start(t)
		defer g.Close()
		old := g.Engine.(*Leader)
		const next = 3
		s.wires.cut.Store(next)
		put(t, old, "k", "v")
		must(t, old.Sync(t.Context()))
		old.node.PreferSuccessors([]NodeID{next})
		sole.Store(next)
		<-old.Done()
		s.wires.cut.Store(0)
		_ = old.Close()
		h := g.lead(t)
		if g.Engine = h; h.node.opts.ID != next || h.Term() != old.Term()+1 || get(t, g, "k") != "v" {
			t.Errorf("node %d leads %d terms later, and has %q", h.node.opts.ID, h.Term()-old.Term(), get(t, g, "k"))
		}
	})
}

// TestReconfigureRefuses what would end a group.
func TestReconfigureRefuses(t *testing.T) {
	g := newSteadySite(1).start(t)
	defer g.Close()
	n := g.nodes[1]
	for _, m := range []Members{{}, {Voters: []NodeID{1, 1}}, {Voters: []NodeID{1}, Learners: []NodeID{1}}, {Voters: []NodeID{0, 1}}, {Voters: []NodeID{1, 2}}} {
		wantKind(t, n.Reconfigure(t.Context(), m), fsapi.Invalid)
	}
	_, err := n.ReadFile(CheckpointFile{Checkpoint: 1, Name: "x"}, 0)
	wantKind(t, err, fsapi.NotExist)
	wantKind(t, n.Receive(only(2), []byte("x")), fsapi.Corrupt)
}

// copies counts what a node fetches, and fails when it should.
type copies struct {
	Transport
	mu    sync.Mutex
	files map[string]int // bytes that were read from the beginning; guarded by mu
	left  int            // fetches that work; guarded by mu
}

func (c *copies) Fetch(ctx context.Context, from NodeID, f CheckpointFile, offset int64) (io.ReadCloser, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left == 0 {
		return nil, fsapi.Errorf(fsapi.IO, "the cable is out")
	}
	c.left--
	if offset == 0 {
		c.files[f.Name]++
	}
	r, err := c.Transport.Fetch(ctx, from, f, offset)
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(r, 3000), r}, nil
}

// TestCopyGoesOn: a checkpoint whose copy breaks off again and again, also because the
// process ends, is copied with each file begun once.
func TestCopyGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(1)
		s.change = hasty
		g := s.start(t)
		defer func() { g.Close() }()
		for i := range 60 {
			put(t, g, fmt.Sprint(i), strings.Repeat("v", 1000*(i%7)))
			if i%20 == 0 {
				must(t, g.nodes[1].replica.currentTables().Flush(t.Context()))
			}
		}
		s.disks[2] = osfstest.NewMem(osfstest.MemOptions{})
		c := &copies{Transport: wire{s.wires, 2}, files: map[string]int{}}
		open := func() *Node {
			o := s.options(2, s.wires)
			o.Transport = c
			n, err := Open(o)
			must(t, err)
			s.wires.mu.Lock()
			s.wires.nodes[2] = n
			s.wires.mu.Unlock()
			return n
		}
		n := open()
		defer func() { must(t, n.Close()) }()
		must(t, g.nodes[1].Reconfigure(t.Context(), Members{Voters: []NodeID{1}, Learners: []NodeID{2}}))
		for n.Follower().LastSeq() < 60 {
			c.mu.Lock()
			c.left = 4
			c.mu.Unlock()
			harness.Until(t, "it has used what it got", func() bool {
				c.mu.Lock()
				defer c.mu.Unlock()
				return c.left == 0 || n.Follower().LastSeq() >= 60
			})
			must(t, n.Close())
			n = open()
		}
		begun, files := 0, len(c.files)
		for _, n := range c.files {
			begun += n
		}
		// The file that a process was in the middle of is begun again.
		if files < 3 || begun > 2*files {
			t.Errorf("%d files were begun %d times", files, begun)
		}
		if got := get(t, n.Follower(), "6"); len(got) != 6000 {
			t.Errorf("a value of %d bytes", len(got))
		}
	})
}

// TestHomeWaits (R1): a home begins only when the first entry of its term is applied, and
// with it all before it, in whatever order the loop says so.
func TestHomeWaits(t *testing.T) {
	disk := osfstest.NewMem(osfstest.MemOptions{})
	s := newSite(1)
	s.disks[1] = disk
	o := s.options(1, nil)
	must(t, o.setDefaults())
	must(t, Bootstrap(o, ""))
	l, err := openLog(disk, logDir(o.Dir))
	must(t, err)
	defer l.close()
	state := l.durableState()
	var entries []*pb.Entry
	for seq := range uint64(3) {
		c, _, err := kv.DecodeCommit(kv.AppendBatch(nil, kv.Batch{Seq: kv.Seq(seq + 1), Ops: []kv.Op{{Kind: kv.OpPut, Key: []byte("k")}}}))
		must(t, err)
		entries = append(entries, &pb.Entry{Index: new(seq + 2), Term: new(uint64(firstTerm)), Data: encodeEntry(firstTerm, c)})
	}
	must(t, l.save(state, entries))
	n := &Node{opts: o, log: l, inbox: inbox{wake: make(chan struct{}, 1)}}
	n.replica, err = openReplica(n, state)
	must(t, err)
	defer n.replica.follower.Close()
	step := func() (idle bool) {
		t.Helper()
		idle, err := n.replica.step(t.Context())
		must(t, err)
		return idle
	}
	n.replica.updateAndWake(func(r *replica) { r.term = newTerm(2, 4) })
	if idle := step(); !idle || n.leader.Load() != nil {
		t.Fatal("a home begins before the log is applied")
	}
	n.replica.updateAndWake(func(r *replica) { r.commit = 4 })
	for !step() {
	}
	if h := n.leader.Load(); h == nil || h.LastSeq() != 3 {
		t.Fatalf("the home is %+v", h)
	}
}

// TestRecover: of a group that lost its majority one node goes on, with all that it has,
// and new ones join it.
func TestRecover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		g := s.start(t)
		put(t, g, "k", "old")
		must(t, g.Sync(t.Context()))
		for _, n := range g.nodes {
			harness.Until(t, "all have it", func() bool { return n.log.size() > 0 && n.Status().Commit == g.Engine.(*Leader).node.Status().Commit })
		}
		o := s.options(2, s.wires)
		_, err := SummarizeLog(o)
		wantKind(t, err, fsapi.Busy)
		must(t, g.Close())
		r, err := SummarizeLog(o)
		must(t, err)
		if r.Node != 2 || r.Last.Seq != 1 || len(r.Members.Voters) != 3 || r.Term < 2 {
			t.Errorf("what remains: %+v", r)
		}
		must(t, Recover(o))
		s.wires = &wires{nodes: map[NodeID]*Node{}}
		n, err := Open(s.options(2, s.wires))
		must(t, err)
		defer func() { must(t, n.Close()) }()
		h, err := n.AwaitLeadership(t.Context())
		must(t, err)
		if got := get(t, h, "k"); got != "old" {
			t.Errorf("k is %q", got)
		}
		put(t, h, "k", "new")
		must(t, h.Confirm(t.Context()))
		s.disks[4] = osfstest.NewMem(osfstest.MemOptions{})
		o = s.options(4, s.wires)
		wantKind(t, Recover(o), fsapi.NotExist)
		other, err := Open(o)
		must(t, err)
		defer func() { must(t, other.Close()) }()
		s.wires.mu.Lock()
		s.wires.nodes[2], s.wires.nodes[4] = n, other
		s.wires.mu.Unlock()
		must(t, n.Reconfigure(t.Context(), Members{Voters: []NodeID{2}, Learners: []NodeID{4}}))
		harness.Until(t, "a new node has everything", func() bool { return other.Follower().LastSeq() == 2 })
		must(t, h.Close())
	})
}

// TestBootstrapInterrupted: wherever the power fails while a node takes a store over, the
// next attempt does it, with all data.
func TestBootstrapInterrupted(t *testing.T) {
	full := osfstest.NewMem(osfstest.MemOptions{})
	must(t, full.MkdirAll("/data", 0o700))
	must(t, full.SyncDir("/"))
	old, err := pebble.Open(pebble.Options{FS: full, Dir: "/data/kv"})
	must(t, err)
	put(t, old, "k", "v")
	must(t, old.Close())
	done := false
	for after := int64(0); !done; after += 1 + after/20 {
		r := rand.New(rand.NewPCG(uint64(after), 1))
		disk := newSimDisk(full.CrashClone(r, osfstest.CrashKeep))
		s := newSteadySite(1)
		o := s.options(1, nil)
		var calls atomic.Int64
		fault := osfstest.NewFault(disk.Mem, func(osfstest.Call) osfstest.Outcome {
			if calls.Add(1) > after {
				return osfstest.Outcome{Err: syscall.EIO}
			}
			return osfstest.Outcome{}
		})
		o.FS = fault
		done = Bootstrap(o, "/data/kv") == nil
		s.disks[1] = disk.CrashClone(r, osfstest.AnyCrash(r))
		o.FS = s.disks[1]
		if err := Bootstrap(o, "/data/kv"); err != nil && fsapi.KindOf(err) != fsapi.Exist {
			t.Fatalf("after %d calls it cannot be repeated: %v", after, err)
		}
		s.store = "-"
		g := s.start(t)
		if got := get(t, g, "k"); got != "v" {
			t.Errorf("after %d calls k is %q", after, got)
		}
		must(t, g.Close())
	}
}

// TestConcurrentConfirms: requests that wait for a later ReadIndex round get it without waiting for a heartbeat.
func TestConcurrentConfirms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newSite(3).start(t)
		defer func() { g.Close() }()
		l, errs := g.Engine.(*Leader), make(chan error)
		const clients, each = 32, 50
		began := time.Now()
		for range clients {
			go func() {
				var err error
				for n := 0; n < each && err == nil; n++ {
					err = l.Confirm(t.Context())
				}
				errs <- err
			}()
		}
		for range clients {
			must(t, <-errs)
		}
		if took := time.Since(began); took > each*l.node.opts.Heartbeat/2 { // of the bubble's clock
			t.Errorf("%d confirmations in a row took %v", each, took)
		}
	})
}
