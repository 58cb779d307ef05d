package local_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// The call has found the file's parent, which is gone when it reads that directory's policy or quota.
func TestDirtyFileSurvivesTheRemovalOfItsFormerDirectory(t *testing.T) {
	for name, call := range map[string]func(*rig, vfs.File){
		"flush": func(r *rig, _ vfs.File) { r.ok(r.fs.FlushAll()) },
		"write": func(r *rig, f vfs.File) { r.write(f, []byte("d"), 0) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, spy := newSpiedRig(t)
				dir := r.quotaDir(fsapi.RootIno, "d", local.Quota{Inodes: 10})
				r.ok(r.fs.SetPolicy(r.ctx, fsapi.Root, dir, policy.Policy{Atime: policy.NoAtime}))
				f := r.createIn(dir, "f", rw)
				defer f.Close()
				r.write(f, []byte("dirty"), 0)
				r.fs.VolumeChanged()
				synctest.Wait()
				spy.beforeView.Store(hookOf(func() {
					r.batch(vfs.Op{Kind: vfs.OpRename, Path: "d/f", To: "f"}, vfs.Op{Kind: vfs.OpRemove, Path: "d"})
				}))
				call(r, f)
				r.holdsText("/f", "dirty")
			})
		})
	}
}

func TestFileThatMovesDuringAWriteGetsItsNewQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		r.quotaDir(fsapi.RootIno, "d", local.Quota{Bytes: 1000})
		f := r.create("f")
		defer f.Close()
		r.fs.VolumeChanged()
		synctest.Wait()
		spy.afterView.Store(hookOf(func() { r.mv("/f", "/d/f") }))
		r.write(f, []byte("x"), 0)
		_, err := f.WriteAt(r.ctx, noise(1, 5000), 0)
		r.fails(fsapi.Quota, err)
	})
}

func TestFileThatMovesDuringAnFsyncGetsItsNewPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		dir := r.quotaDir(fsapi.RootIno, "scratch", local.Quota{})
		f := r.createIn(dir, "f", rw)
		defer f.Close()
		r.ok(r.fs.SetPolicy(r.ctx, fsapi.Root, dir, policy.Policy{Ack: policy.AckAsync}))
		synctest.Wait()
		spy.afterView.Store(hookOf(func() { r.mv("/scratch/f", "/f") }))
		r.ok(f.Sync(r.ctx, false))
		r.write(f, []byte("data"), 0)
		r.ok(f.Sync(r.ctx, false))
		if size := r.storedSize(f); size != 4 {
			t.Errorf("fsync stored %d of 4 bytes", size)
		}
	})
}

func TestBatchReturnsTheCounterOfItsOwnContent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		r.mkdir("/d")
		synctest.Wait()
		spy.afterCommit.Store(hookOf(func() { r.batch(vfs.Op{Kind: vfs.OpSetattr, Path: "d/f", Set: vfs.SetAttr{Size: new(int64(3))}}) }))
		attrs, err := r.fs.Batch(r.ctx, byRequest, []vfs.Op{{Kind: vfs.OpPut, Path: "d/f", Data: []byte("first")}})
		r.ok(err)
		r.fails(fsapi.Precondition, r.tryBatch(vfs.Op{Kind: vfs.OpRemove, Path: "d/f", IfChange: attrs[0].Change}))
	})
}

// overtake returns a hook that starts call and lets it run ahead, unless it blocks on a mutex. synctest.Wait cannot wait
// for that.
func overtake(call func() error) (hook *func(), result <-chan error) {
	done := make(chan error, 1)
	return hookOf(func() {
		go func() { done <- call() }()
		for i := 0; i < 20_000 && len(done) == 0; i++ {
			runtime.Gosched()
		}
	}), done
}

// A user's rights depend on the path of a file. If a listing showed a new version while its node still had the hidden
// name of the upload, opening it would be denied, and an archive would leave it out.
func TestListedFileHasItsNewName(t *testing.T) {
	for name, list := range map[string]func(context.Context, vfs.Dir, func(fsapi.Dirent) bool) error{
		"Read": func(ctx context.Context, d vfs.Dir, fn func(fsapi.Dirent) bool) error {
			return d.Read(ctx, vfs.AfterDots, true, fn)
		},
		"ReadNames": func(ctx context.Context, d vfs.Dir, fn func(fsapi.Dirent) bool) error {
			return d.ReadNames(ctx, "", "", func(e fsapi.Dirent, _ []byte) bool { return fn(e) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, spy := newSpiedRig(t)
				r.mkdir("/d")
				r.upload("/staged", "new")
				dir, err := r.fs.OpenDir(r.ctx, fsapi.Root, r.path("/d").Ino)
				r.ok(err)
				defer dir.Close()
				synctest.Wait()
				var listed string
				hook, result := overtake(func() error {
					return list(r.ctx, dir, func(e fsapi.Dirent) bool {
						_, listed, _ = r.fs.Parent(r.ctx, e.Ino)
						return false
					})
				})
				spy.afterCommit.Store(hook)
				r.mv("/staged", "/d/f")
				if r.ok(<-result); listed != "f" {
					t.Errorf("the file that is listed as f has the name %q", listed)
				}
			})
		})
	}
}

// ETags and stable handles rest on the content version.
func TestTouchDuringAPutKeepsTheNewContentVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, spy := newSpiedRig(t)
		r.upload("/f", "old")
		old := r.path("/f")
		synctest.Wait()
		touch, touched := overtake(func() error {
			_, err := r.fs.Setattr(r.ctx, byMount, old.Ino, vfs.SetAttr{TouchMtime: true})
			return err
		})
		spy.beforeCommit.Store(touch)
		r.upload("/f", "new")
		err := <-touched
		a := r.path("/f")
		if a.Ino == old.Ino || fsapi.KindOf(err) != fsapi.Stale { // a touch that loses the race may find the replaced inode gone
			r.ok(err)
		}
		if a.HasContent(old.ContentStamp()) {
			t.Error("the new content has the version of the old")
		}
	})
}

// A file that is open for writing enters history as a clone, and stays writable.
func TestFileOpenedDuringItsRemovalStaysOutOfHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hooked := &hookedBlob{}
		r, spy := newSpiedRig(t)
		r.ok(r.fs.Close(r.ctx))
		r.open(func(o *local.Options) { hooked.Blob, o.Blob = o.Blob, hooked })
		r.bucket("Enabled", local.Quota{})
		var ino fsapi.Ino
		hooked.finish.Store(hookOf(func() error { // too late for the batch to lock the file in advance
			r.upload("/b/f", "version")
			ino = r.path("/b/f").Ino
			return nil
		}))
		var f vfs.File
		open, opened := overtake(func() (err error) {
			f, err = r.fs.Open(r.ctx, byMount, ino, rw)
			return err
		})
		beforeCommit := false
		spy.atMarker.Store(hookOf(func() {
			(*open)()
			beforeCommit = len(opened) > 0
		}))
		r.ok(r.tryBatch(vfs.Op{Kind: vfs.OpRemove, Path: "b/f"}, vfs.Op{Kind: vfs.OpPut, Path: "marker", Data: []byte("x")}))
		err := <-opened
		if err == nil {
			defer f.Close()
			_, err = f.WriteAt(r.ctx, []byte("V"), 0)
		}
		if beforeCommit {
			r.ok(err)
		} else {
			r.fails(fsapi.NotPermitted, err)
		}
	})
}

// hookedBlob calls a hook before the next BlobBatch.Finish, which fails if the hook does.
type hookedBlob struct {
	local.Blob
	finish atomic.Pointer[func() error]
}

type hookedBatch struct {
	local.BlobBatch
	blob *hookedBlob
}

func (b *hookedBlob) NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) local.BlobBatch {
	return hookedBatch{b.Blob.NewBatch(ctx, vol, c), b}
}

func (b hookedBatch) Finish(ctx context.Context, mode blob.Mode) (*fsapi.StoredData, error) {
	if hook := b.blob.finish.Swap(nil); hook != nil {
		if err := (*hook)(); err != nil {
			b.Abort()
			return nil, err
		}
	}
	return b.BlobBatch.Finish(ctx, mode)
}

// The flusher has locked c for its next batch when that of a and b fails. The mutation gets a, and waits for c.
func TestFailedFlushDoesNotDeadlockWithABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hooked := &hookedBlob{}
		r := newRig(t, rigOptions{options: func(o *local.Options) { hooked.Blob, o.Blob, o.FlushAge = o.Blob, hooked, time.Hour }})
		for _, name := range []string{"a", "b", "c"} {
			f := r.create(name)
			r.write(f, []byte("dirty"), 0)
			r.ok(f.Close())
		}
		r.ok(r.fs.SetPolicy(r.ctx, fsapi.Root, r.path("/c").Ino, policy.Policy{Atime: policy.StrictAtime}))
		done := make(chan error, 1)
		hooked.finish.Store(hookOf(func() error {
			go func() { done <- r.tryBatch(vfs.Op{Kind: vfs.OpPut, Path: "a"}, vfs.Op{Kind: vfs.OpPut, Path: "c"}) }()
			synctest.Wait()
			return fsapi.TimedOut
		}))
		defer time.AfterFunc(time.Minute, func() { panic("deadlock") }).Stop()
		r.ok(r.fs.FlushAll())
		r.ok(<-done)
		r.holdsText("/b", "dirty")
	})
}

// Each worker writes its own files through handles, while all move, link, replace and remove the names.
func TestOpenFilesKeepTheirBytesAmidMutations(t *testing.T) {
	r := newRig(t, rigOptions{options: func(o *local.Options) { o.CachedInodes, o.FlushAge, o.Linger = 1, time.Millisecond, time.Millisecond }})
	r.bucket("Enabled", local.Quota{})
	r.mkdir("/t")
	r.ok(r.fs.SetPolicy(r.ctx, fsapi.Root, r.path("/t").Ino, policy.Policy{Trash: time.Hour}))
	var paths []string
	for _, dir := range []string{"/b", "/t", "/p", "/b/x", "/t/x", "/p/x"} {
		paths = append(paths, dir+"/x", dir+"/y")
	}
	for round := range 6 {
		var wg sync.WaitGroup
		for w := range 6 {
			wg.Go(func() {
				rnd := rand.New(rand.NewPCG(uint64(round), uint64(w)))
				for i := range 4 {
					if err := r.writeAmidMutations(rnd, fmt.Sprint("new", round, w, i), paths); err != nil {
						t.Errorf("round %d: %v", round, err)
					}
				}
			})
		}
		wg.Wait()
		r.check()
		cached := r.image("/")
		r.ok(r.fs.Syncfs(r.ctx))
		r.ok(r.fs.DropCaches(r.ctx))
		r.same("cached tree", cached, r.image("/"))
	}
}

// writeAmidMutations creates a file, moves it to one of paths, and checks its content after each of a few appends.
func (r *rig) writeAmidMutations(rnd *rand.Rand, name string, paths []string) error {
	_, f, err := r.fs.Create(r.ctx, byMount, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, rw)
	if err != nil {
		return err
	}
	defer f.Close()
	pick := func() string { return paths[rnd.IntN(len(paths))] }
	kinds := []vfs.OpKind{vfs.OpRemove, vfs.OpRename, vfs.OpRename, vfs.OpLink}
	ops := []vfs.Op{{Kind: vfs.OpRename, Path: name, To: pick(), Parents: true}}
	var want []byte
	for range 8 {
		more := noise(rnd.Uint64(), 1+rnd.IntN(1000))
		if _, err := f.WriteAt(r.ctx, more, int64(len(want))); err != nil {
			return fmt.Errorf("write: %w", err)
		}
		want = append(want, more...)
		switch err := r.tryBatch(ops...); fsapi.KindOf(err) {
		case fsapi.NotExist, fsapi.Exist, fsapi.NotDir, fsapi.IsDir, fsapi.NotEmpty, fsapi.Invalid, fsapi.NotPermitted:
		default:
			if err != nil {
				return fmt.Errorf("batch: %w", err)
			}
		}
		ops = make([]vfs.Op, 1+rnd.IntN(2))
		for i := range ops {
			ops[i] = vfs.Op{Kind: kinds[rnd.IntN(len(kinds))], Path: pick(), To: pick(), Parents: true}
		}
		if err := r.maintainAtRandom(rnd); err != nil {
			return err
		}
		got := make([]byte, len(want)+1)
		n, err := f.ReadAt(r.ctx, got, 0)
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}
		if !bytes.Equal(got[:n], want) {
			return fmt.Errorf("the %d bytes of inode %d differ from the %d written", n, f.Ino(), len(want))
		}
	}
	return nil
}

func (r *rig) maintainAtRandom(rnd *rand.Rand) (err error) {
	switch rnd.IntN(6) {
	case 0:
		err = r.fs.DropCaches(r.ctx)
	case 1:
		err = r.fs.FlushAll()
	case 2:
		_, err = r.fs.EmptyTrash(r.ctx, 0, time.Time{})
	case 3:
		r.fs.ReclaimNow()
	case 4:
		r.fs.VolumeChanged()
	}
	return err
}
