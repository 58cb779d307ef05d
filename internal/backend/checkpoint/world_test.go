package checkpoint

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

var storeKey = bytes.Repeat([]byte{7}, 32)

func isCounter(key []byte) bool { return key[0] == 'c' }

// world is an engine whose state at every batch is remembered, and drives.
type world struct {
	t      testing.TB
	r      *rand.Rand
	e      kv.Engine
	mu     sync.Mutex
	states []map[string]string // by batch
	drives []*fakeDrive
	former *Shipper // nil: there was none
}

func newWorld(t testing.TB, drives int) *world {
	w := &world{t: t, r: rand.New(rand.NewPCG(1, 2)), states: []map[string]string{{}}}
	w.e = w.engine()
	for i := range drives {
		w.drives = append(w.drives, newDrive(fsapi.DriveID(i+1)))
	}
	return w
}

// fork is a world with another history on the same drives.
func (w *world) fork(seed uint64) *world {
	f := newWorld(w.t, 0)
	f.r = rand.New(rand.NewPCG(seed, seed))
	f.drives = w.drives
	e, err := mem.Open(mem.Options{Clock: clocktest.Ticking(clocktest.NewManual(time.UnixMilli(2_000_000_000_000)))})
	must(w.t, err)
	f.e = e
	return f
}

func (w *world) engine() kv.Engine {
	e, err := mem.Open(mem.Options{Clock: clocktest.Ticking(clocktest.NewManual(time.UnixMilli(1_000_000_000_000)))})
	if err != nil {
		w.t.Fatal(err)
	}
	return e
}

func asDrives(list []*fakeDrive) []drive.Drive {
	var out []drive.Drive
	for _, d := range list {
		out = append(out, d)
	}
	return out
}

// shipper is that of a new process. The former has ended, and asks nothing more of a
// drive.
func (w *world) shipper(o Options) *Shipper {
	w.t.Helper()
	if w.former != nil {
		w.former.Close()
	}
	o.Engine, o.StoreKey, o.IsCounter = w.e, storeKey, isCounter
	o.Drives = func() []drive.Drive {
		w.mu.Lock()
		defer w.mu.Unlock()
		return asDrives(w.drives)
	}
	s, err := New(o)
	if err != nil {
		w.t.Fatal(err)
	}
	w.former = s
	return s
}

// commit makes one batch of a few random changes.
func (w *world) commit() {
	w.t.Helper()
	state := maps.Clone(w.states[len(w.states)-1])
	n := 1 + w.r.IntN(4)
	ops := make([]kv.Op, n)
	for i := range ops {
		op := kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "k%02d", w.r.IntN(40)), Value: make([]byte, w.r.IntN(200))}
		for i := range op.Value {
			op.Value[i] = byte(w.r.Uint32())
		}
		switch w.r.IntN(4) {
		case 0:
			op.Kind = kv.OpDelete
		case 1:
			op = kv.Op{Kind: kv.OpAdd, Key: fmt.Appendf(nil, "c%02d", w.r.IntN(10)), Delta: w.r.Int64N(9) - 4}
		}
		ops[i] = op
		play(state, op)
	}
	if err := applyTo(w.t, w.e)(kv.Batch{Ops: ops}); err != nil {
		w.t.Fatal(err)
	}
	w.states = append(w.states, state)
}

func (w *world) commits(n int) {
	w.t.Helper()
	for range n {
		w.commit()
	}
}

func (w *world) last() kv.Seq { return kv.Seq(len(w.states) - 1) }

// restore reads drives into a map.
func restore(t testing.TB, drives []*fakeDrive) (map[string]string, Restored, error) {
	t.Helper()
	m := map[string]string{}
	r, err := Restore(t.Context(), asDrives(drives), storeKey, func(b kv.Batch) error {
		for _, op := range b.Ops {
			play(m, op)
		}
		return nil
	})
	return m, r, err
}

// play does an operation to a map as an engine would.
func play(m map[string]string, op kv.Op) {
	key := string(op.Key)
	switch op.Kind {
	case kv.OpPut:
		m[key] = string(op.Value)
	case kv.OpDelete:
		delete(m, key)
	case kv.OpAdd:
		n := kv.DecodeCounter([]byte(m[key])) + op.Delta
		if delete(m, key); n != 0 {
			m[key] = string(kv.AppendCounter(nil, n))
		}
	}
}

func applyTo(t testing.TB, e kv.Engine) func(kv.Batch) error {
	return func(b kv.Batch) error {
		_, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
			for _, op := range b.Ops {
				switch op.Kind {
				case kv.OpPut:
					tx.Put(op.Key, op.Value)
				case kv.OpDelete:
					tx.Delete(op.Key)
				case kv.OpAdd:
					tx.Add(op.Key, op.Delta)
				}
			}
			return nil
		})
		return err
	}
}

func contents(t testing.TB, e kv.Engine) map[string]string {
	t.Helper()
	m := map[string]string{}
	err := e.View(t.Context(), func(r kv.Reader) error {
		return r.Scan(nil, nil, func(k, v []byte) (bool, error) {
			m[string(k)] = string(v)
			return true, nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// check restores and compares with the remembered state at the batch reached,
// which must be at least `from`.
func (w *world) check(drives []*fakeDrive, from kv.Seq) Restored {
	w.t.Helper()
	got, r, err := restore(w.t, drives)
	if err != nil {
		w.t.Fatalf("%v; problems %q", err, r.Problems)
	}
	w.mu.Lock() // the shipper may be packing
	defer w.mu.Unlock()
	if r.Seq < from || int(r.Seq) >= len(w.states) {
		w.t.Fatalf("restored up to batch %d, want %d to %d; problems %q", r.Seq, from, len(w.states)-1, r.Problems)
	}
	if diff := cmp.Diff(w.states[r.Seq], got); diff != "" {
		w.t.Fatalf("state at batch %d (-want +got):\n%s", r.Seq, diff)
	}
	return r
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
