package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const testFrameBytes = 8 << 10

// journalWorld is a world in which small writes put frames, and packing deletes them.
type journalWorld struct {
	*world
	commitMu sync.Mutex
	frames   []string    // not packed yet
	times    []time.Time // by batch
}

func newJournalWorld(t *testing.T) *journalWorld {
	w := &journalWorld{world: newWorld(t, 2), times: []time.Time{{}}}
	var err error
	w.e, err = mem.Open(mem.Options{}) // stamps follow the time of the test
	must(t, err)
	return w
}

func (w *journalWorld) apply(ops ...kv.Op) {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := maps.Clone(w.states[len(w.states)-1])
	for _, op := range ops {
		play(state, op)
	}
	if err := applyTo(w.t, w.e)(kv.Batch{Ops: ops}); err != nil {
		w.t.Error(err)
	}
	w.states, w.times = append(w.states, state), append(w.times, time.Now())
}

// write commits n frames, one after each pause.
func (w *journalWorld) write(n int, pause time.Duration) {
	for range n {
		time.Sleep(pause)
		w.commitMu.Lock()
		key, frame := fmt.Sprint("j", len(w.states)), make([]byte, testFrameBytes)
		for i := range frame {
			frame[i] = byte(w.r.Uint32())
		}
		w.frames = append(w.frames, key)
		w.apply(kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: frame}, kv.Op{Kind: kv.OpAdd, Key: []byte("c"), Delta: 1},
			kv.Op{Kind: kv.OpPut, Key: fmt.Append(nil, "k", w.r.IntN(20)), Value: []byte(key)})
		w.commitMu.Unlock()
	}
}

func (w *journalWorld) pack(context.Context) {
	w.commitMu.Lock()
	defer w.commitMu.Unlock()
	ops := []kv.Op{{Kind: kv.OpAdd, Key: []byte("c"), Delta: 1}}
	for _, key := range w.frames {
		ops = append(ops, kv.Op{Kind: kv.OpDelete, Key: []byte(key)})
	}
	w.frames = nil
	w.apply(ops...)
}

// run ships until the test ends.
func (w *journalWorld) run(o Options) *Shipper {
	o.GroupBytes, o.HistoryAge, o.IsFrame = 256<<10, time.Hour, func(key []byte) bool { return key[0] == 'j' }
	s := w.shipper(o)
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Run(w.t.Context()) })
	w.t.Cleanup(func() { wg.Wait(); s.Close() })
	time.Sleep(time.Second)
	return s
}

func (w *journalWorld) written() int64 {
	d := w.drives[0]
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.wrote
}

// Frames that are packed in time do not reach the drives, whether the size or the age of a group ends it.
func TestPackedFramesAreNotShipped(t *testing.T) {
	for _, pause := range []time.Duration{5 * time.Millisecond, 300 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			const frames = 600
			w := newJournalWorld(t)
			w.run(Options{PackFrames: w.pack})
			w.write(frames, pause)
			time.Sleep(DefaultGroupAge + time.Second)
			if n := w.written(); n > frames*testFrameBytes/10 {
				t.Errorf("a write each %v: %d bytes on a drive for %d in frames", pause, n, frames*testFrameBytes)
			}
			w.check(w.drives[:1], w.last())
		})
	}
}

// A restore as of any moment gives a state that the engine had, of then or up to a group earlier, also from a
// checkpoint inside a thinned group.
func TestRestoreAtStopsOutsideThinnedBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newJournalWorld(t)
		s := w.run(Options{PackFrames: w.pack})
		w.write(45, 300*time.Millisecond)
		s.logMu <- struct{}{}
		s.budget.o.CheckpointBytes, s.baseBytes = 1, 0
		unlock(s.logMu)
		w.write(55, 300*time.Millisecond)
		time.Sleep(DefaultGroupAge + time.Second)
		if s.Status().CheckpointSeq == 0 {
			t.Fatal("no checkpoint was written among the frames")
		}
		inside := 0
		for seq, at := range w.times[1:] {
			got := map[string]string{}
			r, err := RestoreAt(t.Context(), asDrives(w.drives), storeKey, at, func(b kv.Batch) error {
				for _, op := range b.Ops {
					play(got, op)
				}
				return nil
			})
			if !errors.Is(err, fsapi.NotExist) {
				must(t, err)
			}
			if !maps.Equal(got, w.states[r.Seq]) {
				t.Fatalf("as of batch %d: the restore ends at batch %d, and is not its state", seq+1, r.Seq)
			}
			if next := int(r.Seq) + 1; w.times[r.Seq].After(at) || next < len(w.times) && at.Sub(w.times[next]) > DefaultGroupAge {
				t.Fatalf("as of batch %d: the restore ends at batch %d", seq+1, r.Seq)
			}
			if int(r.Seq) <= seq {
				inside++
			}
		}
		if inside == 0 {
			t.Error("no group was thinned")
		}
	})
}

// Packing that hangs or moves nothing does not delay the copies: they carry the frames instead.
func TestFramesAreShippedIfNotPacked(t *testing.T) {
	for name, pack := range map[string]func(context.Context){
		"hangs":         func(ctx context.Context) { <-ctx.Done() },
		"moves nothing": func(context.Context) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newJournalWorld(t)
				w.run(Options{PackFrames: pack})
				w.write(20, time.Millisecond)
				time.Sleep(DefaultGroupAge + pollInterval)
				w.check(w.drives[:1], w.last())
				w.write(400, 5*time.Millisecond)
				time.Sleep(time.Second)
				w.check(w.drives[:1], w.last()-maxFramesFactor*(256<<10)/testFrameBytes)
			})
		})
	}
}

// Groups that are not tiny are merged once, when they make a full one. Large ones never are.
func TestGroupsAreRewrittenOnce(t *testing.T) {
	w := newJournalWorld(t)
	s := w.shipper(Options{GroupBytes: 256 << 10})
	defer s.Close()
	const writes = 128
	for range writes {
		w.write(1, 0)
		must(t, s.Flush(t.Context()))
	}
	if n := w.written(); n > writes*testFrameBytes*21/10 {
		t.Errorf("%d bytes on a drive for %d of changes", n, writes*testFrameBytes)
	}
	if names := w.drives[0].names(prefixGroup); len(names) > tinyGroupDivisor+4 {
		t.Errorf("%d groups are left", len(names))
	}
	before := w.written()
	for range 8 {
		w.write(10, 0)
		must(t, s.Flush(t.Context()))
	}
	if n := w.written() - before; n > 80*testFrameBytes*11/10 {
		t.Errorf("%d bytes on a drive for %d in large groups", n, 80*testFrameBytes)
	}
	w.check(w.drives, w.last())
}
