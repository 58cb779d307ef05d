package bucket

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// capped is a store that is full after a number of uploads.
type capped struct {
	object.Store
	left atomic.Int64
}

const plenty = 1 << 40

func (c *capped) Put(ctx context.Context, key string, body io.ReaderAt, size int64, cond object.Condition) (object.Version, error) {
	if c.left.Add(-1) < 0 {
		return "", fsapi.Errorf(fsapi.NoSpace, "the cap is reached")
	}
	return c.Store.Put(ctx, key, body, size, cond)
}

func openCapped(t *testing.T, b *mem.Bucket, uploads int64, lease *Lease) (*Engine, *capped) {
	t.Helper()
	c := &capped{Store: opened(t, b)}
	c.left.Store(uploads)
	o := small(c, osfstest.NewMem(osfstest.MemOptions{}))
	o.Lease = lease
	e, err := Open(t.Context(), o)
	must(t, err)
	t.Cleanup(func() { e.Close() })
	return e, c
}

func putSynced(e *Engine, key string) error {
	_, err := e.Update(context.Background(), kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error {
		tx.Put([]byte(key), nil)
		return nil
	})
	return err
}

func wantQueued(t *testing.T, e *Engine, key string) {
	t.Helper()
	if err := putSynced(e, key); !errors.Is(err, kv.ErrQueued) || fsapi.KindOf(err) != fsapi.NoSpace || e.Full() == nil {
		t.Fatalf("a synced update in a full bucket: %v; Full: %v", err, e.Full())
	}
}

func wantExisting(t *testing.T, e *Engine, want map[string]bool) {
	t.Helper()
	for key, exists := range want {
		if ok, err := get(e, key); ok != exists || err != nil {
			t.Fatalf("%s exists: %v, %v", key, ok, err)
		}
	}
}

// The bucket fills up at each upload of a start, and again at each upload of the takeover that it has put off.
func TestFullBucket(t *testing.T) {
	for _, lease := range []*Lease{nil, {}} {
		for uploads := range int64(12) {
			synctest.Test(t, func(t *testing.T) {
				b := mem.New(mem.Options{})
				e, c := openCapped(t, b, plenty, lease)
				must(t, putSynced(e, "old"))
				c.left.Store(1)
				wantQueued(t, e, "with one copy")
				if e.Close() == nil {
					t.Error("Close hides that a batch is not durable")
				}

				e, c = openCapped(t, b, uploads, lease)
				c.left.Store(0)
				wantQueued(t, e, "new")
				want := map[string]bool{"old": true, "with one copy": true, "new": true}
				wantExisting(t, e, want)
				c.left.Store(uploads)
				e.Sync(t.Context())
				c.left.Store(plenty)
				must(t, errors.Join(e.Sync(t.Context()), e.Full(), e.CheckFence(t.Context()), e.Checkpoint(t.Context()), e.Close()))

				e, _ = openCapped(t, b, plenty, lease)
				wantExisting(t, e, want)
			})
		}
	}
}

// Of a running writer and two that start on its full bucket, only the first to find room ever writes (D7).
func TestRivalsInAFullBucket(t *testing.T) {
	for first := range 2 {
		synctest.Test(t, func(t *testing.T) {
			b, names := mem.New(mem.Options{}), []string{"running", "second", "third"}
			var engines [3]*Engine
			var caps [3]*capped
			for i, uploads := range []int64{plenty, 0, 0} {
				engines[i], caps[i] = openCapped(t, b, uploads, nil)
				caps[i].left.Store(0)
				wantQueued(t, engines[i], names[i])
				if err := engines[i].CheckFence(t.Context()); (err == nil) != (i == 0) {
					t.Errorf("may the %s writer delete? %v", names[i], err)
				}
			}
			caps[first].left.Store(plenty)
			must(t, engines[first].Sync(t.Context()))
			want := map[string]bool{}
			for i, e := range engines {
				if want[names[i]] = i == first; i != first {
					caps[i].left.Store(plenty)
					e.DismissRival()
					wantFenced(t, e.Sync(t.Context()))
					wantFenced(t, e.CheckFence(t.Context()))
				}
			}
			must(t, engines[first].CheckFence(t.Context()))
			e, _ := openCapped(t, b, plenty, nil)
			wantExisting(t, e, want)
		})
	}
}
