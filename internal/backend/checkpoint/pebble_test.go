package checkpoint

import (
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

func openPebble(t testing.TB, disk *osfstest.Mem) kv.Engine {
	t.Helper()
	e, err := pebble.Open(pebble.Options{FS: disk, Dir: "/meta"})
	must(t, err)
	return e
}

// With the engine that keeps its log on a disk: after every end of it, clean or
// by power cut, the drives go on in the same epoch, as what was shipped was
// durable in the engine before; and what is restored into a fresh engine is
// alike, counters included.
func TestOnPebble(t *testing.T) {
	w := newWorld(t, 2)
	disk := osfstest.NewMem(osfstest.MemOptions{})
	r := rand.New(rand.NewPCG(11, 12))
	w.e = openPebble(t, disk)
	var epoch uint64
	for round := range 12 {
		s := w.shipper(Options{GroupBytes: 4 << 10, CheckpointBytes: 32 << 10})
		w.commits(50)
		must(t, s.Flush(t.Context()))
		if got := s.Status().Epoch; round == 0 {
			epoch = got
		} else if got != epoch {
			t.Fatalf("round %d: epoch %d, was %d", round, got, epoch)
		}
		restored := openPebble(t, osfstest.NewMem(osfstest.MemOptions{}))
		res, err := Restore(t.Context(), asDrives(w.drives), storeKey, applyTo(t, restored))
		must(t, err)
		if diff := cmp.Diff(w.states[w.last()], contents(t, restored)); diff != "" || res.Seq != w.last() {
			t.Fatalf("round %d: restored to %d of %d:\n%s", round, res.Seq, w.last(), diff)
		}
		if got, want := counters(t, restored), counters(t, w.e); !cmp.Equal(got, want) {
			t.Fatalf("round %d: counters %v, want %v", round, got, want)
		}
		// A counter goes on from where it was.
		_, err = restored.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
			tx.Add([]byte("c00"), 5)
			return nil
		})
		must(t, err)
		if got, want := counters(t, restored)["c00"], counters(t, w.e)["c00"]+5; got != want {
			t.Fatalf("round %d: counter is %d, want %d", round, got, want)
		}
		must(t, restored.Close())

		cut := disk.CrashClone(r, osfstest.AnyCrash(r))
		must(t, w.e.Close())
		if round%2 == 0 {
			disk = cut
		}
		w.e = openPebble(t, disk)
		if w.e.LastSeq() != w.last() {
			t.Fatalf("round %d: the engine is at %d, shipped were %d", round, w.e.LastSeq(), w.last())
		}
	}
	must(t, w.e.Close())
}

// A crash soon after a start does not have all metadata written again: the log tells which
// batch came before it, though that is in tables alone.
func TestCrashAfterStart(t *testing.T) {
	w := newWorld(t, 1)
	disk := osfstest.NewMem(osfstest.MemOptions{})
	r := rand.New(rand.NewPCG(13, 14))
	w.e = openPebble(t, disk)
	s := w.shipper(Options{})
	w.commits(50)
	must(t, s.Flush(t.Context()))
	was := s.Status()
	for round := range 4 {
		must(t, w.e.Close())
		w.e = openPebble(t, disk)
		w.commits(5)
		must(t, w.e.Sync(t.Context()))
		cut := disk.CrashClone(r, osfstest.AnyCrash(r))
		must(t, w.e.Close())
		disk = cut
		w.e = openPebble(t, disk)
		s := w.shipper(Options{})
		must(t, s.Flush(t.Context()))
		if st := s.Status(); st.Epoch != was.Epoch || st.CheckpointSeq != was.CheckpointSeq || st.Seq != w.last() {
			t.Fatalf("round %d: went on as %+v, was %+v", round, st, was)
		}
		w.check(w.drives, w.last())
	}
	must(t, w.e.Close())
}

func counters(t testing.TB, e kv.Engine) map[string]int64 {
	t.Helper()
	m := map[string]int64{}
	must(t, e.View(t.Context(), func(r kv.Reader) error {
		for _, k := range []string{"c00", "c01", "c02", "c03", "c04", "c05", "c06", "c07", "c08", "c09"} {
			n, err := r.Counter([]byte(k))
			if err != nil {
				return err
			}
			m[k] = n
		}
		return nil
	}))
	return m
}
