package remote_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

func (r *rig) volume() session.Volume {
	return session.Volume{ID: r.vol.ID, Name: "v", FS: r.local, Local: r.local}
}

func (r *rig) freeze() error {
	r.local.SetFrozenError(fsapi.Closed)
	return r.local.Freeze(r.Context())
}

// move brings the sessions of the halted volume to a server that has its files, another key, and nothing of the sessions.
func (r *rig) move() {
	ctx := r.Context()
	list, err := r.server.Export(r.vol.ID)
	r.ok(err)
	notes := map[fsapi.SessionID][]meta.ReplayRecord{}
	for _, t := range list {
		for last := []byte(nil); ; {
			page, err := r.meta.SessionRecords(ctx, t.ID, last, 1)
			if r.ok(err); len(page) == 0 {
				break
			}
			notes[t.ID], last = append(notes[t.ID], page...), page[0].Key
		}
	}
	r.ok(r.server.EndVolumeSessions(ctx, r.vol.ID))
	r.stop()
	synctest.Wait() // the clients pause before they try again
	r.key += "another"
	r.start()
	for _, t := range list {
		r.ok(errors.Join(r.server.Import(ctx, r.volume(), t), r.meta.PutSessionRecords(ctx, t.ID, r.vol.ID, notes[t.ID])))
	}
}

// unanswered is a connection that drops what comes while lost is set.
type unanswered struct {
	net.Conn
	lost *atomic.Bool
}

func (u unanswered) Read(p []byte) (int, error) {
	for {
		if n, err := u.Conn.Read(p); err != nil || !u.lost.Load() {
			return n, err
		}
	}
}

// TestMoveWithoutAnswers: a volume moves after calls were carried out, and before their client has heard so. Nothing is done twice.
func TestMoveWithoutAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		var lost atomic.Bool
		fs := r.client(func(o *remote.Options) {
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				c, err := r.dial(ctx)
				return unanswered{c, &lost}, err
			}
		})
		_, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "log", vfs.NewNode{Mode: 0o644}, rw|vfs.OpenAppend)
		r.ok(err)
		lost.Store(true)
		done := make(chan error, 2)
		go func() { _, err := f.WriteAt(ctx, []byte("once"), 0); done <- err }()
		go func() { done <- fs.Rename(ctx, fsapi.Root, fsapi.RootIno, "log", fsapi.RootIno, "old", 0) }()
		synctest.Wait()
		r.ok(r.server.Halt(ctx, r.volume(), r.freeze))
		synctest.Wait()
		r.move()
		lost.Store(false)
		r.ok(errors.Join(<-done, <-done))
		p := make([]byte, 10)
		if n, err := f.ReadAt(ctx, p, 0); err != nil || string(p[:n]) != "once" {
			t.Errorf("the file holds %q, %v", p[:n], err)
		}
		r.ok(f.Close())
	})
}

// TestMoveKeepsLocks: who holds a lock keeps it against who waits for it, though that one is back first.
func TestMoveKeepsLocks(t *testing.T) {
	for name, then := range map[string]func(*rig){
		"moved":               (*rig).move,
		"moved and restarted": func(r *rig) { r.move(); r.stop(); r.start() },
		"stayed":              func(r *rig) { r.ok(r.local.Thaw(r.Context())) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRivals(t)
				r.ok(<-r.lock(r.f))
				second := r.lock(r.g)
				r.ok(r.server.Halt(t.Context(), r.volume(), r.freeze))
				r.pull()
				time.Sleep(3 * session.LockLease)
				then(r.rig)
				time.Sleep(session.ReclaimTimeout / 2)
				r.plug()
				_, err := r.f.WriteAt(t.Context(), []byte("mine"), 0)
				if r.ok(err); len(second) > 0 {
					t.Fatalf("both have the lock: %v", <-second)
				}
				r.unlock(r.f)
				r.ok(<-second)
			})
		})
	}
}

// TestMoveWithoutClient: a client that does not follow in time loses its lock, and hears so.
func TestMoveWithoutClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRivals(t)
		r.ok(<-r.lock(r.f))
		r.pull()
		r.ok(r.server.Halt(t.Context(), r.volume(), r.freeze))
		r.move()
		r.overtake()
		r.plug()
		r.fenced()
	})
}
