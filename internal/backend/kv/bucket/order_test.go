package bucket

import (
	"context"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
)

// TestSyncDuringApply: who syncs, or makes a checkpoint, while a batch is in the
// tables and not in the queue yet, waits for that: the batch is not taken for one
// that was lost.
func TestSyncDuringApply(t *testing.T) {
	o := small(opened(t, mem.New(mem.Options{})), osfstest.NewMem(osfstest.MemOptions{}))
	e, err := Open(t.Context(), o)
	must(t, err)
	defer func() { must(t, e.Close()) }()
	s := e.s

	s.applyMu.Lock() // as apply does
	c, _, err := kv.DecodeCommit(kv.AppendBatch(nil, kv.Batch{Seq: s.Applied() + 1, Stamp: 1}))
	must(t, err)
	must(t, s.Tables.Apply(c))
	synced := make(chan error, 1)
	go func() { synced <- s.Sync() }()
	harness.Until(t, "Sync waits or returns", func() bool { return len(synced) > 0 || harness.OnStack("(*store).uploadApplied", "(*Mutex).Lock") })
	if len(synced) > 0 {
		s.applyMu.Unlock()
		t.Fatalf("it did not wait for the batch that is being applied: %v", <-synced)
	}
	s.queue.add(c, o.ObjectBytes)
	s.applyMu.Unlock()
	must(t, <-synced)
	if got := s.journal.journaled.Seq; got != c.Seq {
		t.Errorf("batch %d was applied, %d is in the journal", c.Seq, got)
	}
}

// TestManifestFollowsJournal: while the bucket takes no journal objects, no
// checkpoint comes to count that holds what should be in one (B5).
func TestManifestFollowsJournal(t *testing.T) {
	g := &gate{Store: opened(t, mem.New(mem.Options{}))}
	o := small(g, osfstest.NewMem(osfstest.MemOptions{}))
	o.Clock, o.CheckpointObjects, o.CheckpointBytes = &skewed{}, 1<<30, 1<<30
	e, err := Open(t.Context(), o)
	must(t, err)
	defer func() { must(t, e.Close()) }()
	before, _, err := e.s.remote.loadHead(t.Context())
	must(t, err)
	_, err = e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error { tx.Put([]byte("k"), []byte("v")); return nil })
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	g.set(func(_ int, op, key string) outcome {
		if op != "put" || !strings.HasPrefix(key, prefixJournal) {
			return outcome{}
		}
		cancel()
		return outcome{err: errDown}
	})
	if err := e.Checkpoint(ctx); err == nil {
		t.Error("a checkpoint was made of a batch that is not in the journal")
	}
	after, _, err := e.s.remote.loadHead(t.Context())
	must(t, err)
	if after.manifest != before.manifest {
		t.Errorf("manifest %d counts", after.manifest.number)
	}
	g.set(nil)
	must(t, e.Checkpoint(t.Context()))
}
