package bucket

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// TestFollowerFarBehind: what a follower would read next was removed, and a writer that lost a race began its epoch there. The follower goes
// on from newer tables.
func TestFollowerFarBehind(t *testing.T) {
	b := mem.New(mem.Options{})
	a := inherit(t, b, "a")
	must(t, a.write(t.Context(), 3))
	must(t, a.e.Sync(t.Context()))
	o := small(opened(t, b), osfstest.NewMem(osfstest.MemOptions{}))
	o.PollMin, o.PollMax = time.Hour, time.Hour
	f, err := Follow(t.Context(), o)
	must(t, err)
	defer func() { must(t, f.Close()) }()
	j := &a.e.s.journal
	for j.next < f.nextNumber+epochGap {
		must(t, a.write(t.Context(), 1))
		must(t, a.e.Sync(t.Context()))
	}
	must(t, a.e.s.checkpoint(t.Context()))
	var keys []string
	for n := f.nextNumber; n < j.next; n++ {
		keys = append(keys, journalKey(n), twin.Key(journalKey(n)))
	}
	must(t, a.e.s.remote.Delete(t.Context(), keys...))
	lost := (&journal{epoch: j.epoch}).newPut(a.e.s.remote, kindFence, j.next-epochGap, []byte("lost"))
	_, err = object.PutBytes(t.Context(), opened(t, b), lost.key, lost.body, object.IfAbsent())
	must(t, err)
	must(t, a.write(t.Context(), 5))
	must(t, a.e.Sync(t.Context()))
	for range 2 {
		err = f.CatchUp(t.Context())
	}
	if err != nil || f.LastSeq() != a.e.LastSeq() {
		t.Errorf("the follower stands at batch %d of %d: %v", f.LastSeq(), a.e.LastSeq(), err)
	}
	must(t, a.e.Close())
}
