package remote_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// as makes a client connect with a credential.
func (r *rig) as(c access.Credential, readOnly bool) func(*remote.Options) {
	return func(o *remote.Options) {
		o.Dial = func(context.Context) (net.Conn, error) {
			return r.dialAs(session.Client{Principal: &access.Principal{Credential: c}, ReadOnly: readOnly})
		}
	}
}

// restarting is a mount with a locked file and a deleted one, and a rival that has the first open.
type restarting struct {
	*rig
	first           *remote.FS
	options         func(*remote.Options) // of both processes
	locked, deleted fsapi.Ino
	held, rival     vfs.File
}

func newRestarting(r *rig, dir fsapi.Ino, options func(*remote.Options)) *restarting {
	ctx := r.Context()
	if options == nil {
		options = func(*remote.Options) {}
	}
	m := &restarting{rig: r, options: options, first: r.client(options)}
	a, held, err := m.first.Create(ctx, kernel, dir, "locked", vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	b, g, err := m.first.Create(ctx, kernel, dir, "deleted", vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	_, err = g.WriteAt(ctx, []byte("scratch"), 0)
	r.ok(errors.Join(err, g.Sync(ctx, false), m.first.Unlink(ctx, kernel, dir, "deleted"), held.SetLock(ctx, whole(1, vfs.LockWrite), false)))
	m.locked, m.deleted, m.held = a.Ino, b.Ino, held
	m.rival, err = r.client(func(o *remote.Options) { o.Dir = "/rival" }).Open(ctx, kernel, a.Ino, rw)
	r.ok(err)
	return m
}

// park ends the first process.
func (m *restarting) park() {
	m.first.Succession().Expect()
	m.ok(m.first.Close(m.Context()))
	synctest.Wait()
}

func (m *restarting) next(change func(*remote.Options)) *remote.FS {
	return m.client(func(o *remote.Options) {
		m.options(o)
		if o.Predecessor, _ = m.first.Succession().Session(); change != nil {
			change(o)
		}
	})
}

func (m *restarting) reclaimLock(fs *remote.FS) error {
	f, err := fs.Open(m.Context(), kernel, m.locked, rw|vfs.OpenReclaim)
	m.ok(err)
	l := whole(1, vfs.LockWrite)
	l.Reclaim = true
	return f.SetLock(m.Context(), l, false)
}

// rivalWaits has the rival wait for the lock.
func (m *restarting) rivalWaits() <-chan error {
	got := make(chan error, 1)
	go func() { got <- m.rival.SetLock(m.Context(), whole(1, vfs.LockWrite), true) }()
	synctest.Wait()
	return got
}

// TestSuccessor: the next process of a mount gets its deleted file and its lock, for which another client waits all the time.
func TestSuccessor(t *testing.T) {
	failover := func(m *restarting) { m.crash(); m.start() }
	loseHandshake := func(m *restarting) {
		id, _ := m.first.Succession().Session()
		dials := 0
		_, err := remote.Open(m.Context(), remote.Options{Dir: "/mnt", Predecessor: id, Dial: func(ctx context.Context) (net.Conn, error) {
			if dials++; dials > 1 {
				return nil, fsapi.NoDevice
			}
			return m.dial(ctx)
		}})
		m.fails("a handshake without its second connection", err, fsapi.NoDevice)
	}
	for name, c := range map[string]struct{ before, during func(*restarting) }{
		"at the same server":       {},
		"at the next server":       {before: failover},
		"after a failed handshake": {before: loseHandshake},
		"after a failed mount":     {before: func(m *restarting) { m.ok(m.next(nil).Close(m.Context())) }},
		"at a slow server":         {before: func(m *restarting) { m.records.endDelay.Store(int64(2500 * time.Millisecond)) }},
		"across a reconnection":    {during: func(m *restarting) { m.cut() }},
		"across a failover":        {during: failover},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, ctx := newRestarting(newRig(t), fsapi.RootIno, nil), t.Context()
				rival := m.rivalWaits()
				if m.park(); c.before != nil {
					c.before(m)
				}
				fs := m.next(nil)
				if c.during != nil {
					c.during(m)
				}
				time.Sleep(2 * session.ReclaimTimeout)
				if !fs.Succession().Pending() {
					t.Fatal("the server keeps nothing")
				}
				deleted, err := fs.Open(ctx, kernel, m.deleted, rw|vfs.OpenReclaim)
				m.ok(err)
				m.ok(errors.Join(m.reclaimLock(fs), fs.Succession().End(ctx)))
				time.Sleep(40 * time.Second) // longer than a succession may last
				p := make([]byte, 10)
				if n, err := deleted.ReadAt(ctx, p, 0); err != nil || string(p[:n]) != "scratch" {
					t.Errorf("the deleted file holds %q, %v", p[:n], err)
				}
				if len(rival) > 0 {
					t.Fatalf("the rival's wait has ended: %v", <-rival)
				}
				if list := m.server.List(); len(list) != 2 {
					t.Errorf("the sessions are %+v", list)
				}
				m.ok(errors.Join(fs.Close(ctx), <-rival))
			})
		})
	}
}

// TestSuccessorTooLate: a lock that another has had meanwhile is not continued, even if it is free again (D13).
func TestSuccessorTooLate(t *testing.T) {
	overtake := func(m *restarting) {
		m.ok(errors.Join(<-m.rivalWaits(), m.rival.SetLock(m.Context(), whole(1, vfs.LockNone), false)))
	}
	synctest.Test(t, func(t *testing.T) {
		m := newRestarting(newRig(t), fsapi.RootIno, nil)
		m.park()
		overtake(m)
		if m.next(nil).Succession().Pending() {
			t.Error("a successor may reclaim a lock that was revoked")
		}
	})
	synctest.Test(t, func(t *testing.T) {
		m := newRestarting(newRig(t), fsapi.RootIno, nil)
		m.park()
		fs := m.next(nil)
		overtake(m)
		time.Sleep(session.LockLease) // it gets a new session
		m.fails("the reclaim of an overdue successor", m.reclaimLock(fs), fsapi.Lost)
		m.ok(m.rival.SetLock(t.Context(), whole(1, vfs.LockWrite), false))
	})
}

// TestSuccessorOfAnother: who names the session of another mount neither ends it nor gets its locks.
func TestSuccessorOfAnother(t *testing.T) {
	for name, c := range map[string]struct {
		options func(*family) func(*remote.Options)
		running bool
	}{
		"a user":              {options: func(f *family) func(*remote.Options) { return f.as(f.annsKey(), false) }},
		"a directory's token": {options: func(f *family) func(*remote.Options) { return f.as(token("other", f.ann), false) }},
		"a read-only token":   {options: func(f *family) func(*remote.Options) { return f.as(token("other", 0), true) }},
		"another mount point": {options: func(*family) func(*remote.Options) { return func(o *remote.Options) { o.Dir = "/other" } }},
		"another token":       {options: func(f *family) func(*remote.Options) { return f.as(token("other", 0), false) }, running: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFamily(t)
				m := newRestarting(f.rig, fsapi.RootIno, f.as(token("mine", 0), false))
				if !c.running {
					m.park()
				}
				id, _ := m.first.Succession().Session()
				if m.next(c.options(f)).Succession().Pending() || !m.server.HasSession(id) {
					t.Fatal("it has taken the session over")
				}
				if c.running {
					m.park()
				}
				fs := m.next(f.as(token("renewed", 0), false))
				if !fs.Succession().Pending() {
					t.Fatal("the mount itself cannot go on with a new token")
				}
				_, err := fs.Open(t.Context(), kernel, m.deleted, rw|vfs.OpenReclaim)
				m.ok(errors.Join(err, m.reclaimLock(fs), fs.Succession().End(t.Context())))
				refused(t, m.rival, whole(1, vfs.LockRead))
			})
		})
	}
}

// TestNodeMountsAnew: the new mount of a node that has rebooted frees the locks of the old one at once.
func TestNodeMountsAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newRestarting(newRig(t), fsapi.RootIno, func(o *remote.Options) { o.Node = "two" })
		m.park()
		m.client(m.options)
		m.ok(m.rival.SetLock(t.Context(), whole(1, vfs.LockWrite), false))
	})
}

// TestFailoverSkipsAbsentMounts: a new server waits only for mounts that may have something to reclaim.
func TestFailoverSkipsAbsentMounts(t *testing.T) {
	const long = 2 * session.LockLease
	for name, c := range map[string]struct {
		node            string
		open            bool
		silent          time.Duration // before the failover
		returns, mounts bool          // after the silence; anew, after the failover
		skipped         bool
	}{
		"silent for a moment":   {open: true, silent: time.Second},
		"silent for long":       {open: true, silent: long, skipped: true},
		"back after a silence":  {open: true, silent: long, returns: true},
		"idle":                  {},
		"idle on a dead node":   {node: "two", skipped: true},
		"in use on a dead node": {node: "two", open: true},
		"of a rebooted node":    {node: "two", open: true, mounts: true, skipped: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				var away atomic.Bool
				defer away.Store(false)
				fs := r.client(func(o *remote.Options) {
					o.Node, o.Dial = c.node, func(ctx context.Context) (net.Conn, error) {
						if away.Load() {
							return nil, fsapi.NoDevice
						}
						return r.dial(ctx)
					}
				})
				if time.Sleep(long); c.open {
					_, _, err := fs.Create(t.Context(), kernel, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, rw)
					r.ok(err)
				}
				away.Store(true)
				r.cut()
				if time.Sleep(c.silent); c.returns {
					away.Store(false)
					_, err := fs.Statfs(t.Context(), fsapi.RootIno)
					r.ok(err)
					away.Store(true)
				}
				synctest.Wait()
				r.crash()
				r.unreachable = true
				r.start()
				begun := time.Now()
				if c.mounts {
					r.client(func(o *remote.Options) { o.Node = c.node })
				}
				r.ok(r.server.AwaitGrace(t.Context(), r.vol.ID))
				if waited := time.Since(begun); waited < session.ReclaimTimeout != c.skipped {
					t.Errorf("others waited for %v", waited)
				}
			})
		})
	}
}

// TestSilenceNotCleared: a client is not served while its record tells the next server not to wait for it.
func TestSilenceNotCleared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRivals(t)
		r.pull()
		time.Sleep(2 * session.LockLease)
		r.records.saving.Store(new(func() error { return fsapi.IO }))
		r.plug()
		locked := r.lock(r.f)
		if time.Sleep(session.LockLease); len(locked) > 0 {
			t.Fatalf("the client is served: %v", <-locked)
		}
		r.records.saving.Store(nil)
		r.ok(<-locked)
	})
}

// TestExclusiveCreateOnce: the next process of a mount repeats a create that the kernel resends. Another credential's request
// with the same key is another request.
func TestExclusiveCreateOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		create := func(origin, id string) (fsapi.Ino, error) {
			c := &fsapi.Cred{KernelChecked: true, Call: fsapi.Call{Request: fsapi.RequestID{Slot: "slot", ID: id}}}
			fs := r.client(r.as(token(origin, 0), false))
			a, f, err := fs.Create(t.Context(), c, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o400}, rw|vfs.OpenExcl)
			if err == nil {
				_, err = f.WriteAt(t.Context(), []byte("data"), 0)
				err = errors.Join(err, f.Close())
			}
			return a.Ino, err
		}
		made, err := create("mine", "1")
		r.ok(err)
		r.crash()
		r.start()
		_, err = create("other", "1")
		r.fails("the same key of another token", err, fsapi.Exist)
		if again, err := create("mine", "1"); err != nil || again != made {
			t.Errorf("the repeat gives inode %d for %d, %v", again, made, err)
		}
		_, err = create("mine", "2")
		r.fails("the next request", err, fsapi.Exist)
	})
}

// TestWALThroughOneCache: SQLite's lock that announces a user of the WAL index goes to one mount at a time, also while
// that mount restarts.
func TestWALThroughOneCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, ctx := newRestarting(newRig(t), fsapi.RootIno, nil), t.Context()
		use := func(f vfs.File, owner uint64) error {
			l := ranged(vfs.LockRead, 128, 128)
			l.Owner.Owner = owner
			return f.SetLock(ctx, l, false)
		}
		m.ok(errors.Join(m.held.SetLock(ctx, whole(1, vfs.LockNone), false), use(m.held, 1), use(m.rival, 1))) // any other file
		m.ok(errors.Join(m.rival.SetLock(ctx, whole(1, vfs.LockNone), false), m.first.Rename(ctx, kernel, fsapi.RootIno, "locked", fsapi.RootIno, "db-shm", 0)))
		m.ok(use(m.held, 2))
		m.fails("a user through another mount", use(m.rival, 1), fsapi.WouldBlock)
		m.park()
		fs := m.next(nil)
		m.fails("the same during a restart", use(m.rival, 1), fsapi.WouldBlock)
		m.ok(errors.Join(fs.Succession().End(ctx), use(m.rival, 1)))
	})
}

// TestConfinedSuccessor: the mount of a directory's token goes on, too, and gains no rights by it.
func TestConfinedSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFamily(t)
		m := newRestarting(f.rig, f.ann, f.as(token("mine", f.ann), false))
		m.park()
		fs := m.next(nil)
		_, err := fs.Open(t.Context(), kernel, f.b, rw|vfs.OpenReclaim)
		m.fails("a file that it never had", err, fsapi.Access)
		deleted, err := fs.Open(t.Context(), kernel, m.deleted, rw|vfs.OpenReclaim)
		m.ok(errors.Join(err, m.reclaimLock(fs), fs.Succession().End(t.Context())))
		_, err = deleted.WriteAt(t.Context(), []byte("more"), 0)
		m.ok(errors.Join(err, deleted.Sync(t.Context(), false)))
		refused(t, m.rival, whole(1, vfs.LockRead))
	})
}
