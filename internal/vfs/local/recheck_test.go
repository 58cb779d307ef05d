package local_test

import (
	"cmp"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// The put commits after the truncation has found that there is no version to preserve.
func TestEarlierTruncateCannotCutAnUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		r.bucket("Enabled", local.Quota{})
		r.upload("/b/f", "first")
		ino := r.path("/b/f").Ino
		_, err := r.fs.Setattr(r.ctx, byMount, ino, vfs.SetAttr{Size: new(int64(4))})
		r.ok(err)
		synctest.Wait()
		spy.afterView.Store(hookOf(func() { r.upload("/b/f", "second") }))
		if _, err = r.fs.Setattr(r.ctx, byMount, ino, vfs.SetAttr{Size: new(int64(3))}); fsapi.KindOf(err) != fsapi.Stale {
			r.ok(err)
		}
		r.holdsText("/b/f", "second")
		r.ok(r.fs.Syncfs(r.ctx))
		r.check()
	})
}

func TestTouchFailsIfTheFileBecomesImmutableMeanwhile(t *testing.T) {
	for want, protect := range map[fsapi.Kind]func(*rig, fsapi.Ino) error{
		fsapi.ReadOnly: func(r *rig, _ fsapi.Ino) error { return r.fs.Freeze(r.ctx) },
		fsapi.Immutable: func(r *rig, ino fsapi.Ino) error {
			return r.fs.SetRetention(r.ctx, fsapi.Root, ino, policy.Retained{Hold: true}, policy.Override{})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, spy := newSpiedRig(t)
			r.bucket("Enabled", local.Quota{})
			r.upload("/b/f", "content")
			ino := r.path("/b/f").Ino
			r.fs.VolumeChanged() // Setattr reads the bucket again, after its checks
			synctest.Wait()
			spy.afterView.Store(hookOf(func() { r.ok(protect(r, ino)) }))
			_, err := r.fs.Setattr(r.ctx, byMount, ino, vfs.SetAttr{TouchMtime: true})
			r.fails(want, err)
		})
	}
}

func TestConcurrentBatchesKeepAnInodeQuota(t *testing.T) {
	for name, limit := range map[string]func(*rig) error{
		"directory": func(r *rig) error { return r.fs.SetQuota(r.ctx, fsapi.Root, r.path("/q").Ino, local.Quota{Inodes: 3}) },
		"user": func(r *rig) error {
			return r.fs.SetOwnerQuota(fsapi.Root, fsapi.Owner{ID: byRequest.Uid}, local.Quota{Inodes: 1})
		},
	} {
		for _, afterRestart := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				r, spy := newSpiedRig(t)
				for _, dir := range []string{"/q", "/q/a", "/q/b"} {
					r.mkdir(dir)
				}
				r.ok(limit(r))
				r.ok(r.fs.CountUsage(r.ctx))
				synctest.Wait()
				other, done := overtake(func() error { return r.tryBatch(vfs.Op{Kind: vfs.OpPut, Path: "q/b/f"}) })
				if spy.beforeCommit.Store(other); afterRestart {
					spy.beforeCommit.Store(hookOf(func() { spy.beforeCommit.Store(other) }))
				}
				first := r.tryBatch(vfs.Op{Kind: vfs.OpPut, Path: "q/a/f"})
				if spy.beforeCommit.Swap(nil) != nil {
					(*other)()
				}
				second := <-done
				if (first == nil) == (second == nil) {
					t.Fatalf("%s quota with room for one: got %v and %v", name, first, second)
				}
				r.fails(fsapi.Quota, cmp.Or(first, second))
			})
		}
	}
}

// lazyEngine reports a batch as durable only after Sync.
type lazyEngine struct {
	kv.Engine
	durable atomic.Uint64
}

func (e *lazyEngine) DurableSeq() kv.Seq { return kv.Seq(e.durable.Load()) }

func (e *lazyEngine) Sync(ctx context.Context) error {
	e.durable.Store(uint64(e.LastSeq()))
	return e.Engine.Sync(ctx)
}

func TestAwaitDurableSyncsAnInodeLoadedByLookup(t *testing.T) {
	base, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t, rigOptions{engine: &lazyEngine{Engine: base}, options: idle})
	r.mkdir("/d")
	seq := r.meta.LastSeq()
	r.ok(r.fs.DropCaches(r.ctx))
	r.ok(r.fs.AwaitDurable(r.ctx, r.path("/d").Ino))
	if !r.meta.IsDurable(seq) {
		t.Error("the directory is not durable")
	}
}

// D9: a lookup waits for what its result depends on, and not for the creation of other names.
func TestAwaitLookup(t *testing.T) {
	base, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t, rigOptions{engine: &lazyEngine{Engine: base}, options: idle})
	r.mkdir("/d")
	dir := r.path("/d").Ino
	create := func(name string) {
		_, err := r.fs.Mknod(r.ctx, fsapi.Root, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory})
		r.ok(err)
	}
	waits := func(what string, found fsapi.Ino, want bool) {
		t.Helper()
		r.ok(r.fs.AwaitLookup(r.ctx, dir, found))
		if got := r.meta.IsDurable(r.meta.LastSeq()); got != want {
			t.Errorf("%s: waited: %v", what, got)
		}
	}
	create("old")
	waits("in a directory that is not durable", 0, true)
	create("a")
	create("b")
	waits("a missing name", 0, false)
	waits("an old name", r.path("/d/old").Ino, false)
	waits("a new name", r.path("/d/b").Ino, true)
	r.ok(r.fs.Rmdir(r.ctx, fsapi.Root, dir, "a"))
	create("c")
	waits("a removed name", 0, true)
	r.ok(r.fs.Rename(r.ctx, fsapi.Root, dir, "b", fsapi.RootIno, "b", 0))
	create("e")
	waits("a name that has moved away", 0, true)
}

// Loading an inode that is durable needs no sync, even if changes of others are not.
func TestLoadedInodeIsDurableBesideAWriter(t *testing.T) {
	base, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t, rigOptions{engine: &lazyEngine{Engine: base}, options: idle})
	paths := map[fsapi.Ino]string{}
	for _, p := range []string{"/a", "/b", "/c", "/d"} { // several, as a hash collision can make any one look changed
		r.mkdir(p)
		paths[r.path(p).Ino] = p
	}
	r.ok(r.meta.Sync(r.ctx))
	r.mkdir("/new")
	unsynced := r.path("/new").Ino
	paths[unsynced] = "/new"
	for _, byName := range []bool{true, false} {
		r.ok(r.fs.DropCaches(r.ctx))
		anyDurable := false
		for ino, p := range paths {
			if byName {
				r.path(p)
			}
			_, err := r.fs.Getattr(r.ctx, ino)
			r.ok(err)
			anyDurable = anyDurable || r.fs.IsDurable(ino)
		}
		if !anyDurable || r.fs.IsDurable(unsynced) || r.fs.IsDurable(fsapi.RootIno) {
			t.Errorf("by name %v: durable are old directories %v, the new one %v, its parent %v", byName, anyDurable, r.fs.IsDurable(unsynced), r.fs.IsDurable(fsapi.RootIno))
		}
	}
}

func TestReadErrorIsNotADeletedSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base, err := mem.Open(mem.Options{})
		if err != nil {
			t.Fatal(err)
		}
		e := &flakyEngine{Engine: base}
		r := newRig(t, rigOptions{engine: e, options: idle})
		r.snapshot("s")
		root := r.path("/" + vfs.VirtualName + "/snapshots/s").Ino
		synctest.Wait()
		for n := int64(1); ; n++ {
			e.left.Store(n)
			_, err := r.fs.Lookup(r.ctx, fsapi.Root, root, "missing")
			if e.left.Swap(0) > 0 {
				r.fails(fsapi.NotExist, err)
				return
			}
			r.fails(fsapi.IO, err)
		}
	})
}
