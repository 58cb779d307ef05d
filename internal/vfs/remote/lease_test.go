package remote_test

import (
	"context"
	"errors"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// ice freezes a client: nothing that it sends goes out, and it takes nothing.
type ice struct {
	mu   sync.Mutex
	thaw chan struct{} // nil: it is not frozen; guarded by mu

	loses atomic.Bool // what comes is lost, with the connection
}

func (i *ice) freeze() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.thaw = make(chan struct{})
}

func (i *ice) melt() {
	i.mu.Lock()
	defer i.mu.Unlock()
	close(i.thaw)
	i.thaw = nil
}

func (i *ice) wait() {
	i.mu.Lock()
	thaw := i.thaw
	i.mu.Unlock()
	if thaw != nil {
		<-thaw
	}
}

// frozen is a connection of such a client. What it sends meanwhile is lost, with the connection.
type frozen struct {
	net.Conn
	*ice
	lost atomic.Bool
}

func (f *frozen) Write(p []byte) (int, error) {
	f.mu.Lock()
	cold := f.thaw != nil
	f.mu.Unlock()
	if cold {
		f.lost.Store(true)
		return len(p), nil
	}
	if f.lost.Load() {
		return 0, errors.Join(net.ErrClosed, f.Close())
	}
	return f.Conn.Write(p)
}

func (f *frozen) Read(p []byte) (int, error) {
	n, err := f.Conn.Read(p)
	f.wait()
	return n, err
}

const rw = vfs.OpenRead | vfs.OpenWrite

func whole(owner uint64, t vfs.LockType) vfs.Lock {
	return vfs.Lock{Owner: vfs.LockOwner{Door: "test", Owner: owner}, Type: t, End: math.MaxInt64}
}

// TestFrozenHolder freezes a client that has a lock. Another gets it after the lease, and what the
// first writes when it wakes changes nothing.
func TestFrozenHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		cold := &ice{}
		first := r.client(func(o *remote.Options) {
			dial := o.Dial
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				c, err := dial(ctx)
				return &frozen{Conn: c, ice: cold}, err
			}
		})
		a, f, err := first.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		r.ok(f.SetLock(ctx, whole(1, vfs.LockWrite), false))
		_, err = f.WriteAt(ctx, []byte("first"), 0)
		r.ok(err)
		other, err := first.Open(ctx, fsapi.Root, fsapi.RootIno, vfs.OpenRead)
		if err == nil {
			r.ok(other.Close())
		}

		second := r.client(nil)
		g, err := second.Open(ctx, fsapi.Root, a.Ino, rw)
		r.ok(err)
		if err := g.SetLock(ctx, whole(1, vfs.LockWrite), false); fsapi.KindOf(err) != fsapi.WouldBlock {
			t.Fatalf("the lock of another: %v", err)
		}
		cold.freeze()
		start := time.Now()
		r.ok(g.SetLock(ctx, whole(1, vfs.LockWrite), true))
		if took := time.Since(start); took < session.LockLease/2 || took > 3*session.LockLease {
			t.Errorf("got the lock after %v", took)
		}
		_, err = g.WriteAt(ctx, []byte("second"), 0)
		r.ok(err)

		late := make(chan error)
		go func() {
			_, err := f.WriteAt(ctx, []byte("LATE"), 0)
			late <- err
		}()
		cold.melt()
		if err := <-late; !errors.Is(err, fsapi.Lost) {
			t.Errorf("a write of who had the lock: %v", err)
		}
		p := make([]byte, 10)
		n, err := g.ReadAt(ctx, p, 0)
		if err != nil || string(p[:n]) != "second" {
			t.Errorf("the file holds %q, %v", p[:n], err)
		}
		if err := f.Sync(ctx, false); !errors.Is(err, fsapi.Lost) {
			t.Errorf("fsync of who had the lock: %v", err)
		}
		_ = f.Close()
		r.ok(g.Close())
		// It goes on with everything else.
		if _, err := first.Lookup(ctx, fsapi.Root, fsapi.RootIno, "f"); err != nil {
			t.Error(err)
		}
	})
}

// TestOnlyTheLockIsLost freezes a machine on which one program has a lock that another machine wants, and others do other
// things. Only the program with that lock gets errors, also of what it does to other files.
func TestOnlyTheLockIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const loser, other = 100, 200 // processes
		r := newRig(t)
		cold := &ice{}
		first := r.client(func(o *remote.Options) {
			dial := o.Dial
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				c, err := dial(ctx)
				return &frozen{Conn: c, ice: cold}, err
			}
			o.DependsOnLock = func(pid, process uint32) bool { return pid == process }
		})
		second := r.client(nil)
		by := func(pid uint32) context.Context { return vfs.WithCaller(t.Context(), vfs.Caller{Pid: pid}) }
		open := func(name string) (vfs.File, vfs.File) {
			a, f, err := first.Create(t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, rw)
			r.ok(err)
			g, err := second.Open(t.Context(), fsapi.Root, a.Ino, rw)
			r.ok(err)
			t.Cleanup(func() { _, _ = f.Close(), g.Close() })
			return f, g
		}
		lock := func(pid uint32) vfs.Lock {
			l := whole(uint64(pid), vfs.LockWrite)
			l.Pid = pid
			return l
		}
		wanted, wanted2 := open("wanted")
		kept, kept2 := open("kept")
		data, data2 := open("data")
		r.ok(wanted.SetLock(by(loser), lock(loser), false))
		r.ok(kept.SetLock(by(other), lock(other), false))
		_, err := wanted.WriteAt(by(loser), []byte("before"), 0)
		r.ok(err)
		waits := make(chan error) // for a lock of the second machine: the first may lose its own all the same
		r.ok(data2.SetLock(t.Context(), lock(1), false))
		go func() { waits <- data.SetLock(by(other), lock(other), true) }()
		synctest.Wait()

		cold.freeze()
		late, unrelated := make(chan error), make(chan error)
		go func() {
			_, err := first.Mknod(by(loser), fsapi.Root, fsapi.RootIno, "LATE", vfs.NewNode{Type: fsapi.TypeRegular})
			late <- err
		}()
		go func() {
			_, err := data.WriteAt(by(other), []byte("fine"), 10)
			unrelated <- err
		}()
		r.ok(wanted2.SetLock(t.Context(), lock(1), true))
		p := make([]byte, 10)
		if n, err := wanted2.ReadAt(t.Context(), p, 0); err != nil || string(p[:n]) != "before" {
			t.Errorf("who got the lock reads %q, %v", p[:n], err)
		}
		cold.melt()

		if err := <-late; !errors.Is(err, fsapi.Lost) {
			t.Errorf("a late change by the program that lost its lock: %v", err)
		}
		if _, err := second.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "LATE"); fsapi.KindOf(err) != fsapi.NotExist {
			t.Errorf("what it changed late: %v", err)
		}
		if err := <-unrelated; err != nil {
			t.Errorf("a write of another program: %v", err)
		}
		if _, err := wanted.WriteAt(by(loser), []byte("LATE"), 0); !errors.Is(err, fsapi.Lost) {
			t.Errorf("a write to the file whose lock was lost: %v", err)
		}
		r.ok(data2.SetLock(t.Context(), vfs.Lock{Owner: lock(1).Owner, End: math.MaxInt64}, false))
		r.ok(<-waits)
		refused(t, kept2, lock(1))
		r.ok(kept.Sync(t.Context(), false))

		// The loss is known to the next server, too, and the file can be locked again after it.
		r.ok(wanted2.SetLock(t.Context(), vfs.Lock{Owner: lock(1).Owner, End: math.MaxInt64}, false))
		again, err := first.Open(t.Context(), fsapi.Root, wanted.Ino(), rw)
		r.ok(err)
		r.ok(again.SetLock(by(loser), lock(loser), false))
		r.stop()
		r.start()
		refused(t, wanted2, lock(1))
		_, err = again.WriteAt(by(loser), []byte("after"), 0)
		r.ok(errors.Join(err, again.Close()))
	})
}

// TestLossOutlivesServer restarts the server after it gave a lock of a silent client to another, who keeps it.
func TestLossOutlivesServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		cold := &ice{}
		first := r.client(func(o *remote.Options) {
			dial := o.Dial
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				cold.wait()
				c, err := dial(ctx)
				return &frozen{Conn: c, ice: cold}, err
			}
		})
		a, f, err := first.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		r.ok(f.SetLock(t.Context(), whole(1, vfs.LockWrite), false))
		g, err := r.client(nil).Open(t.Context(), fsapi.Root, a.Ino, rw)
		r.ok(err)
		cold.freeze()
		r.ok(g.SetLock(t.Context(), whole(1, vfs.LockWrite), true))
		r.stop()
		cold.melt()
		r.start()
		_, err = g.WriteAt(t.Context(), []byte("mine"), 0)
		r.ok(err)
		if _, err := f.WriteAt(t.Context(), []byte("LATE"), 0); !errors.Is(err, fsapi.Lost) {
			t.Errorf("a write of who had the lock: %v", err)
		}
		_ = f.Close()
		r.ok(g.Close())
	})
}

// TestWantedOnce lets a client be silent after another wanted a lock of it, and gave up. It keeps the lock.
func TestWantedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		_, f, err := r.client(nil).Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		r.ok(f.SetLock(t.Context(), whole(1, vfs.LockWrite), false))
		g, err := r.client(nil).Open(t.Context(), fsapi.Root, f.Ino(), rw)
		r.ok(err)
		refused(t, g, whole(1, vfs.LockWrite))
		time.Sleep(time.Minute)
		r.away(time.Minute)
		_, err = f.WriteAt(t.Context(), []byte("still mine"), 0)
		r.ok(errors.Join(err, f.Close(), g.Close()))
	})
}

// TestSilentClientKeepsLocks lets a client be away for long: nobody wants its lock, so it has it still.
func TestSilentClientKeepsLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		fs := r.client(nil)
		_, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		r.ok(f.SetLock(ctx, whole(1, vfs.LockWrite), false))
		r.away(time.Hour)
		other := r.client(nil)
		a, err := other.Lookup(ctx, fsapi.Root, fsapi.RootIno, "f")
		r.ok(err)
		g, err := other.Open(ctx, fsapi.Root, a.Ino, rw)
		r.ok(err)
		time.Sleep(2 * time.Second) // the first is back
		if err := g.SetLock(ctx, whole(1, vfs.LockWrite), false); fsapi.KindOf(err) != fsapi.WouldBlock {
			t.Errorf("its lock could be had: %v", err)
		}
		_, err = f.WriteAt(ctx, []byte("still here"), 0)
		r.ok(err)
		r.ok(errors.Join(f.Sync(ctx, false), f.Close(), g.Close()))
	})
}

// TestClientStaysAway restarts the server while a client is away that had a file open. The others are served soon, and what the client
// had written and not synced it reports as lost.
func TestClientStaysAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		cold := &ice{}
		gone := r.client(func(o *remote.Options) {
			dial := o.Dial
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				cold.wait()
				c, err := dial(ctx)
				return &frozen{Conn: c, ice: cold}, err
			}
		})
		_, f, err := gone.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		_, err = f.WriteAt(ctx, []byte("unsaved"), 0)
		r.ok(err)
		cold.freeze()
		r.stop()
		r.start()
		start := time.Now()
		other := r.client(nil)
		_, err = other.Lookup(ctx, fsapi.Root, fsapi.RootIno, "f")
		r.ok(err)
		if took := time.Since(start); took > 2*session.ReclaimTimeout {
			t.Errorf("the others waited %v", took)
		}
		cold.melt()
		if err := f.Sync(ctx, false); !errors.Is(err, fsapi.Lost) {
			t.Errorf("the first fsync after the loss: %v", err)
		}
		if err := f.Sync(ctx, false); err != nil {
			t.Errorf("the next fsync: %v", err)
		}
		r.ok(f.Close())
	})
}
