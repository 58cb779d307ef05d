package raft

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
)

// hanging is a disk whose syncs may hang.
type hanging struct {
	osfs.FS
	mu   sync.Mutex
	ends chan struct{} // nil: it works; guarded by mu
}

func newHanging() *hanging {
	h := &hanging{}
	h.FS = osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), func(c osfstest.Call) osfstest.Outcome {
		if c.Op == osfstest.OpSync && strings.Contains(c.Name, "/log/") {
			h.mu.Lock()
			ends := h.ends
			h.mu.Unlock()
			if ends != nil {
				<-ends
			}
		}
		return osfstest.Outcome{}
	})
	return h
}

func (h *hanging) hang(ends chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ends = ends
}

// TestDiskHangs: a home whose disk does not answer any more gives up its term, though it
// cannot hear that another leads, and follows when the disk answers again.
func TestDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		s.change = func(o *Options) { o.ElectionTicks = 40 }
		s.fs = func(NodeID) osfs.FS { return newHanging() }
		g := s.start(t)
		defer func() { g.Close() }()
		old := g.Engine.(*Leader)
		put(t, old, "k", "one")
		must(t, old.Sync(t.Context()))
		disk, ends := s.disks[old.node.opts.ID].(*hanging), make(chan struct{})
		disk.hang(ends)
		put(t, old, "k", "two")
		wantKind(t, old.Sync(t.Context()), fsapi.Fenced)
		wantKind(t, old.node.Status().Failure, fsapi.TimedOut)
		_ = old.Close()
		h := g.lead(t)
		if h.node == old.node {
			t.Fatal("the same node leads again")
		}
		g.Engine = h
		put(t, h, "k", "three")
		must(t, h.Sync(t.Context()))
		disk.hang(nil)
		close(ends)
		harness.Until(t, "the old home follows", func() bool {
			return old.node.Status().Failure == nil && old.node.Follower().LastSeq() == h.LastSeq()
		})
		if got := get(t, old.node.Follower(), "k"); got != "three" {
			t.Errorf("the old home shows %q", got)
		}
	})
}

// TestDamagedTables: a home that finds its tables damaged lets another node answer, and does
// not lead again.
func TestDamagedTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		s.fs = func(NodeID) osfs.FS { return osfs.OS{} }
		root := t.TempDir()
		s.change = func(o *Options) { hasty(o); o.Dir, o.Heartbeat = fmt.Sprintf("%s/%d", root, o.ID), DefaultHeartbeat/5 }
		g := s.start(t)
		defer func() { g.Close() }()
		old := g.Engine.(*Leader)
		for i := range 100 {
			put(t, old, fmt.Sprint(i), strings.Repeat("v", 1000))
		}
		_, err := old.node.compactor.flushTables(t.Context())
		must(t, err)
		tables, err := filepath.Glob(filepath.Join(old.node.opts.Dir, "tables-*", "*.sst"))
		must(t, err)
		for _, name := range tables {
			spoil(t, name)
		}
		err = nil
		for i := range 100 {
			if err == nil {
				err = old.View(t.Context(), func(r kv.Reader) error { _, _, err := r.Get([]byte(fmt.Sprint(i))); return err })
			}
		}
		if err == nil {
			t.Fatalf("%d damaged tables read well", len(tables))
		}
		<-old.Done()
		_ = old.Close()
		h := g.lead(t)
		g.Engine = h
		if h.node == old.node || get(t, h, "7") == "" {
			t.Errorf("node %d leads after node %d", h.node.opts.ID, old.node.opts.ID)
		}
		wantKind(t, old.node.Status().Failure, fsapi.Corrupt)
	})
}

// spoil changes bytes in the middle of a file.
func spoil(t *testing.T, name string) {
	t.Helper()
	b, err := os.ReadFile(name)
	must(t, err)
	for i := len(b) / 4; i < len(b)/2; i++ {
		b[i] ^= 0x55
	}
	must(t, os.WriteFile(name, b, 0o600))
}

// TestLogIsGone: a node that has run does not begin as one that promised nothing.
func TestLogIsGone(t *testing.T) {
	s := newSteadySite(1)
	g := s.start(t)
	must(t, g.Close())
	o := s.options(1, s.wires)
	o.MustExist = true
	n, err := Open(o)
	must(t, err)
	must(t, n.Close())
	must(t, o.FS.RemoveAll(o.Dir))
	_, err = Open(o)
	wantKind(t, err, fsapi.Corrupt)
}

// TestTailAfterRestart: who followed the home before a node began anew goes on where it was.
func TestTailAfterRestart(t *testing.T) {
	s := newSteadySite(1)
	g := s.start(t)
	for i := range 50 {
		put(t, g, fmt.Sprint(i), "v")
	}
	_, err := g.Engine.(*Leader).node.compactor.flushTables(t.Context())
	must(t, err)
	must(t, g.Close())
	g = s.start(t)
	defer g.Close()
	put(t, g, "new", "v")
	tail, err := g.Tail(7)
	must(t, err)
	defer tail.Close()
	for want := kv.Seq(7); want <= 51; want++ {
		if b, err := tail.Next(t.Context()); err != nil || b.Seq != want || len(b.Ops) != 1 {
			t.Fatalf("batch %d: %+v, %v", want, b, err)
		}
	}
}

// A follower reads few of its tables: a scrub finds what a failover would.
func TestScrubOfFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		s.fs = func(NodeID) osfs.FS { return osfs.OS{} }
		root := t.TempDir()
		s.change = func(o *Options) { hasty(o); o.Dir, o.Heartbeat = fmt.Sprintf("%s/%d", root, o.ID), DefaultHeartbeat/5 }
		g := s.start(t)
		defer func() { g.Close() }()
		leader := g.Engine.(*Leader)
		put(t, leader, "k", strings.Repeat("v", 1000))
		must(t, leader.Sync(t.Context()))
		n := g.nodes[leader.node.opts.ID%3+1]
		harness.Until(t, "the follower has the batch", func() bool { return n.Follower().LastSeq() == leader.LastSeq() })
		_, err := n.compactor.flushTables(t.Context())
		must(t, err)
		must(t, n.Scrub(t.Context()))
		tables, err := filepath.Glob(filepath.Join(n.opts.Dir, "tables-*", "*.sst"))
		must(t, err)
		for _, name := range tables {
			spoil(t, name)
		}
		wantKind(t, n.Scrub(t.Context()), fsapi.Corrupt)
		harness.Until(t, "the follower reports it", func() bool { return fsapi.KindOf(n.Status().Failure) == fsapi.Corrupt })
		must(t, leader.Scrub(t.Context()))
	})
}

// Every voter replaces its damaged log by itself, so the group starts again even if all had one.
func TestScrubRepairsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(3)
		s.change = hasty
		g := s.start(t)
		defer func() { g.Close() }()
		for round := range 4 {
			if round != 1 { // then the log has no entries
				put(t, g, fmt.Sprint(round), "v")
				must(t, g.Sync(t.Context()))
			}
			for _, n := range g.nodes {
				must(t, n.log.verify(t.Context()))
				name := n.log.filePath(n.log.currentFiles()[0].number)
				f, err := n.opts.FS.OpenFile(name, os.O_RDWR, 0)
				must(t, err)
				switch round {
				case 2:
					err = f.Truncate(headerLen)
				case 3:
					err = n.opts.FS.Remove(name)
				default:
					_, err = f.WriteAt([]byte("damage"), headerLen)
				}
				must(t, errors.Join(err, f.Close()))
				must(t, n.Scrub(t.Context()))
			}
		}
		put(t, g, "last", "v")
		must(t, g.Sync(t.Context()))
		must(t, g.Close())
		g = s.start(t)
		for _, key := range []string{"0", "2", "3", "last"} {
			if get(t, g, key) != "v" {
				t.Errorf("key %s is lost", key)
			}
		}
	})
}
