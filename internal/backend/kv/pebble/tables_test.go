package pebble

import (
	"context"
	"iter"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// commits is what a log has committed.
type commits struct {
	mu      sync.Mutex
	upto    kv.Seq
	waiting map[kv.Seq]chan struct{}
}

func (c *commits) committed(seq kv.Seq) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	ch := c.waiting[seq]
	if ch == nil {
		ch = make(chan struct{})
		if seq <= c.upto {
			close(ch)
			return ch
		}
		c.waiting[seq] = ch
	}
	return ch
}

func (c *commits) commit(seq kv.Seq) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.upto = seq
	for s, ch := range c.waiting {
		if s <= seq {
			close(ch)
			delete(c.waiting, s)
		}
	}
}

func openTables(t *testing.T, fs osfs.FS, c *commits) (*Tables, kv.Position) {
	t.Helper()
	if err := fs.MkdirAll("/t", 0o700); err != nil {
		t.Fatal(err)
	}
	tables, p, err := OpenTables(Options{Dir: "/t", MemTableBytes: 64 << 10}, TablesOptions{Files: AdaptFS(fs), Committed: c.committed})
	if err != nil {
		t.Fatal(err)
	}
	return tables, p
}

// commitOf is a batch that puts one key.
func commitOf(t testing.TB, seq kv.Seq, key, value string) kv.Commit {
	t.Helper()
	enc := kv.AppendBatch(nil, kv.Batch{Seq: seq, Stamp: 1, Ops: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)}}})
	c, _, err := kv.DecodeCommit(enc)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func lookup(t testing.TB, r kv.StoreReader, key string) string {
	t.Helper()
	v, _, err := r.Get([]byte(key))
	if err != nil {
		t.Fatal(err)
	}
	return string(v)
}

func newCommits() *commits { return &commits{waiting: map[kv.Seq]chan struct{}{}} }

// TestTablesHoldOnlyWhatIsCommitted (D11): what the log has not committed is in no
// table, whoever wants one and however full the memory is, and also after Close.
func TestTablesHoldOnlyWhatIsCommitted(t *testing.T) {
	disk, c := osfstest.NewMem(osfstest.MemOptions{}), newCommits()
	tables, _ := openTables(t, disk, c)
	c.commit(2)
	big := string(make([]byte, 10<<10))
	for seq := kv.Seq(1); seq <= 20; seq++ { // several memtables
		if err := tables.Apply(commitOf(t, seq, "k", big)); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := tables.Flush(ctx); err == nil {
		t.Error("a flush of batches that are not committed has ended")
	}
	position := func(fs osfs.FS) kv.Seq {
		again, p := openTables(t, fs, newCommits())
		if err := again.Close(); err != nil {
			t.Error(err)
		}
		return p.Seq
	}
	if seq := position(disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashKeep)); seq > 2 {
		t.Errorf("tables hold batch %d; 2 are committed", seq)
	}
	c.commit(20)
	if err := tables.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if seq := position(disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashLose)); seq != 20 {
		t.Errorf("tables hold %d batches after a flush of 20", seq)
	}
	if err := tables.Apply(commitOf(t, 21, "k", "v")); err != nil {
		t.Fatal(err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_ = tables.Flush(ctx) // one is under way while the store closes
	if err := tables.Close(); err != nil && fsapi.KindOf(err) != fsapi.Closed {
		t.Error(err)
	}
	if seq := position(disk); seq != 20 {
		t.Errorf("closed with %d batches in tables; 20 are committed", seq)
	}
}

// TestRewind takes back what was not committed, and applies another history.
func TestRewind(t *testing.T) {
	disk, c := osfstest.NewMem(osfstest.MemOptions{}), newCommits()
	tables, _ := openTables(t, disk, c)
	defer tables.Close()
	apply := func(seq kv.Seq, value string) {
		t.Helper()
		if err := tables.Apply(commitOf(t, seq, "k", value)); err != nil {
			t.Fatal(err)
		}
	}
	apply(1, "one")
	c.commit(1)
	if err := tables.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	for round := range 3 {
		apply(2, "lost")
		apply(3, "lost too")
		before, err := tables.NewReader()
		if err != nil {
			t.Fatal(err)
		}
		err = tables.Rewind(func(after kv.Seq) iter.Seq2[kv.Commit, error] {
			if after != 1 {
				t.Errorf("round %d: the tables hold %d batches, want 1", round, after)
			}
			return func(yield func(kv.Commit, error) bool) { yield(commitOf(t, 2, "k", "two"), nil) }
		})
		if err != nil {
			t.Fatal(err)
		}
		now, err := tables.NewReader()
		if err != nil {
			t.Fatal(err)
		}
		if got := lookup(t, now, "k"); got != "two" {
			t.Errorf("round %d: k is %q, want the committed value", round, got)
		}
		if got := lookup(t, before, "k"); got != "lost too" {
			t.Errorf("round %d: a reader from before reads %q", round, got)
		}
		before.Close()
		now.Close()
	}
	c.commit(2)
	if err := tables.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// TestCheckpointOfFailing: a checkpoint that is being made when the disk fails ends with
// an error, and the store closes.
func TestCheckpointOfFailing(t *testing.T) {
	disk := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
	c := newCommits()
	c.commit(1)
	tables, _ := openTables(t, disk, c)
	if err := tables.Apply(commitOf(t, 1, "k", "v")); err != nil {
		t.Fatal(err)
	}
	if err := tables.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	disk.SetRule(func(c osfstest.Call) osfstest.Outcome {
		if c.Op == osfstest.OpMkdirAll {
			tables.cur.Load().guard.fail(fsapi.Errorf(fsapi.IO, "boom"))
		}
		return osfstest.Outcome{}
	})
	go func() {
		err := tables.Checkpoint("/c")
		_ = tables.Close()
		done <- err
	}()
	select {
	case err := <-done:
		if err == nil {
			t.Error("a checkpoint of a disk that failed meanwhile is said to be good")
		}
	case <-time.After(patience):
		t.Fatal("it hangs")
	}
}
