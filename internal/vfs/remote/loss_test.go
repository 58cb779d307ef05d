package remote_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// These tests have a silent client come back at the worst moment. It must never write under a lock that another has had.

// rivals are two clients that have a file open. The first one's cable can be pulled.
type rivals struct {
	*rig
	first  *remote.FS
	f, g   vfs.File
	pulled atomic.Bool
	conns  chan net.Conn // of the first, since the cable was pulled last
	// dialing, where set, is called before the first one connects, with the number of its connections.
	dialing atomic.Pointer[func(have int)]
}

func newRivals(t *testing.T) *rivals {
	r := &rivals{rig: newRig(t), conns: make(chan net.Conn, 1000)}
	r.first = r.client(func(o *remote.Options) {
		o.Dial = func(ctx context.Context) (net.Conn, error) {
			if fn := r.dialing.Load(); fn != nil {
				(*fn)(len(r.conns))
			}
			if r.pulled.Load() {
				return nil, fsapi.Errorf(fsapi.NoDevice, "no cable")
			}
			c, err := r.dial(ctx)
			if err == nil {
				r.conns <- c
			}
			return c, err
		}
	})
	a, f, err := r.first.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	r.f = f
	r.g, err = r.client(nil).Open(t.Context(), fsapi.Root, a.Ino, rw)
	r.ok(err)
	t.Cleanup(func() {
		r.plug()
		_, _ = r.f.Close(), r.g.Close()
	})
	return r
}

func (r *rivals) pull() {
	r.pulled.Store(true)
	for len(r.conns) > 0 {
		_ = (<-r.conns).Close()
	}
}

func (r *rivals) plug() { r.pulled.Store(false) }

// lock waits for the lock in the background.
func (r *rivals) lock(f vfs.File) <-chan error {
	got := make(chan error, 1)
	go func() { got <- f.SetLock(r.Context(), whole(1, vfs.LockWrite), true) }()
	synctest.Wait()
	return got
}

func (r *rivals) unlock(f vfs.File) { r.ok(f.SetLock(r.Context(), whole(1, vfs.LockNone), false)) }

// overtake has the second take the lock, write, and release it.
func (r *rivals) overtake() {
	r.ok(<-r.lock(r.g))
	_, err := r.g.WriteAt(r.Context(), []byte("second"), 0)
	r.ok(err)
	r.unlock(r.g)
}

// fenced fails unless the first hears of its loss, and the file is as the second left it.
func (r *rivals) fenced() {
	r.Helper()
	if _, err := r.f.WriteAt(r.Context(), []byte("LATE"), 0); !errors.Is(err, fsapi.Lost) {
		r.Errorf("a write of who had the lock: %v", err)
	}
	p := make([]byte, 10)
	if n, err := r.g.ReadAt(r.Context(), p, 0); err != nil || string(p[:n]) != "second" {
		r.Errorf("the file holds %q, %v", p[:n], err)
	}
}

// TestBackWhileLossIsStored: a client gets the lock that it waits for while it is silent, and loses it again. It comes back
// while the server stores the loss, and asks for the answer that it missed.
func TestBackWhileLossIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRivals(t)
		r.ok(<-r.lock(r.g))
		first := r.lock(r.f)
		r.pull()
		r.unlock(r.g)
		synctest.Wait()
		r.records.saving.Store(new(func() error {
			r.plug()
			time.Sleep(3 * time.Second)
			return nil
		}))
		r.ok(<-r.lock(r.g))
		select {
		case err := <-first:
			t.Fatalf("both have the lock: %v", err)
		case <-time.After(session.LockLease):
		}
		r.unlock(r.g)
		r.ok(<-first)
		refused(t, r.g, whole(1, vfs.LockWrite))
	})
}

// TestLossNotStored: a client hears of a loss that the server cannot store before it ends. It hears of the next one, too.
func TestLossNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRivals(t)
		r.ok(<-r.lock(r.f))
		r.records.saving.Store(new(func() error { return fsapi.NoSpace }))
		r.pull()
		second := r.lock(r.g)
		time.Sleep(2 * session.LockLease)
		r.plug()
		time.Sleep(session.LockLease)
		r.stop()
		r.records.saving.Store(nil)
		r.start()
		r.ok(<-second)
		r.unlock(r.g)

		again, err := r.first.Open(t.Context(), fsapi.Root, r.f.Ino(), rw)
		r.ok(errors.Join(err, r.f.Close()))
		r.f = again
		r.ok(<-r.lock(r.f))
		r.pull()
		r.overtake()
		r.plug()
		r.fenced()
	})
}

// TestSilentWhileReclaiming: a client greets a new server, and is silent before it has brought back its lock.
func TestSilentWhileReclaiming(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRivals(t)
		r.ok(<-r.lock(r.f))
		_, err := r.f.WriteAt(t.Context(), []byte("first"), 0)
		r.ok(err)
		r.pull()
		r.stop()
		r.dialing.Store(new(func(have int) {
			if have == 1 {
				r.pull()
			}
		}))
		r.plug()
		r.start()
		r.overtake()
		r.dialing.Store(nil)
		r.plug()
		r.fenced()
	})
}

// TestReadUnderLostLock: a read that waits for the server does not show what the next holder of the lock wrote.
func TestReadUnderLostLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRivals(t)
		r.ok(<-r.lock(r.f))
		r.pull()
		read := make(chan error)
		go func() {
			_, err := r.f.ReadAt(t.Context(), make([]byte, 10), 0)
			read <- err
		}()
		r.overtake()
		r.plug()
		if err := <-read; !errors.Is(err, fsapi.Lost) {
			t.Errorf("a read of who had the lock: %v", err)
		}
	})
}

// TestLossBetweenConnections: a client loses a lock after it has opened its first connection, and before the second.
// Writes go over that one, and only the first tells of losses.
func TestLossBetweenConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRivals(t)
		r.ok(<-r.lock(r.f))
		r.pull()
		r.overtake()
		all := r.server.List()
		silent := all[slices.IndexFunc(all, func(s session.Info) bool { return s.SilentFor > 0 })]
		conn, err := r.dial(t.Context())
		r.ok(err)
		hello := message.Marshal(&message.Hello{Session: silent.ID, Bulk: true, RevocableLocks: true})
		if c, _, err := rpc.Connect(t.Context(), conn, rpc.Versions{Min: message.MinVersion, Max: message.Version}, hello, nil); err == nil {
			c.Close()
			t.Error("a client may write that does not know of its loss")
		}
		r.plug()
		r.fenced()
	})
}

// TestCutWhileReclaiming: a client loses its connection before one of the answers, while it brings back its flock. It keeps that.
func TestCutWhileReclaiming(t *testing.T) {
	for call := range int32(3) {
		synctest.Test(t, func(t *testing.T) {
			r, ctx := newRivals(t), t.Context()
			l := whole(1, vfs.LockWrite)
			l.Flock = true
			r.ok(r.f.SetLock(ctx, l, false))
			second := make(chan error, 1)
			go func() { second <- r.g.SetLock(ctx, l, true) }()
			var left atomic.Int32 // calls until the cable is pulled
			var slow atomic.Bool
			slow.Store(true)
			defer slow.Store(false) // no time passes while the end of a session waits for its calls
			r.confirm = func() func(context.Context) error {
				return func(context.Context) error {
					if left.Add(-1) == 0 {
						r.pull()
						time.AfterFunc(300*time.Millisecond, r.plug)
					}
					if slow.Load() {
						time.Sleep(time.Millisecond) // the second could take a lock that is free now
					}
					return nil
				}
			}
			r.pull()
			r.stop()
			r.start()
			time.Sleep(500 * time.Millisecond)
			left.Store(call + 1)
			r.plug()
			_, err := r.f.WriteAt(ctx, []byte("mine"), 0)
			if r.ok(err); len(second) > 0 {
				t.Fatalf("both have the lock: %v", <-second)
			}
			r.ok(errors.Join(r.f.Close(), <-second))
		})
	}
}
