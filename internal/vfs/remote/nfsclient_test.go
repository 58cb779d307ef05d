package remote_test

import (
	"context"
	"errors"
	"math"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/vfstest"
)

const clientGrace = 90 * time.Second

var (
	delegated = vfs.Claim{Delegation: vfs.LockWrite}
	denyWrite = vfs.Claim{Deny: vfs.OpenWrite}
)

// gateway is the session of a node's doors, which can be cut off.
type gateway struct {
	*remote.FS
	r    *rig
	host vfs.HostID
	off  atomic.Bool
}

func (r *rig) gateway(host vfs.HostID) *gateway {
	n := &gateway{r: r, host: host}
	n.FS = r.client(func(o *remote.Options) {
		o.Host = session.NodeHostPrefix + string(rune('0'+host))
		o.Yield = func(context.Context, vfs.Arrival) (bool, error) { return false, nil }
		o.Dial = func(ctx context.Context) (net.Conn, error) {
			if n.off.Load() {
				return nil, fsapi.NoDevice
			}
			return r.dial(ctx)
		}
	})
	r.Cleanup(func() { n.off.Store(false) })
	return n
}

func (n *gateway) cutOff() {
	n.off.Store(true)
	n.r.cut()
}

// enrollee is a client of NFSv4 at a gateway.
type enrollee struct {
	vfs.NFSClient
	n       *gateway
	e       vfs.Enrollment
	cred    *fsapi.Cred
	wanted  chan fsapi.Ino
	evicted chan struct{}
	calls   context.Context // ends with Enrollment.CancelCalls
}

func (n *gateway) enroll(id fsapi.ClientID, former ...vfs.HostID) *enrollee {
	n.r.Helper()
	c := &enrollee{n: n, cred: &fsapi.Cred{Door: fsapi.ParseDoor("nfs"), Client: id, NoWait: true}, wanted: make(chan fsapi.Ino, 1024), evicted: make(chan struct{})}
	c.e = vfs.Enrollment{
		Client: id, Host: n.host, BootVerifier: 1, FormerHosts: former, Name: "client", Grace: clientGrace,
		OnConflict: func(ino fsapi.Ino) { c.wanted <- ino }, Evict: func() { close(c.evicted) },
	}
	c.calls, c.e.CancelCalls = context.WithCancel(n.r.Context())
	var err error
	c.NFSClient, err = vfs.Enroll(n.r.Context(), n.FS, c.e)
	n.r.ok(err)
	return c
}

// create makes a file, and claims it.
func (c *enrollee) create(name string, claim vfs.Claim) vfs.File {
	r := c.n.r
	r.Helper()
	a, f, err := c.n.Create(r.Context(), c.cred, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}, vfs.OpenRead|vfs.OpenWrite)
	r.ok(err)
	r.ok(c.Claim(r.Context(), a.Ino, claim, false))
	return f
}

func (c *enrollee) isEvicted() bool {
	synctest.Wait()
	select {
	case <-c.evicted:
		return true
	default:
		return false
	}
}

func wholeFile(owner uint64, reclaim bool) vfs.Lock {
	return vfs.Lock{Owner: vfs.LockOwner{Door: "nfs", Owner: owner}, Type: vfs.LockWrite, End: math.MaxInt64, Reclaim: reclaim}
}

func tryOpen(ctx context.Context, fs vfs.FS, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) error {
	f, err := fs.Open(ctx, c, ino, flags)
	if err != nil {
		return err
	}
	return f.Close()
}

func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("%s: %v, want %v", what, err, want)
	}
}

// TestRecallBesideHolder: the holder of a delegation can write and return it while another door waits, also in the same session.
func TestRecallBesideHolder(t *testing.T) {
	size := int64(2)
	for name, c := range map[string]struct {
		do   func(ctx context.Context, fs vfs.FS, c *fsapi.Cred, ino fsapi.Ino) error
		size int64 // afterwards; -1: the file is gone
	}{
		"read": {func(ctx context.Context, fs vfs.FS, c *fsapi.Cred, ino fsapi.Ino) error {
			_, _ = fs.Getattr(ctx, ino) // so that it could be opened from memory
			return tryOpen(ctx, fs, c, ino, vfs.OpenRead)
		}, 8},
		"empty": {func(ctx context.Context, fs vfs.FS, c *fsapi.Cred, ino fsapi.Ino) error {
			return tryOpen(ctx, fs, c, ino, vfs.OpenWrite|vfs.OpenTrunc)
		}, 0},
		"resize": {func(ctx context.Context, fs vfs.FS, c *fsapi.Cred, ino fsapi.Ino) error {
			_, err := fs.Setattr(ctx, c, ino, vfs.SetAttr{Size: &size})
			return err
		}, size},
		"unlink": {func(ctx context.Context, fs vfs.FS, c *fsapi.Cred, _ fsapi.Ino) error {
			return fs.Unlink(ctx, c, fsapi.RootIno, "f")
		}, -1},
	} {
		for where, same := range map[string]bool{"/same session": true, "/another": false} {
			t.Run(name+where, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r, ctx := newRig(t), t.Context()
					n := r.gateway(1)
					other := n
					if !same {
						other = r.gateway(2)
					}
					h := n.enroll(7)
					f := h.create("f", delegated)
					_, err := f.WriteAt(ctx, []byte("a"), 0)
					r.ok(err)
					wantErr(t, "a call that does not wait", c.do(ctx, other, &fsapi.Cred{NoWait: true}, f.Ino()), vfs.ErrRecalling)
					done := make(chan error, 1)
					go func() { done <- c.do(ctx, other, &fsapi.Cred{Door: fsapi.ParseDoor("s3")}, f.Ino()) }()
					time.Sleep(1500 * time.Millisecond)
					r.cut()
					time.Sleep(time.Second)
					if ino := <-h.wanted; ino != f.Ino() || len(done) > 0 {
						t.Fatalf("inode %d is wanted; %d calls have not waited", ino, len(done))
					}
					begun := time.Now()
					for off := range int64(8) {
						_, err := f.WriteAt(ctx, []byte("b"), off)
						r.ok(err)
					}
					r.ok(f.Sync(ctx, false))
					r.ok(f.Close())
					r.ok(h.Claim(ctx, f.Ino(), vfs.Claim{}, false))
					r.ok(<-done)
					if took := time.Since(begun); took >= time.Second || h.isEvicted() {
						t.Errorf("the recall took %v, or the holder was evicted", took)
					}
					a, err := r.local.Lookup(ctx, fsapi.Root, fsapi.RootIno, "f")
					if errors.Is(err, fsapi.NotExist) {
						a.Size = -1
					}
					if a.Size != c.size {
						t.Errorf("size %d (%v), want %d", a.Size, err, c.size)
					}
				})
			})
		}
	}
}

// TestCachedOpenAndClaims: a file that is open from memory hinders claims of its own node, and does not keep old bytes at another.
func TestCachedOpenAndClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		n, other := r.gateway(1), r.gateway(2)
		h := n.enroll(7)
		f := h.create("f", vfs.Claim{})
		_, err := f.WriteAt(ctx, []byte("a"), 0)
		r.ok(err)
		cached := func(fs vfs.FS) vfs.File {
			_, err := fs.Getattr(ctx, f.Ino())
			r.ok(err)
			g, err := fs.Open(ctx, fsapi.Root, f.Ino(), vfs.OpenRead)
			r.ok(err)
			return g
		}
		g := cached(n)
		wantErr(t, "delegation", h.Claim(ctx, f.Ino(), delegated, false), fsapi.WouldBlock)
		wantErr(t, "reservation", h.Claim(ctx, f.Ino(), vfs.Claim{Deny: vfs.OpenRead}, false), vfs.ErrShareDenied)
		r.ok(g.Close())
		g = cached(other)
		r.ok(h.Claim(ctx, f.Ino(), delegated, false))
		locked := make(chan error, 1)
		go func() {
			l := wholeFile(2, false)
			l.Type = vfs.LockRead
			locked <- g.SetLock(ctx, l, true)
		}()
		<-h.wanted
		_, err = f.WriteAt(ctx, []byte("b"), 0)
		r.ok(err)
		r.ok(h.Claim(ctx, f.Ino(), vfs.Claim{}, false))
		r.ok(<-locked)
		p := make([]byte, 1)
		if _, err := g.ReadAt(ctx, p, 0); err != nil || p[0] != 'b' {
			t.Errorf("read %q under the lock: %v", p, err)
		}
	})
}

// TestHoldersOutliveServer: a change of the server leaves claims, locks and unsynced writes, and no grace period.
func TestHoldersOutliveServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		n, other := r.gateway(1), r.gateway(2)
		h, gone := n.enroll(7), n.enroll(8)
		r.ok(gone.Withdraw(ctx))
		lent, reserved, locked, free := h.create("lent", delegated), h.create("reserved", denyWrite), h.create("locked", vfs.Claim{}), h.create("free", vfs.Claim{})
		r.ok(locked.SetLock(ctx, wholeFile(1, false), false))
		for range 2 {
			_, err := reserved.WriteAt(ctx, []byte("kept"), 0)
			r.ok(err)
			r.stop()
			r.start()
			wantErr(t, "open of a reserved file", tryOpen(ctx, other, fsapi.Root, reserved.Ino(), vfs.OpenWrite), vfs.ErrShareDenied)
			if len(h.wanted) > 0 && <-h.wanted != reserved.Ino() {
				t.Error("the restart has recalled a delegation")
			}
			wantErr(t, "open of a delegated file", tryOpen(ctx, other, &fsapi.Cred{NoWait: true}, lent.Ino(), vfs.OpenRead), vfs.ErrRecalling)
			for ino, want := range map[fsapi.Ino]error{locked.Ino(): fsapi.WouldBlock, free.Ino(): nil} {
				g, err := other.Open(ctx, fsapi.Root, ino, vfs.OpenWrite)
				r.ok(err)
				wantErr(t, "lock", g.SetLock(ctx, wholeFile(2, false), false), want)
				r.ok(g.Flush(ctx, wholeFile(2, false).Owner))
				r.ok(g.Close())
			}
			r.ok(reserved.Sync(ctx, false))
			r.ok(h.Claim(ctx, reserved.Ino(), vfs.Claim{Deny: vfs.OpenRead | vfs.OpenWrite}, false)) // its own open is still its own
			if h.Reclaiming() || h.isEvicted() {
				t.Fatal("the door has noticed the restart")
			}
			for len(h.wanted) > 0 {
				<-h.wanted
			}
		}
	})
}

// TestSilentGateway: its session ends when something of it is wanted, and its clients reclaim at another node.
func TestSilentGateway(t *testing.T) {
	for _, want := range []string{"lock", "claim", "client"} {
		t.Run(want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx := newRig(t), t.Context()
				n, other := r.gateway(1), r.gateway(2)
				h := n.enroll(7)
				lent, locked := h.create("lent", delegated), h.create("locked", vfs.Claim{})
				r.ok(locked.SetLock(ctx, wholeFile(1, false), false))
				g, err := other.Open(ctx, fsapi.Root, locked.Ino(), vfs.OpenWrite)
				r.ok(err)
				n.cutOff()
				time.Sleep(time.Second)
				switch want {
				case "lock":
					wantErr(t, "lock", g.SetLock(ctx, wholeFile(2, false), false), fsapi.WouldBlock)
				case "claim":
					wantErr(t, "open", tryOpen(ctx, other, &fsapi.Cred{NoWait: true}, lent.Ino(), vfs.OpenRead), vfs.ErrRecalling)
				}
				if want != "client" {
					time.Sleep(session.LockLease + 2*time.Second)
					if list := r.server.List(); len(list) != 1 {
						t.Fatalf("sessions: %+v", list)
					}
					wantErr(t, "lock in the grace period", g.SetLock(ctx, wholeFile(2, false), false), vfs.ErrGrace)
				}
				begun := time.Now()
				moved := other.enroll(7, n.host)
				if !moved.Reclaiming() || time.Since(begun) > session.LockLease+2*time.Second {
					t.Fatalf("the client may not reclaim after %v", time.Since(begun))
				}
				f, err := other.Open(ctx, moved.cred, locked.Ino(), vfs.OpenWrite)
				r.ok(err)
				r.ok(f.SetLock(ctx, wholeFile(1, true), false))
				r.ok(moved.Claim(ctx, lent.Ino(), delegated, true))
				r.ok(vfs.ReclaimComplete(ctx, other.FS, moved.e))
				if moved.Reclaiming() {
					t.Error("the client still reclaims")
				}
				n.off.Store(false)
				<-h.evicted
				_, err = lent.WriteAt(ctx, []byte("late"), 0)
				wantErr(t, "write at the old node", err, fsapi.Lost)
				wantErr(t, "claim at the old node", h.Claim(ctx, lent.Ino(), delegated, false), fsapi.Stale)
			})
		})
	}
}

// TestLostClientIsStopped: no change of a client that has lost its locks gets into the node's next session (D13).
func TestLostClientIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		n := r.gateway(1)
		h := n.enroll(7)
		r.ok(h.create("f", vfs.Claim{}).SetLock(ctx, wholeFile(1, false), false))
		n.cutOff()
		r.gateway(2).enroll(7, n.host)
		n.off.Store(false)
		in, err := vfs.Arrive(ctx, n.FS, vfs.Arrival{OrderingKey: "nfs client"})
		r.ok(err)
		wantErr(t, "the context of its calls", h.calls.Err(), context.Canceled)
		if err := n.Unlink(context.WithValue(h.calls, vfs.SessionFenceKey{}, in.Session), h.cred, fsapi.RootIno, "f"); err == nil {
			t.Error("it has deleted a file")
		}
		synctest.Wait()
		_, err = r.local.Lookup(ctx, fsapi.Root, fsapi.RootIno, "f")
		r.ok(err)
	})
}

// TestLockDuringRecall: a door that must not wait for a delegation does not when it takes a lock.
func TestLockDuringRecall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		n := r.gateway(1)
		h := n.enroll(7)
		f := h.create("f", vfs.Claim{})
		h.Abandon()
		c := r.gateway(2).enroll(8)
		g, err := c.n.Open(ctx, c.cred, f.Ino(), vfs.OpenWrite)
		r.ok(err)
		h = n.enroll(7)
		r.ok(h.Claim(ctx, f.Ino(), delegated, true))
		r.ok(vfs.ReclaimComplete(ctx, n.FS, h.e))
		wantErr(t, "lock", g.SetLock(ctx, wholeFile(2, false), false), vfs.ErrRecalling)
		r.ok(h.Claim(ctx, f.Ino(), vfs.Claim{}, false))
		r.ok(g.SetLock(ctx, wholeFile(2, false), false))
	})
}

// TestEvictionIsRepeated: a node that was away for a moment hears of it, and keeps its session.
func TestEvictionIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		n, other := r.gateway(1), r.gateway(2)
		h, stays := n.enroll(7), n.enroll(8)
		n.cutOff()
		time.AfterFunc(session.LockLease/2, func() { n.off.Store(false) })
		if moved := other.enroll(7, n.host); !moved.Reclaiming() || !h.isEvicted() || stays.isEvicted() {
			t.Error("not just the one client has moved")
		}
		again := n.enroll(8) // it waits for an eviction in its own session
		if !stays.isEvicted() || n.Idle() {
			t.Error("the first holder is still there, or the second is not")
		}
		r.ok(again.Withdraw(t.Context()))
		if synctest.Wait(); !n.Idle() {
			t.Error("the session is not idle without holders")
		}
	})
}

// TestAbandonedHolders: a door that stops leaves its clients a grace period, however its last calls get through.
func TestAbandonedHolders(t *testing.T) {
	for _, how := range []string{"connected", "cut off", "closed"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx := newRig(t), t.Context()
				n, other := r.gateway(1), r.gateway(2)
				h := n.enroll(7)
				f := h.create("f", vfs.Claim{})
				l := wholeFile(1, false)
				r.ok(f.SetLock(ctx, l, false))
				switch how {
				case "closed":
					if r.ok(n.Close(ctx)); !h.isEvicted() {
						t.Error("the door has not heard of it")
					}
				case "cut off":
					n.cutOff()
					time.AfterFunc(time.Second, func() { n.off.Store(false) })
					fallthrough
				default:
					h.Abandon()
					r.ok(f.Flush(ctx, l.Owner))
				}
				g, err := other.Open(ctx, fsapi.Root, f.Ino(), vfs.OpenWrite)
				r.ok(err)
				wantErr(t, "lock", g.SetLock(ctx, wholeFile(2, false), false), vfs.ErrGrace)
			})
		})
	}
}

// TestOnlyNodesEnroll: others cannot enroll, nor pass for a client.
func TestOnlyNodesEnroll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		n := r.gateway(1)
		if _, err := n.Enroll(ctx, vfs.Enrollment{}); !errors.Is(err, fsapi.Invalid) || !n.Idle() {
			t.Fatalf("a node enrolls: %v", err)
		}
		h := n.enroll(7)
		f := h.create("f", vfs.Claim{Deny: vfs.OpenRead})
		mount := r.client(func(o *remote.Options) {
			o.Dial = func(context.Context) (net.Conn, error) { return r.dialAs(session.Client{ReadOnly: true}) }
		})
		_, err := vfs.Enroll(ctx, mount, h.e)
		wantErr(t, "enroll", err, fsapi.NotPermitted)
		wantErr(t, "open", tryOpen(ctx, mount, h.cred, f.Ino(), vfs.OpenRead), vfs.ErrShareDenied)
	})
}

// TestServerWithoutHolders: the clients are evicted when the next server cannot keep them.
func TestServerWithoutHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		n := r.gateway(1)
		h := n.enroll(7)
		r.stop()
		r.through = func(v *session.Volume) { v.FS, v.ResumeNFSClient = struct{ vfs.FS }{v.FS}, nil }
		r.start()
		<-h.evicted
		if _, err := n.Enroll(t.Context(), vfs.Enrollment{}); !errors.Is(err, fsapi.NotSupported) {
			t.Errorf("it enrolls: %v", err)
		}
	})
}

// TestMoveKeepsHolders: clients go along with their volume.
func TestMoveKeepsHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		n, other := r.gateway(1), r.gateway(2)
		h := n.enroll(7)
		f := h.create("f", denyWrite)
		var arrived atomic.Bool
		r.through = func(v *session.Volume) {
			resume := v.ResumeNFSClient
			v.ResumeNFSClient = func(ctx context.Context, e vfs.Enrollment, from bool) (vfs.NFSClient, error) {
				arrived.Store(from)
				return resume(ctx, e, from)
			}
		}
		r.ok(r.server.Halt(ctx, r.volume(), r.freeze))
		r.move()
		wantErr(t, "open", tryOpen(ctx, other, fsapi.Root, f.Ino(), vfs.OpenWrite), vfs.ErrShareDenied)
		r.ok(f.SetLock(ctx, wholeFile(1, false), false))
		if h.isEvicted() || !arrived.Load() {
			t.Error("the client was evicted, or the new store has looked for its record")
		}
	})
}

func TestClaims(t *testing.T) {
	vfstest.RunClaims(t, func(t *testing.T) vfs.FS { return newRig(t).client(nil) }, vfstest.Caps{})
}
