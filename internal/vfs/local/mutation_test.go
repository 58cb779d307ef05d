package local_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// txSpy is an engine that counts transactions, and calls each hook once.
type txSpy struct {
	kv.Engine
	runs, views   atomic.Int64
	afterSnapshot atomic.Pointer[func()]
	atMarker      atomic.Pointer[func()] // when the name "marker" is stored
	beforeCommit  atomic.Pointer[func()]
	afterCommit   atomic.Pointer[func()]
	beforeView    atomic.Pointer[func()]
	afterView     atomic.Pointer[func()]
}

type spiedTx struct {
	kv.Tx
	spy *txSpy
}

func (tx spiedTx) Put(key, value []byte) {
	if bytes.HasSuffix(key, []byte("marker")) {
		if hook := tx.spy.atMarker.Swap(nil); hook != nil {
			(*hook)()
		}
	}
	tx.Tx.Put(key, value)
}

func (e *txSpy) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	defer func() {
		if hook := e.afterCommit.Swap(nil); hook != nil {
			(*hook)()
		}
	}()
	return e.Engine.Update(ctx, o, func(tx kv.Tx) error {
		e.runs.Add(1)
		if hook := e.afterSnapshot.Swap(nil); hook != nil {
			if err := tx.PeekScan([]byte{1}, []byte{0xf0}, func(_, _ []byte) (bool, error) { return false, nil }); err != nil {
				return err
			}
			(*hook)()
		}
		err := fn(spiedTx{tx, e})
		if hook := e.beforeCommit.Swap(nil); hook != nil {
			(*hook)()
		}
		return err
	})
}

func (e *txSpy) View(ctx context.Context, fn func(kv.Reader) error) error {
	e.views.Add(1)
	if hook := e.beforeView.Swap(nil); hook != nil {
		(*hook)()
	}
	if hook := e.afterView.Swap(nil); hook != nil {
		defer (*hook)()
	}
	return e.Engine.View(ctx, fn)
}

func newSpiedRig(t *testing.T) (*rig, *txSpy) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	spy := &txSpy{Engine: e}
	return newRig(t, rigOptions{engine: spy, options: idle}), spy
}

func (r *rig) tryBatch(ops ...vfs.Op) error {
	_, err := r.fs.Batch(r.ctx, byRequest, ops)
	return err
}

// Another call can change a new file, and its node be evicted, before the creator has cached it.
func TestLateCreatorCachesNoOutdatedInode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		r.mkdir("/d")
		synctest.Wait() // for the janitor
		spy.afterCommit.Store(hookOf(func() {
			r.ok(r.tryBatch(vfs.Op{Kind: vfs.OpSetattr, Path: "/d/f", Set: vfs.SetAttr{Size: new(int64(3))}}))
			r.ok(r.fs.DropCaches(r.ctx))
		}))
		r.upload("/d/f", "first")
		r.holdsText("/d/f", "fir")
	})
}

// The janitor can free a removed file before the removal has updated the caches.
func TestRemovedFileIsStaleNotBare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		r.upload("/f", "content")
		r.setxattr("/f", "user.tag", "x")
		ino := r.path("/f").Ino
		synctest.Wait() // for the janitor
		var err error
		spy.afterCommit.Store(hookOf(func() {
			r.fs.ReclaimNow()
			_, err = r.fs.Getxattr(r.ctx, fsapi.Root, ino, "user.tag")
		}))
		r.ok(r.tryBatch(vfs.Op{Kind: vfs.OpRemove, Path: "f"}))
		r.fails(fsapi.Stale, err)
	})
}

// blobSpy counts the blob batches that are begun.
type blobSpy struct {
	local.Blob
	batches int
}

func (b *blobSpy) NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) local.BlobBatch {
	b.batches++
	return b.Blob.NewBatch(ctx, vol, c)
}

func TestRefusedBatchWritesNoSegment(t *testing.T) {
	spy := &blobSpy{}
	r := newRig(t, rigOptions{options: func(o *local.Options) {
		spy.Blob, o.Blob = o.Blob, spy
		o.FreeSpace = func(context.Context, []policy.Copy) (local.FreeSpace, error) {
			return local.FreeSpace{AllCopies: 2 << 20, MinCopies: 2 << 20}, nil
		}
	}})
	r.fails(fsapi.NotExist, r.tryBatch(vfs.Op{Kind: vfs.OpPut, Path: "missing/f", Data: noise(1, 600<<10)}))
	r.fails(fsapi.NoSpace, r.tryBatch(vfs.Op{Kind: vfs.OpPut, Path: "f", Data: noise(1, 1<<20)}))
	if spy.batches != 0 {
		t.Errorf("%d blob batches were begun", spy.batches)
	}
}

func TestBatchLeavesTheRestOfTheVolumeAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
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
		spy.beforeCommit.Store(hookOf(func() { r.upload("/other/g", "meanwhile") }))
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

// The snapshot still has the size 0, and the engine does not validate a transaction that writes nothing.
func TestBatchTruncatesAFileThatIsFlushedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		f := r.create("f")
		defer f.Close()
		r.write(f, []byte("dirty"), 0)
		synctest.Wait()
		spy.afterSnapshot.Store(hookOf(func() { r.ok(f.Sync(r.ctx, false)) }))
		r.batch(vfs.Op{Kind: vfs.OpSetattr, Path: "f", Set: vfs.SetAttr{Size: new(int64(0))}})
		r.wants(f, nil)
	})
}

// Only the holder of a write delegation knows the size.
func TestBatchRecallsBeforeItTruncatesToTheSameSize(t *testing.T) {
	r := newClaimRig(t, time.Hour)
	r.ok(r.delegate(r.ino, vfs.LockWrite))
	done := r.recalls(func() error {
		return r.tryBatch(vfs.Op{Kind: vfs.OpSetattr, Path: "f", Set: vfs.SetAttr{Size: new(int64(len("old")))}})
	})
	f, err := r.fs.Open(r.ctx, &fsapi.Cred{Client: 1}, r.ino, rw)
	r.ok(err)
	r.write(f, []byte("new and longer"), 0)
	r.ok(f.Close())
	r.ok(r.delegate(r.ino, vfs.LockNone))
	r.ok(<-done)
	r.holdsText("/f", "new")
}

// The file is locked when the batch removes it, and free again before the batch ends.
func TestOpenFileSurvivesAContendedRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		r.mkdir("/d")
		r.upload("/d/f", "still needed")
		f := r.createIn(r.path("/d").Ino, "f", rw)
		defer f.Close()
		synctest.Wait()

		release, released := make(chan struct{}), make(chan error)
		spy.beforeCommit.Store(hookOf(func() { <-release }))
		go func() { released <- r.fs.Removexattr(r.ctx, fsapi.Root, f.Ino(), "user.missing") }()
		synctest.Wait()
		spy.atMarker.Store(hookOf(func() {
			close(release)
			r.fails(fsapi.NoAttr, <-released)
		}))
		r.batch(
			vfs.Op{Kind: vfs.OpRename, Path: "d", To: "e"}, // so that the file is not locked in advance
			vfs.Op{Kind: vfs.OpRemove, Path: "e/f"},
			vfs.Op{Kind: vfs.OpMkdir, Path: "marker"},
		)
		time.Sleep(time.Hour) // for the janitor
		r.wants(f, []byte("still needed"))
	})
}

func TestCloseDuringUnlinkLeavesNoOrphan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		f := r.create("f")
		synctest.Wait()
		spy.beforeCommit.Store(hookOf(func() { r.ok(f.Close()) }))
		r.ok(r.fs.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "f"))
		time.Sleep(time.Minute)
		if _, u, err := r.fs.Quota(r.ctx, fsapi.RootIno); err != nil || u.Inodes != 1 {
			t.Errorf("only the root is left, and the usage is %+v, %v", u, err)
		}
	})
}

func TestRefusedBatchMakesNothingLinger(t *testing.T) {
	r := newRig(t, rigOptions{options: func(o *local.Options) { o.Linger = time.Hour }})
	r.upload("/f", "old")
	r.upload("/g", "new")
	ino := r.path("/f").Ino
	r.fails(fsapi.NotExist, r.tryBatch(vfs.Op{Kind: vfs.OpRename, Path: "g", To: "f"}, vfs.Op{Kind: vfs.OpRemove, Path: "missing"}))
	r.rm("/f")
	_, err := r.fs.Open(r.ctx, fsapi.Root, ino, vfs.OpenRead|vfs.OpenReplaced)
	r.fails(fsapi.Stale, err)
}

// Programs such as SQLite pass O_CREAT even if they only read.
func TestCreateOpensAnExistingFileWhileWritesFail(t *testing.T) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	failing := &countdownEngine{Engine: e}
	failing.left.Store(1 << 30)
	r := newRig(t, rigOptions{engine: failing, options: idle})
	r.upload("/f", "text")
	failing.left.Store(0)
	f := r.createIn(fsapi.RootIno, "f", vfs.OpenRead)
	defer f.Close()
	r.wants(f, []byte("text"))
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

// hookOf returns a pointer to fn. With new(fn), staticcheck misses the variables that fn uses.
func hookOf[F any](fn F) *F { return &fn }
