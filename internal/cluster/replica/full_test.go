package replica

import (
	"math/rand/v2"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/sites"
)

// TestMakeRoom makes room at several places of a round, of the first one too. What is shown stays, and the next round is right.
func TestMakeRoom(t *testing.T) {
	harness.Slow(t)
	for _, calls := range []int{0, 1, 3, 6} {
		a, b := newSite(t, "a"), newSite(t, "b")
		b.follows(a.origin)
		w := &sites.Worker{FS: a.fs, Rand: rand.New(rand.NewPCG(8, uint64(calls)))}
		for range 3 {
			a.work(w, 200)
			shown := b.look("")
			f := New(b.options(), mustState(b), &dying{Source: a.origin, calls: calls})
			b.fails(fsapi.IO, f.Sync(t.Context()))
			f.state.Pass.Bytes = 1 // the source has grown
			if b.ok(f.reclaimSpace(t.Context())); f.state.Pass == nil {
				t.Fatal("what had come was given up for a larger moment")
			}
			f.state.Pass.Bytes = 1 << 40
			if b.ok(f.reclaimSpace(t.Context())); f.state.Pass != nil {
				t.Fatal("the round goes on though the source has become smaller")
			}
			b.same(shown, b.look(""))
			a.work(w, 200)
			moment := b.arrive(New(b.options(), mustState(b), a.origin))
			b.same(a.look(moment.Name), b.look(""))
			b.sound()
		}
	}
}

// TestWaitingEndsWithData stores content after a failure: the replica does not wait any more, though its round is not whole.
func TestWaitingEndsWithData(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	a.work(&sites.Worker{FS: a.fs, Rand: rand.New(rand.NewPCG(9, 0))}, 100)
	f := b.follows(a.origin)
	f.err = fsapi.NoSpace
	b.ok(f.beginPass(t.Context()))
	b.ok(f.transferPages(t.Context()))
	_, err := f.State()
	b.ok(err)
}
