package local_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// txSpy is an engine that counts transactions, and can call a hook once between the run of one and its commit.
type txSpy struct {
	kv.Engine
	runs, views  atomic.Int64
	beforeCommit atomic.Pointer[func()]
}

func (e *txSpy) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	return e.Engine.Update(ctx, o, func(tx kv.Tx) error {
		e.runs.Add(1)
		err := fn(tx)
		if hook := e.beforeCommit.Swap(nil); hook != nil {
			(*hook)()
		}
		return err
	})
}

func (e *txSpy) View(ctx context.Context, fn func(kv.Reader) error) error {
	e.views.Add(1)
	return e.Engine.View(ctx, fn)
}

func (r *rig) tryBatch(ops ...vfs.Op) error {
	_, err := r.fs.Batch(r.ctx, byRequest, ops)
	return err
}

func TestBatchLeavesTheRestOfTheVolumeAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, err := mem.Open(mem.Options{})
		if err != nil {
			t.Fatal(err)
		}
		spy := &txSpy{Engine: e}
		r := newRig(t, rigOptions{engine: spy, options: idle})
		r.bucket("Enabled", local.Quota{})
		r.upload("/b/f", "first")
		f := r.createIn(r.quotaDir(fsapi.RootIno, "other", local.Quota{Bytes: 1 << 20}), "f", rw)
		defer f.Close()
		r.write(f, []byte("fills the caches"), 0)
		synctest.Wait() // for the janitor

		for _, path := range []string{"/b/new", "/b/f", "/b/f"} {
			before := spy.runs.Load()
			r.upload(path, "content")
			if n := spy.runs.Load() - before; n != 1 {
				t.Errorf("the upload of %s ran %d transactions", path, n)
			}
		}
		before := spy.views.Load()
		r.write(f, []byte("x"), 0)
		if n := spy.views.Load() - before; n != 0 {
			t.Errorf("a write after the uploads read its policy or quota again, in %d transactions", n)
		}

		// With a lock on the whole volume, this would deadlock.
		spy.beforeCommit.Store(new(func() { r.upload("/other/g", "meanwhile") }))
		r.upload("/b/f", "last")
		r.holdsText("/other/g", "meanwhile")
		r.holdsText("/b/f", "last")
	})
}

func TestBatchFlushesBeforeItChangesQuotas(t *testing.T) {
	const uid = 1234
	for name, ops := range map[string][]vfs.Op{
		"move":  {{Kind: vfs.OpRename, Path: "f", To: "d/f"}},
		"chown": {{Kind: vfs.OpSetattr, Path: "f", Set: vfs.SetAttr{Uid: new(uint32(uid))}}},
		"move by way of a new directory": {
			{Kind: vfs.OpRename, Path: "f", To: "new/g", Parents: true},
			{Kind: vfs.OpRename, Path: "new/g", To: "d/sub/f", Parents: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, rigOptions{options: idle})
			r.quotaDir(fsapi.RootIno, "d", local.Quota{Bytes: 1000})
			r.ok(r.fs.SetOwnerQuota(fsapi.Root, fsapi.Owner{ID: uid}, local.Quota{Bytes: 1000}))
			r.ok(r.fs.CountUsage(r.ctx))
			f := r.create("f")
			defer f.Close()
			r.write(f, noise(1, 5000), 0)
			r.fails(fsapi.Quota, r.tryBatch(ops...))
		})
	}
}

// Batches and single calls race on a few names, with evictions. Afterwards the caches must agree with the metadata.
func TestConcurrentMutationsKeepTheCachesExact(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.bucket("Enabled", local.Quota{})
	r.mkdir("/p")
	var paths []string
	for _, dir := range []string{"/b", "/p", "/b/x", "/p/x"} {
		paths = append(paths, dir+"/x", dir+"/y", dir+"/z")
	}
	describe := func() (lines []string) {
		for _, p := range paths {
			a, err := vfs.Walk(r.ctx, r.fs, byRequest, p, false)
			lines = append(lines, fmt.Sprintln(p, a.Ino, a.Mode, a.Nlink, a.Size, a.Ctime.UnixNano(), err == nil))
		}
		return lines
	}
	for round := range 40 {
		var wg sync.WaitGroup
		for w := range 6 {
			wg.Go(func() {
				rnd := rand.New(rand.NewPCG(uint64(round), uint64(w)))
				for range 25 {
					switch err := r.mutateAtRandom(rnd, paths); fsapi.KindOf(err) {
					case fsapi.NotExist, fsapi.Exist, fsapi.NotDir, fsapi.IsDir, fsapi.NotEmpty, fsapi.Invalid, fsapi.NotPermitted:
					default:
						if err != nil {
							t.Errorf("round %d: %v", round, err)
						}
					}
				}
			})
		}
		wg.Wait()
		r.ok(r.fs.Syncfs(r.ctx))
		cached := describe()
		r.ok(r.fs.DropCaches(r.ctx))
		if stored := describe(); !slices.Equal(cached, stored) {
			t.Fatalf("round %d: cached\n%s\nstored\n%s", round, cached, stored)
		}
	}
	r.check()
}

func (r *rig) mutateAtRandom(rnd *rand.Rand, paths []string) error {
	pick := func() string { return paths[rnd.IntN(len(paths))] }
	if rnd.IntN(2) == 0 {
		kinds := []vfs.OpKind{vfs.OpPut, vfs.OpPut, vfs.OpRemove, vfs.OpRename, vfs.OpLink, vfs.OpSetattr}
		ops := make([]vfs.Op, 1+rnd.IntN(3))
		for i := range ops {
			ops[i] = vfs.Op{
				Kind: kinds[rnd.IntN(len(kinds))], Path: pick(), To: pick(), Parents: true,
				Data: noise(1, rnd.IntN(100)), Set: vfs.SetAttr{Mode: new(rnd.Uint32N(0o1000))},
			}
		}
		return r.tryBatch(ops...)
	}
	dir, name, err := vfs.WalkParent(r.ctx, r.fs, byMount, pick())
	to, toName, errTo := vfs.WalkParent(r.ctx, r.fs, byMount, pick())
	switch n := rnd.IntN(8); {
	case err != nil || errTo != nil:
	case n == 0:
		err = r.fs.DropCaches(r.ctx)
	case n == 1:
		err = r.fs.Rmdir(r.ctx, byMount, dir.Ino, name)
	case n < 4:
		err = r.fs.Unlink(r.ctx, byMount, dir.Ino, name)
	case n < 6:
		err = r.fs.Rename(r.ctx, byMount, dir.Ino, name, to.Ino, toName, vfs.RenameFlags(rnd.IntN(3)))
	default:
		var f vfs.File
		if _, f, err = r.fs.Create(r.ctx, byMount, dir.Ino, name, vfs.NewNode{Mode: 0o644}, rw); err == nil {
			_, err = f.WriteAt(r.ctx, []byte("dirty"), rnd.Int64N(200))
			f.Close()
		}
	}
	if errors.Is(err, fsapi.Stale) { // a directory was removed after its lookup
		return nil
	}
	return err
}
