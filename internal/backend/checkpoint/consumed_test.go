package checkpoint

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
)

// Flush and Run each have a tail, and overtake each other while they wait for a drive. Neither may find its next batch
// abridged: the copies would then stay behind until a whole checkpoint is written.
func TestFlushBesideRunMeetsNoAbridgedBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.drives[0].after = func(string, string) { time.Sleep(time.Second / 3) }
		s := w.shipper(Options{GroupBytes: 256 << 10, Consumed: func(seq kv.Seq) { w.e.Abridge(seq, isCounter) }})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.Run(ctx) }()
		time.Sleep(time.Minute)
		for range 64 {
			must(t, applyTo(t, w.e)(kv.Batch{Ops: []kv.Op{{Kind: kv.OpPut, Key: []byte("k"), Value: make([]byte, 128<<10)}}}))
		}
		must(t, s.Flush(ctx))
		time.Sleep(time.Minute)
		if st := s.Status(); st.CheckpointSeq != 0 || st.Seq != w.e.LastSeq() {
			t.Errorf("shipped up to batch %d of %d, with a checkpoint at %d", st.Seq, w.e.LastSeq(), st.CheckpointSeq)
		}
		cancel()
		must(t, <-done)
	})
}
