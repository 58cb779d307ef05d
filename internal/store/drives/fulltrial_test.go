package drives

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// cappedBucket refuses uploads while full is set.
type cappedBucket struct {
	object.Store
	full *atomic.Bool
}

func (b cappedBucket) Put(ctx context.Context, key string, body io.ReaderAt, size int64, cond object.Condition) (object.Version, error) {
	if b.full.Load() {
		return "", fsapi.NoSpace
	}
	return b.Store.Put(ctx, key, body, size, cond)
}

func (r *rig) capBuckets(full *atomic.Bool) {
	r.n.Machine.Buckets = func(ctx context.Context, where string, o provider.Options) (object.Store, error) {
		s, err := OpenBucket(ctx, where, nil, o)
		return cappedBucket{s, full}, err
	}
}

// TestRestoreBesideFullBucket: restored metadata only reads a bucket in which it cannot knock. Once there is room, it gets the
// bucket unless the original server answers.
func TestRestoreBesideFullBucket(t *testing.T) {
	for _, shared := range []bool{false, true} {
		for _, story := range []string{"runs", "restarted", "gone", "take-over"} {
			t.Run(fmt.Sprintf("shared=%v,%s", shared, story), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { restoreBesideFullBucket(t, shared, story) })
			})
		}
	}
}

func restoreBesideFullBucket(t *testing.T, shared bool, story string) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	where, first, second := "file://"+t.TempDir(), t.TempDir(), t.TempDir()
	open := func(dir string) *rig {
		cfg := config.Default()
		cfg.Data.Dir = dir
		r, err := openRig(ctx, cfg)
		must(err)
		return r
	}
	must(open(first).Close(ctx))
	must(os.CopyFS(second, os.DirFS(first)))
	original, restored := open(first), open(second)
	defer original.Close(t.Context())
	defer restored.Close(t.Context())
	defer func() { stop(); synctest.Wait() }()
	var silent, full atomic.Bool
	original.capBuckets(&silent)
	restored.capBuckets(&full)
	if shared {
		original.o.Shared, original.n.Config.Engine.URL = true, "mem://original"
		restored.o.Shared, restored.n.Config.Engine.URL = true, "mem://restored"
	}
	original.Table.Guard.self = rollback.Process{Boot: "elsewhere"}
	go original.Table.Guard.Run(ctx)
	go restored.Table.Guard.Run(ctx)
	id, err := original.Add(ctx, api.DriveAdd{Name: "cloud", Path: where})
	must(err)
	cloud := original.Table.Get(id)
	must(cloud.Watch.Replace(ctx, "seg/kept", []byte("data")))
	time.Sleep(time.Hour)

	if story == "restarted" { // without room for a new mark
		must(rollback.WriteMark(ctx, cloud.Watch, rollback.Mark{Generation: 1, Closed: true}))
		must(rollback.WritePresence(ctx, cloud.Watch, rollback.Mark{Generation: 1, Closed: true}))
	}
	silent.Store(true)
	full.Store(true)
	must(restored.claims.put(ctx, id, claimRecord{Any: true}))
	must(restored.Start(ctx, cloud.DriveRecord))
	d := restored.Table.Get(id).Watch
	_, err = d.ReadAt(ctx, "seg/kept", 0, make([]byte, 4))
	must(err)
	if d.Delete(ctx, "seg/kept") == nil {
		t.Error("it deletes in a bucket that the original may use")
	}

	switch story {
	case "restarted":
		return
	case "take-over":
		must(restored.Change(ctx, id, api.DriveSet{TakeOver: true}))
		full.Store(shared) // no other engine deletes without a claim in the bucket
		must(restored.Table.Get(id).Watch.Delete(ctx, "seg/kept"))
		return
	}
	originalRuns := story == "runs"
	silent.Store(!originalRuns)
	full.Store(false)
	if d.Replace(ctx, "seg/new", nil) == nil {
		t.Error("it writes before it has asked")
	}
	time.Sleep(time.Hour)
	store, err := OpenBucket(ctx, where, nil, provider.Options{})
	must(err)
	defer store.Close()
	owner, err := bucket.ReadOwner(ctx, store)
	must(err)
	if kept := owner.Incarnation == original.o.Incarnation; kept != originalRuns {
		t.Fatalf("the original has kept its bucket: %v", kept)
	}
	if !originalRuns {
		must(restored.Table.Get(id).Watch.Replace(ctx, "seg/new", nil))
	}
}
