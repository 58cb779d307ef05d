package volumes

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// A client that resumed at the number of a batch that a crash has undone would miss the changes that reuse it.
func TestDurableFeedHidesUnsyncedBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		engine, err := mem.Open(mem.Options{})
		must(err)
		defer engine.Close()
		m, err := meta.Open(ctx, engine, meta.Options{})
		must(err)
		vol, err := m.CreateVolume(ctx, meta.Volume{Name: "main", Policy: policy.Default()})
		must(err)
		change := func() {
			_, err := m.Update(ctx, vol.ID, kv.UpdateOptions{}, func(tx *meta.Tx) error {
				tx.Emit(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: fsapi.RootIno})
				return nil
			})
			must(err)
		}
		feed := (&Table{o: Options{Engine: engine}}).Feed().Durable()

		change()
		last, err := feed.Last(ctx)
		must(err)
		if durable := uint64(engine.DurableSeq()); last != durable || last != uint64(engine.LastSeq()) {
			t.Fatalf("the feed is at %d; batches to %d are durable, of %d", last, durable, engine.LastSeq())
		}
		var seen atomic.Uint64
		go feed.Follow(ctx, last+1, func(seq uint64, _ []fsapi.Change) error { seen.Store(seq); return nil })
		change()
		if time.Sleep(time.Minute); seen.Load() != 0 {
			t.Fatalf("batch %d was sent before it was durable", seen.Load())
		}
		must(engine.Sync(ctx))
		if time.Sleep(time.Minute); seen.Load() != last+1 {
			t.Fatalf("batch %d was sent last, want %d", seen.Load(), last+1)
		}
	})
}
