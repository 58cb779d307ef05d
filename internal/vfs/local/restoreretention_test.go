package local_test

import (
	"cmp"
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
	"github.com/strakefs/strake/internal/vfs/objectmeta"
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

func TestRecreatedObjectIsLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManualClock()
		r := newRig(t, rigOptions{clock: c})
		r.mkdir("/b")
		r.lockBucket("/b")
		r.upload("/b/f", "content")
		r.fragmented(byMount, r.path("/b").Ino, "full", local.ExtentsPerTx)
		r.snapshot("s")
		r.ok(r.fs.Unlink(r.ctx, byRequest, r.path("/b").Ino, "f"))
		r.ok(r.fs.Unlink(r.ctx, byRequest, r.path("/b").Ino, "full"))
		r.restore(local.RestoreRequest{Snapshot: "s"})
		advanceUntil(t, c, "retention", func() bool { return r.isRetained("/b/f") && r.isRetained("/b/full") })
		r.holdsText("/b/f", "content")
		r.check()
	})
}

func (r *rig) fragmented(c *fsapi.Cred, dir fsapi.Ino, name string, extents int64) {
	_, f, err := r.fs.Create(r.ctx, c, dir, name, vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	for i := range extents {
		r.ok(f.Allocate(r.ctx, 0, i*8192, 4096))
	}
	r.ok(f.Close())
}

// interruptRestore takes the snapshot "s" of a file with many extents, and removes the file. It stops the request once that
// has created the name partial, and restarts the volume. It returns the file's attributes.
func (e *stoppingEngine) interruptRestore(r *rig, c *fsapi.Cred, dir fsapi.Ino, name, partial string, request local.RestoreRequest) fsapi.Attr {
	r.fragmented(c, dir, name, local.ExtentsPerTx+1)
	r.snapshot("s")
	want, err := r.fs.Lookup(r.ctx, c, dir, name)
	r.ok(err)
	r.ok(r.fs.Unlink(r.ctx, c, dir, name))

	e.stop.Store(new(func() bool {
		return r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) error {
			_, err := tx.Lookup(dir, partial)
			return err
		}) == nil
	}))
	_, err = r.fs.RestoreSnapshot(r.ctx, fsapi.Root, request, nil)
	e.stop.Store(nil)
	r.fails(fsapi.IO, err)
	r.ok(r.fs.Close(r.ctx))
	r.open(nil)
	return want
}

func newStoppingEngine(t *testing.T) *stoppingEngine {
	base, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return &stoppingEngine{Engine: base}
}

func TestRetentionWaitsForRestore(t *testing.T) {
	for rule, protect := range map[string]func(*rig, string){"policy": (*rig).retainBelow, "object lock": (*rig).lockBucket} {
		for partial, request := range map[string]local.RestoreRequest{
			"f":       {Snapshot: "s", Path: "/b"},
			".g.part": {Snapshot: "s", Path: "/b/f", To: "/b/g"},
		} {
			t.Run(rule+"/"+partial, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, engine := newManualClock(), newStoppingEngine(t)
					r := newRig(t, rigOptions{clock: c, engine: engine})
					r.mkdir("/b")
					protect(r, "/b")
					want := engine.interruptRestore(r, byMount, r.path("/b").Ino, "f", partial, request)
					later := c.Now().Add(time.Hour)
					advanceUntil(t, c, "the next hour", func() bool { return c.Now().After(later) })
					if size, retained := r.path("/b/"+partial).Size, r.isRetained("/b/"+partial); size == want.Size || retained {
						t.Fatalf("the file has %d of %d bytes; retained: %v", size, want.Size, retained)
					}

					r.restore(request)
					final := cmp.Or(request.To, "/b/f")
					if got := r.path(final); got.Size != want.Size || got.Used != want.Used || !got.Mtime.Equal(want.Mtime) {
						t.Errorf("restored %+v, want %+v", got, want)
					}
					advanceUntil(t, c, "retention", func() bool { return r.isRetained(final) })
					r.check()
				})
			})
		}
	}
}

func TestRepeatedRestoreCompletesOldVersion(t *testing.T) {
	engine, s3 := newStoppingEngine(t), &fsapi.Cred{Door: fsapi.ParseDoor("s3")}
	r := newRig(t, rigOptions{engine: engine})
	r.bucket("Enabled", local.Quota{})
	history, version := "/b/"+vfs.VersionsName+"/f", objectmeta.NewVersionName(time.Now(), "", false)
	_, err := r.fs.Batch(r.ctx, s3, []vfs.Op{{Kind: vfs.OpMkdir, Path: history, Parents: true}})
	r.ok(err)
	request := local.RestoreRequest{Snapshot: "s", Path: "/b"}
	want := engine.interruptRestore(r, s3, r.path(history).Ino, version, version, request)
	r.restore(request)
	if got := r.path(history + "/" + version); got.Size != want.Size || got.Used != want.Used {
		t.Errorf("restored %+v, want %+v", got, want)
	}
	r.check()
}
