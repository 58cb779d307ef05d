package bucket

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// missesLease answers one read of the lease with NotExist, as a versioned Ceph bucket may during a renewal.
type missesLease struct {
	object.Store
	reads atomic.Int32
	nth   int32
	renew func() // runs during that read
}

func (s *missesLease) Get(ctx context.Context, key string, off int64, p []byte) (int, object.Object, error) {
	if key == keyLease && s.reads.Add(1) == s.nth {
		s.renew()
		return 0, object.Object{}, fsapi.Errorf(fsapi.NotExist, "get %s: Not Found", key)
	}
	return s.Store.Get(ctx, key, off, p)
}

func TestLeaseSurvivesOneFalseNotFound(t *testing.T) {
	for name, nth := range map[string]int32{"before the wait": 1, "after the wait": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := mem.New(mem.Options{IgnoreConditions: true})
				open := func(s object.Store) (*Engine, error) {
					o := small(s, osfstest.NewMem(osfstest.MemOptions{}))
					o.Lease = &Lease{}
					return Open(t.Context(), o)
				}
				holder, err := open(opened(t, b))
				must(t, err)
				defer holder.Close()
				renew := func() { must(t, holder.s.lease.renew(t.Context())) }
				second, err := open(&missesLease{Store: opened(t, b), nth: nth, renew: renew})
				if err == nil {
					defer second.Close()
				}
				if fsapi.KindOf(err) != fsapi.Busy {
					t.Fatalf("a second writer got %v", err)
				}
				renew()
				fill(t, holder, 0, 10)
			})
		})
	}
}
