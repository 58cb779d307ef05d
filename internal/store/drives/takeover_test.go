package drives_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

func TestWaitForADestroyedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, where, n := t.Context(), "file://"+t.TempDir(), datadir.New(config.Default(), nil)
		s, err := drives.OpenBucket(ctx, where, nil, provider.Options{})
		if err != nil {
			t.Fatal(err)
		}
		made := bucket.Init(ctx, s, bucket.Identity{ID: 1, Created: time.Now()})
		mark := fmt.Appendf(nil, `{"form":1,"generation":5,"idle_poll_ns":%d}`, drives.BucketIdlePoll)
		_, err = object.PutBytes(ctx, s, "claim/generation", ditto.Seal(mark, 1), object.Condition{})
		if err := errors.Join(made, err, s.Close()); err != nil {
			t.Fatal(err)
		}
		for quick, want := range map[bool]time.Duration{true: 25 * time.Second, false: 25*time.Second + drives.BucketIdlePoll} {
			start := time.Now()
			if used, err := drives.InUse(ctx, &n, where, nil, quick, func() {}); used || err != nil || time.Since(start) != want {
				t.Errorf("quick %v: %v, %v after %v", quick, used, err, time.Since(start))
			}
		}
	})
}
