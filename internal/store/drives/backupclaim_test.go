package drives

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestBackupClaimAcrossMachines: an idle server keeps its backup place by answering the knock. One that was cut off for
// too long notices that it has lost the place.
func TestBackupClaimAcrossMachines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, cfg, where := t.Context(), config.Default(), "file://"+t.TempDir()
		cfg.Data.Dir = t.TempDir()
		r, err := openRig(ctx, cfg)
		must(err)
		defer r.Close(ctx)
		store, err := OpenBucket(ctx, where, nil, provider.Options{})
		must(err)
		must(bucket.Init(ctx, store, identity.Identity{ID: 1, Created: time.Now(), Role: identity.Backup}))
		place, err := bucket.Open(ctx, bucket.Options{Store: store, Role: identity.Backup, Owner: r.n.Owner()})
		must(err)
		defer place.Close()
		o := *r.o
		o.Incarnation = identity.NewIncarnation()
		trial := r.Table.Guard
		original := &Guard{n: r.n, o: &o, ledger: trial.ledger, self: rollback.Process{Boot: "elsewhere"}}

		claim, err := original.ClaimBackupPlace(ctx, where, false)
		must(err)
		must(claim.Begin(ctx, place))
		running, stop := context.WithCancel(ctx)
		go claim.Hold(running, place)
		time.Sleep(time.Hour + time.Minute)
		var full atomic.Bool
		r.capBuckets(&full)
		full.Store(true)
		if _, err := trial.ClaimBackupPlace(ctx, where, false); !errors.Is(err, fsapi.NoSpace) {
			t.Errorf("without room for a knock: %v", err)
		}
		full.Store(false)
		if _, err := trial.ClaimBackupPlace(ctx, where, false); !errors.Is(err, fsapi.CodeTakenByClone) {
			t.Errorf("beside a running server: %v", err)
		}
		stop()
		synctest.Wait()

		must(claim.Begin(ctx, place)) // it runs again, but does not poll
		taken, err := trial.ClaimBackupPlace(ctx, where, true)
		must(err)
		must(taken.Begin(ctx, place))
		running, stop = context.WithTimeout(ctx, time.Hour)
		defer stop()
		if lost := claim.Hold(running, place); !lost || running.Err() != nil {
			t.Error("the original goes on using the place")
		}
	})
}
