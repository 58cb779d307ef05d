package bucket

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// An idle holder of the lease hardly reads, keeps others out all the same, and checks the lease before it writes (D7).
func TestIdleLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mem.New(mem.Options{IgnoreConditions: true})
		open := func(s object.Store) (*Engine, error) {
			o := small(s, osfstest.NewMem(osfstest.MemOptions{}))
			o.Lease, o.FenceCheckInterval = &Lease{}, DefaultFenceCheckInterval
			return Open(t.Context(), o)
		}
		s := opened(t, b)
		e, err := open(s)
		must(t, err)
		defer e.Close()
		time.Sleep(24*time.Hour + 10*time.Minute)
		if r := s.Requests(); r.Gets+r.Heads > 400 {
			t.Errorf("an idle day took %+v", r)
		}
		if _, err := open(opened(t, b)); fsapi.KindOf(err) != fsapi.Busy {
			t.Fatalf("a second writer got %v", err)
		}
		_, err = object.PutBytes(t.Context(), s, keyLease, []byte("the lease of another writer"), object.Condition{})
		must(t, err)
		time.Sleep(time.Minute)
		_, err = e.Update(t.Context(), kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error { tx.Put([]byte("k"), nil); return nil })
		wantFenced(t, err)
	})
}
