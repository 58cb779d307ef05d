package bucket

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// TestGarbageStays is a bucket that removes nothing: checkpoints count all the same,
// and none is made for the garbage alone, which goes when the bucket removes it.
func TestGarbageStays(t *testing.T) {
	b := mem.New(mem.Options{})
	s := opened(t, b)
	o := small(s, osfstest.NewMem(osfstest.MemOptions{}))
	o.CheckpointBytes, o.CheckpointObjects, o.GarbageAge = 1<<30, 1<<30, 1
	e, err := Open(t.Context(), o) // which removes what it probed the bucket with
	must(t, err)
	refuse := func(r mem.Request) mem.Outcome {
		if r.Op == mem.Delete {
			return mem.Outcome{Err: fsapi.Errorf(fsapi.Invalid, "not so")}
		}
		return mem.Outcome{}
	}
	b.SetRule(refuse)
	for i := range 3 {
		fill(t, e, 100*i, 100)
		if err := e.Checkpoint(t.Context()); err != nil {
			t.Fatalf("checkpoint %d: %v", i, err)
		}
	}
	count := func() (n int) {
		must(t, s.List(t.Context(), "", "", func(object.Object) error { n++; return nil }))
		return n
	}
	full := count()
	b.SetRule(nil)
	must(t, e.Checkpoint(t.Context()))
	if left := count(); left >= full {
		t.Errorf("%d objects are left of %d", left, full)
	}
	must(t, e.Close())
}
