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
		defer s.Close()
		for _, c := range []struct {
			generation int
			quick      bool
			wait       time.Duration
		}{
			{5, true, 25 * time.Second},
			{5, false, 0}, // the next step of the same recovery
			{6, false, 25*time.Second + drives.BucketIdlePoll},
		} {
			mark := fmt.Appendf(nil, `{"form":1,"generation":%d,"idle_poll_ns":%d}`, c.generation, drives.BucketIdlePoll)
			_, err = object.PutBytes(ctx, s, "claim/generation", ditto.Seal(mark, 1), object.Condition{})
			if err := errors.Join(made, err); err != nil {
				t.Fatal(err)
			}
			start, probe := time.Now(), drives.Probe{Node: &n, Quick: c.quick, Waiting: func(time.Duration) {}}
			if used, err := probe.InUse(ctx, where, nil); used || err != nil || time.Since(start) != c.wait {
				t.Errorf("%+v: %v, %v after %v", c, used, err, time.Since(start))
			}
		}
	})
}
