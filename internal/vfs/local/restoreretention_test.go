package local_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// stoppingEngine fails all transactions while stop is set and returns true.
type stoppingEngine struct {
	kv.Engine
	stop atomic.Pointer[func() bool]
}

func (e *stoppingEngine) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	if stop := e.stop.Load(); stop != nil && (*stop)() {
		return 0, fsapi.Errorf(fsapi.IO, "injected")
	}
	return e.Engine.Update(ctx, o, fn)
}

func TestRetentionPolicyWaitsForRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { interruptRestore(t, (*rig).retainBelow) })
}

func TestObjectLockWaitsForRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { interruptRestore(t, (*rig).lockBucket) })
}

func TestRecreatedObjectIsLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManualClock()
		r := newRig(t, rigOptions{clock: c})
		r.mkdir("/b")
		r.lockBucket("/b")
		r.upload("/b/f", "content")
		r.snapshot("s")
		r.ok(r.fs.Unlink(r.ctx, byRequest, r.path("/b").Ino, "f"))
		r.restore(local.RestoreRequest{Snapshot: "s"})
		advanceUntil(t, c, "retention", func() bool { return r.isRetained("/b/f") })
		r.holdsText("/b/f", "content")
		r.check()
	})
}

// interruptRestore stops a restore that has begun to recreate a file, and restarts the volume.
func interruptRestore(t *testing.T, protect func(*rig, string)) {
	base, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	c, engine := newManualClock(), &stoppingEngine{Engine: base}
	r := newRig(t, rigOptions{clock: c, engine: engine})
	r.mkdir("/b")
	protect(r, "/b")
	dir := r.path("/b").Ino
	_, f, err := r.fs.Create(r.ctx, byMount, dir, "f", vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	for i := range int64(local.ExtentsPerTx + 1) {
		r.ok(f.Allocate(r.ctx, 0, i*8192, 4096))
	}
	r.snapshot("s")
	want := r.path("/b/f")
	r.ok(f.Close())
	r.ok(r.fs.Unlink(r.ctx, byMount, dir, "f"))

	engine.stop.Store(new(func() (begun bool) {
		_ = r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) error {
			_, err := tx.Lookup(dir, "f")
			begun = err == nil
			return nil
		})
		return begun
	}))
	request := local.RestoreRequest{Snapshot: "s", Path: "/b"}
	_, err = r.fs.RestoreSnapshot(r.ctx, fsapi.Root, request, nil)
	engine.stop.Store(nil)
	r.fails(fsapi.IO, err)
	r.ok(r.fs.Close(r.ctx))
	r.open(nil)
	later := c.Now().Add(time.Hour)
	advanceUntil(t, c, "the next hour", func() bool { return c.Now().After(later) })
	if size := r.path("/b/f").Size; size == want.Size || r.isRetained("/b/f") {
		t.Fatalf("the file has %d of %d bytes; retained: %v", size, want.Size, r.isRetained("/b/f"))
	}

	r.restore(request)
	if got := r.path("/b/f"); got.Size != want.Size || got.Used != want.Used || !got.Mtime.Equal(want.Mtime) {
		t.Errorf("restored %+v, want %+v", got, want)
	}
	advanceUntil(t, c, "retention", func() bool { return r.isRetained("/b/f") })
	r.check()
}
