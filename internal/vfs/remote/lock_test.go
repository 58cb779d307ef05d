package remote_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// deaf is a connection on which answers come late, or never: what is sent arrives.
type deaf struct {
	net.Conn
	*ice
}

func (d *deaf) Read(p []byte) (int, error) {
	n, err := d.Conn.Read(p)
	if d.wait(); d.loses.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

// lockers are two clients that have a file open. The first hears nothing while i is frozen.
func lockers(t *testing.T) (r *rig, i *ice, f, g vfs.File) {
	r, i = newRig(t), &ice{}
	first := r.client(func(o *remote.Options) {
		dial := o.Dial
		o.Dial = func(ctx context.Context) (net.Conn, error) {
			c, err := dial(ctx)
			return &deaf{c, i}, err
		}
	})
	a, f, err := first.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	g, err = r.client(nil).Open(t.Context(), fsapi.Root, a.Ino, rw)
	r.ok(err)
	t.Cleanup(func() { _, _ = f.Close(), g.Close() })
	return r, i, f, g
}

// TestUnlockedBeforeRestart restarts the server after it has released a lock, and before the client hears of that. The lock
// is the next one's, who keeps it.
func TestUnlockedBeforeRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, i, f, g := lockers(t)
		r.ok(f.SetLock(t.Context(), whole(1, vfs.LockWrite), false))
		i.freeze()
		unlocked := make(chan error)
		go func() { unlocked <- f.SetLock(t.Context(), whole(1, vfs.LockNone), false) }()
		r.ok(g.SetLock(t.Context(), whole(1, vfs.LockWrite), true))
		r.stop()
		r.start()
		i.melt()
		r.ok(<-unlocked)
		_, err := g.WriteAt(t.Context(), []byte("mine"), 0)
		r.ok(err)
		if err := f.SetLock(t.Context(), whole(1, vfs.LockWrite), false); fsapi.KindOf(err) != fsapi.WouldBlock {
			t.Errorf("the lock of another: %v", err)
		}
	})
}

// ranged is a lock of some bytes.
func ranged(t vfs.LockType, start, end int64) vfs.Lock {
	l := whole(1, t)
	l.Start, l.End = start, end
	return l
}

// refused fails unless a lock is held by another.
func refused(t *testing.T, f vfs.File, l vfs.Lock) {
	t.Helper()
	if err := f.SetLock(t.Context(), l, false); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("a lock of type %d that another refuses: %v", l.Type, err)
	}
}

// TestUpgradedBeforeRestart restarts the server after it has made a shared lock exclusive, and before the client has noted
// that. The lock stays exclusive.
func TestUpgradedBeforeRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := r.client(nil)
		a, f, err := first.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		g, err := r.client(nil).Open(t.Context(), fsapi.Root, a.Ino, rw)
		r.ok(err)
		defer func() { r.ok(errors.Join(f.Close(), g.Close())) }()
		r.ok(f.SetLock(t.Context(), whole(1, vfs.LockRead), false))
		answered, noted := make(chan struct{}), make(chan struct{})
		first.OnAnswer(func(op uint16) {
			if op == message.OpSetLock {
				close(answered)
				<-noted
			}
		})
		upgraded := make(chan error)
		go func() { upgraded <- f.SetLock(t.Context(), whole(1, vfs.LockWrite), false) }()
		<-answered
		r.stop()
		r.start()
		time.Sleep(200 * time.Millisecond) // the client could be back by now
		close(noted)
		r.ok(<-upgraded)
		refused(t, g, whole(1, vfs.LockRead))
		_, err = f.WriteAt(t.Context(), []byte("mine"), 0)
		r.ok(err)
	})
}

// TestDowngradedBeforeRestart restarts the server after it has made a part of an exclusive lock shared, and before the client hears of
// that. Both clients that share it keep what they have.
func TestDowngradedBeforeRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, i, f, g := lockers(t)
		r.ok(f.SetLock(t.Context(), ranged(vfs.LockWrite, 0, 99), false))
		i.freeze()
		downgraded := make(chan error)
		go func() { downgraded <- f.SetLock(t.Context(), ranged(vfs.LockRead, 20, 49), false) }()
		r.ok(g.SetLock(t.Context(), ranged(vfs.LockRead, 20, 49), true))
		r.stop()
		r.start()
		time.Sleep(time.Second) // the other is back first
		i.loses.Store(true)
		i.melt()
		time.AfterFunc(time.Millisecond, func() { i.loses.Store(false) })
		r.ok(<-downgraded)
		for _, h := range []vfs.File{f, g} {
			_, err := h.WriteAt(t.Context(), []byte("ours"), 0)
			r.ok(err)
			refused(t, h, ranged(vfs.LockWrite, 20, 49))
		}
		refused(t, g, ranged(vfs.LockRead, 0, 19))
		refused(t, g, ranged(vfs.LockRead, 50, 99))
	})
}

// TestInterruptedUpgrade interrupts a call that makes a shared lock exclusive, once the server has done so. The lock is
// shared as before.
func TestInterruptedUpgrade(t *testing.T) {
	for name, flock := range map[string]bool{"fcntl": false, "flock": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, i, f, g := lockers(t)
				lock := func(kind vfs.LockType) vfs.Lock {
					l := whole(1, kind)
					l.Flock = flock
					return l
				}
				r.ok(f.SetLock(t.Context(), lock(vfs.LockRead), false))
				i.freeze()
				ctx, interrupt := context.WithCancel(t.Context())
				upgraded := make(chan error)
				go func() { upgraded <- f.SetLock(ctx, lock(vfs.LockWrite), true) }()
				synctest.Wait()
				interrupt()
				if err := <-upgraded; fsapi.KindOf(err) != fsapi.Interrupted {
					t.Fatalf("an interrupted call: %v", err)
				}
				i.melt()
				time.Sleep(time.Second)
				refused(t, g, lock(vfs.LockWrite))
				r.ok(g.SetLock(t.Context(), lock(vfs.LockRead), false))
				_, err := f.WriteAt(t.Context(), []byte("mine"), 0)
				r.ok(err)
			})
		})
	}
}

// TestInterruptedLock interrupts a call that has got a lock, and repeats it, as the kernel does when a program gets a
// signal. The lock stays.
func TestInterruptedLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, i, f, g := lockers(t)
		i.freeze()
		ctx, interrupt := context.WithCancel(t.Context())
		first, second := make(chan error), make(chan error)
		go func() { first <- f.SetLock(ctx, whole(1, vfs.LockWrite), true) }()
		synctest.Wait()
		interrupt()
		if err := <-first; fsapi.KindOf(err) != fsapi.Interrupted {
			t.Fatalf("an interrupted call: %v", err)
		}
		go func() { second <- f.SetLock(t.Context(), whole(1, vfs.LockWrite), true) }()
		synctest.Wait()
		i.melt()
		r.ok(<-second)
		synctest.Wait()
		if err := g.SetLock(t.Context(), whole(1, vfs.LockWrite), false); fsapi.KindOf(err) != fsapi.WouldBlock {
			t.Errorf("the lock of another: %v", err)
		}
	})
}

// TestInterruptedWaiter interrupts a call that waits for a lock, while the server cannot be told. The server does not go on
// waiting: it would take the lock from a holder that is silent, for nobody.
func TestInterruptedWaiter(t *testing.T) {
	for name, restart := range map[string]bool{"lost connection": false, "restart": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _, f, g := lockers(t)
				r.ok(g.SetLock(t.Context(), whole(1, vfs.LockWrite), false))
				ctx, interrupt := context.WithCancel(t.Context())
				waited := make(chan error)
				go func() { waited <- f.SetLock(ctx, whole(1, vfs.LockWrite), true) }()
				synctest.Wait()
				back := make(chan struct{})
				go func() {
					defer close(back)
					if restart {
						r.stop()
						time.Sleep(time.Second)
						r.start()
					} else {
						r.away(time.Second)
					}
				}()
				synctest.Wait()
				interrupt()
				if err := <-waited; fsapi.KindOf(err) != fsapi.Interrupted {
					t.Fatalf("an interrupted call: %v", err)
				}
				<-back
				time.Sleep(5 * time.Second)
				if r.local.HasLockWaiters(f.Ino()) {
					t.Error("the server waits for a lock that nobody wants")
				}
			})
		})
	}
}

// TestInterruptedNeighbour interrupts a call that has got a lock. Another program of the same machine can have the lock as
// soon as the call has ended.
func TestInterruptedNeighbour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, i, f, g := lockers(t)
		i.freeze()
		ctx, interrupt := context.WithCancel(t.Context())
		first, second := make(chan error), make(chan error)
		go func() { first <- f.SetLock(ctx, whole(1, vfs.LockWrite), true) }()
		synctest.Wait()
		refused(t, g, whole(1, vfs.LockWrite))
		interrupt()
		if err := <-first; fsapi.KindOf(err) != fsapi.Interrupted {
			t.Fatalf("an interrupted call: %v", err)
		}
		go func() { second <- f.SetLock(t.Context(), whole(2, vfs.LockWrite), false) }()
		synctest.Wait() // it reaches the server, if it is sent
		i.melt()
		r.ok(<-second)
	})
}
