package remote_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/relay"
	"github.com/strakefs/strake/test/harness"
)

// putRandom replaces the file "f".
func (r *rig) putRandom(fs vfs.FS, size int, seed byte) (fsapi.Ino, []byte) {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	attrs, err := fs.Batch(r.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "f", Data: data}})
	r.ok(err)
	return attrs[0].Ino, data
}

func (r *rig) openStable(fs vfs.FS, ino fsapi.Ino) vfs.File {
	_, err := fs.Getattr(r.Context(), ino) // so that a small file is opened from the cache
	r.ok(err)
	f, err := fs.Open(r.Context(), fsapi.Root, ino, vfs.OpenRead|vfs.OpenStable)
	r.ok(err)
	return f
}

func readsAs(ctx context.Context, f vfs.File, want []byte) error {
	got := make([]byte, len(want))
	n, err := f.ReadAt(ctx, got, 0)
	if err == nil && !bytes.Equal(got[:n], want) {
		err = fmt.Errorf("read %d other bytes", n)
	}
	return err
}

// TestStableAtAnotherNode: a handle keeps its version, whether its bytes come from the cache, the server or the drives.
func TestStableAtAnotherNode(t *testing.T) {
	for _, size := range []int{100, 1 << 20} {
		r, ctx := newRig(t), t.Context()
		writer := r.client(nil)
		for _, fs := range []vfs.FS{r.client(nil), r.client(by(relay.Options{
			Pool: rpc.NewPool(8 << 20), Dial: r.dial, IdleTimeout: rpc.IdleTimeout,
			Open: func(context.Context, *vfs.Layout) (relay.Reader, error) { return r.blob, nil },
		}))} {
			ino, old := r.putRandom(writer, size, 1)
			f := r.openStable(fs, ino)
			r.putRandom(writer, size, 2)
			r.ok(readsAs(ctx, f, old))
			_, dst, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "copy", vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite|vfs.OpenTrunc)
			r.ok(err)
			r.ok(vfs.CopyContent(ctx, f, 0, dst, 0, int64(size)))
			r.ok(errors.Join(readsAs(ctx, dst, old), dst.Close(), f.Close()))
		}
	}
}

// TestStableFails: a write in place is an error and never a mix. A replaced file outlasts a restart.
func TestStableFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		fs := r.client(nil)
		ino, old := r.putRandom(fs, 1<<20, 1)
		overwritten := r.openStable(fs, ino)
		ino, current := r.putRandom(fs, 1<<20, 2)
		untouched := r.openStable(fs, ino)
		r.crash()
		r.start()
		r.ok(readsAs(ctx, overwritten, old))
		r.ok(readsAs(ctx, untouched, current))
		w, err := fs.Open(ctx, fsapi.Root, ino, vfs.OpenWrite)
		r.ok(err)
		_, err = w.WriteAt(ctx, []byte("changed"), 0)
		r.ok(err)
		if err := readsAs(ctx, untouched, current); !errors.Is(err, vfs.ErrChanged) {
			t.Errorf("after a write: %v", err)
		}
		r.ok(errors.Join(w.Close(), untouched.Close(), overwritten.Close()))
	})
}

// TestReplacedNameIsNeverMissing: the server reports a rename over a file as a removal and a rename, and the cache must
// not answer from the state between them.
func TestReplacedNameIsNeverMissing(t *testing.T) {
	harness.Slow(t)
	r, ctx := newRig(t), t.Context()
	fs := r.client(nil)
	r.putRandom(fs, 1, 1)
	var done atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer done.Store(true)
	wg.Go(func() {
		for !done.Load() {
			if _, err := fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, "f"); err != nil {
				t.Error(err)
				return
			}
			runtime.Gosched()
		}
	})
	for range 2000 {
		r.putRandom(fs, 1, 1)
		_, err := fs.Mknod(ctx, fsapi.Root, fsapi.RootIno, "new", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600})
		r.ok(err)
		r.ok(fs.Rename(ctx, fsapi.Root, fsapi.RootIno, "new", fsapi.RootIno, "f", 0))
	}
}
