package remote_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// TestTimesOutliveRestart sets the time of a file, and then its size. A restart of the server, after which the client does both again,
// changes nothing.
func TestTimesOutliveRestart(t *testing.T) {
	for name, size := range map[string]int64{"another size": 3, "the same size": 5} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				fs := r.client(nil)
				a := put(t, fs, "f", "first")
				r.ok(fs.Syncfs(t.Context()))
				old := time.Unix(1e9, 0)
				_, err := fs.Setattr(t.Context(), fsapi.Root, a.Ino, vfs.SetAttr{Mtime: &old})
				r.ok(err)
				want, err := fs.Setattr(t.Context(), fsapi.Root, a.Ino, vfs.SetAttr{Size: &size})
				r.ok(err)
				if want.Mtime.Equal(old) != (size == a.Size) {
					t.Fatalf("changed at %v", want.Mtime)
				}
				r.stop()
				r.start()
				if got, err := fs.Getattr(t.Context(), a.Ino); err != nil || got.Size != size || !got.Mtime.Equal(want.Mtime) {
					t.Errorf("%d bytes, changed at %v, not at %v, %v", got.Size, got.Mtime, want.Mtime, err)
				}
			})
		})
	}
}

// TestVolumeRenamedMeanwhile: a client that comes back after a restart gets its volume, whatever has that one's name now.
func TestVolumeRenamedMeanwhile(t *testing.T) {
	r := newRig(t)
	fs := r.client(nil)
	a := put(t, fs, "f", "first")
	r.stop()
	r.renamed = true
	r.start()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if got, err := fs.Getattr(ctx, a.Ino); err != nil || got.Size != a.Size {
		t.Errorf("%d bytes, %v", got.Size, err)
	}
}

// TestVolumeRenamedSessionLost: so does one that has lost its session.
func TestVolumeRenamedSessionLost(t *testing.T) {
	r := newRig(t)
	fs := r.client(nil)
	r.renamed = true
	r.server.Disconnect("here")
	_, err := fs.Statfs(t.Context(), fsapi.RootIno)
	r.ok(err)
}

// TestAnotherVolume: a client does not come back to another store's volume that has the name and number of its own.
func TestAnotherVolume(t *testing.T) {
	first, second := newRig(t), newRig(t)
	var at atomic.Pointer[rig]
	at.Store(first)
	fs := first.client(func(o *remote.Options) {
		o.Dial = func(ctx context.Context) (net.Conn, error) { return at.Load().dial(ctx) }
	})
	at.Store(second)
	first.cut()
	if _, err := fs.Statfs(t.Context(), fsapi.RootIno); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("a call for the other volume: %v", err)
	}
}

// TestLateCommitOfClosedFile: a file is synced, closed and opened again while a commit in the background waits for its answer. What
// is written then is still kept, and written again when the server has lost it (D6).
func TestLateCommitOfClosedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		var slow atomic.Bool
		answer := make(chan struct{})
		r.confirm = func() func(context.Context) error {
			return func(context.Context) error {
				if slow.CompareAndSwap(true, false) {
					<-answer
				}
				return nil
			}
		}
		r.stop()
		r.start()
		fs := r.client(nil)
		a, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		_, err = f.WriteAt(ctx, []byte("old"), 0)
		r.ok(err)
		time.Sleep(900 * time.Millisecond)
		slow.Store(true)
		time.Sleep(200 * time.Millisecond) // the write is a second old
		r.ok(errors.Join(f.Sync(ctx, false), f.Close()))
		f, err = fs.Open(ctx, fsapi.Root, a.Ino, rw)
		r.ok(err)
		close(answer)
		synctest.Wait()
		_, err = f.WriteAt(ctx, []byte("new"), 0)
		r.ok(err)
		r.crash()
		r.start()
		r.ok(errors.Join(f.Sync(ctx, false), f.Close()))
		if got := r.content(a.Ino); got != "new" {
			t.Errorf("after fsync the file holds %q", got)
		}
	})
}

// content is the beginning of a file, as a door of the server reads it.
func (r *rig) content(ino fsapi.Ino) string {
	f, err := r.local.Open(r.Context(), fsapi.Root, ino, vfs.OpenRead)
	r.ok(err)
	p := make([]byte, 1<<13)
	n, err := f.ReadAt(r.Context(), p, 0)
	r.ok(errors.Join(err, f.Close()))
	return string(p[:n])
}

// staleSetattr is a volume that claims not to know the files whose attributes are set.
type staleSetattr struct{ vfs.FS }

func (staleSetattr) Setattr(context.Context, *fsapi.Cred, fsapi.Ino, vfs.SetAttr) (fsapi.Attr, error) {
	return fsapi.Attr{}, fsapi.Errorf(fsapi.Stale, "there is no such file")
}

// TestDroppedReplayFailsHandles: a server may reopen a handle, and yet refuse its replay as stale. The handle must not
// go on as if it had its writes.
func TestDroppedReplayFailsHandles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		fs := r.client(nil)
		a := put(t, fs, "f", "first")
		r.ok(fs.Syncfs(ctx))
		file, err := r.open(fs, "f", vfs.OpenRead|vfs.OpenWrite)
		r.ok(err)
		r.ok(failure(file.WriteAt(ctx, []byte("se"), 0)))
		r.ok(failure(fs.Setattr(ctx, fsapi.Root, a.Ino, vfs.SetAttr{Mtime: new(time.Unix(1e8, 0))})))
		r.ok(failure(file.WriteAt(ctx, []byte("cond"), 2)))
		r.crash()
		r.through = func(v *session.Volume) { v.FS = staleSetattr{v.FS} }
		r.start()
		r.ok(failure(fs.Statfs(ctx, fsapi.RootIno)))
		if err := file.Sync(ctx, false); !errors.Is(err, fsapi.Stale) {
			t.Errorf("fsync gives %v, and the file has %q", err, r.content(a.Ino))
		}
		_ = file.Close() // it may report the error again
	})
}
