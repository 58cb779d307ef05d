package remote_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// mute is a connection that loses what is sent.
type mute struct {
	net.Conn
	on *atomic.Bool
}

func (d mute) Write(p []byte) (int, error) {
	if d.on.Load() {
		return len(p), nil
	}
	return d.Conn.Write(p)
}

// giveUp has a program give up a change of which the server has not heard, and then make another one. Both may be sent when the server is back.
func giveUp(t *testing.T, do func(t *testing.T, fs vfs.FS) (first, then func(context.Context) error, look func())) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var on atomic.Bool
		fs := r.client(func(o *remote.Options) {
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				c, err := r.dial(ctx)
				return mute{c, &on}, err
			}
		})
		first, then, look := do(t, fs)
		for range 50 { // unordered calls would race after the reconnection
			on.Store(true)
			ctx, cancel := context.WithCancel(t.Context())
			made := make(chan error)
			go func() { made <- first(ctx) }()
			synctest.Wait() // the call is sent, and lost
			cancel()
			if err := <-made; err == nil {
				t.Fatal("the cancelled change succeeded")
			}
			go func() { made <- then(t.Context()) }()
			synctest.Wait() // it is sent too, unless it waits for the first
			on.Store(false)
			r.cut()
			r.ok(<-made)
			synctest.Wait() // both have been resent
			if look(); t.Failed() {
				return
			}
		}
	})
}

// TestGivenUpWrite: a cancelled change of content never overwrites a later write.
func TestGivenUpWrite(t *testing.T) {
	write := func(ctx context.Context, f vfs.File, text string) error {
		_, err := f.WriteAt(ctx, []byte(text), 0)
		return err
	}
	for name, change := range map[string]func(context.Context, vfs.File) error{
		"write": func(ctx context.Context, f vfs.File) error { return write(ctx, f, "old") },
		"punch": func(ctx context.Context, f vfs.File) error {
			return f.Allocate(ctx, vfs.AllocPunch|vfs.AllocKeepSize, 0, 3)
		},
		"copy": func(ctx context.Context, f vfs.File) error {
			_, err := f.CopyRange(ctx, 3, f, 0, 3)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			giveUp(t, func(t *testing.T, fs vfs.FS) (first, then func(context.Context) error, look func()) {
				_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
				if err != nil {
					t.Fatal(err)
				}
				first = func(ctx context.Context) error { return change(ctx, f) }
				then = func(ctx context.Context) error { // syncs, or the next change would be cancelled before it is sent
					return errors.Join(write(ctx, f, "newold"), f.Sync(ctx, false))
				}
				return first, then, func() {
					got := make([]byte, 3)
					if _, err := f.ReadAt(t.Context(), got, 0); err != nil || string(got) != "new" {
						t.Errorf("the file has %q, %v", got, err)
					}
				}
			})
		})
	}
}

// TestGivenUpRemoval: another file gets the name of one that was to be removed. It stays.
func TestGivenUpRemoval(t *testing.T) {
	giveUp(t, func(t *testing.T, fs vfs.FS) (first, then func(context.Context) error, look func()) {
		put(t, fs, "f", "old")
		first = func(ctx context.Context) error { return fs.Unlink(ctx, fsapi.Root, fsapi.RootIno, "f") }
		then = func(ctx context.Context) error {
			_, err := fs.Mknod(ctx, fsapi.Root, fsapi.RootIno, "new", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600})
			if err == nil {
				err = fs.Rename(ctx, fsapi.Root, fsapi.RootIno, "new", fsapi.RootIno, "f", 0)
			}
			return err
		}
		return first, then, func() {
			if _, err := fs.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "f"); err != nil {
				t.Error(err)
			}
		}
	})
}
