package remote_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/remote"
)

const relayGrace = 15 * time.Second

// keeping gives relayed locks a grace period, as package volumes does.
type keeping struct{ *local.FS }

func (k keeping) KeepLocks(lost func(fsapi.Ino, vfs.LockOwner) bool) {
	k.Locks().Keep(lost, relayGrace)
}
func (k keeping) KeepFiles(inos []fsapi.Ino) { k.Locks().KeepFiles(inos, relayGrace) }
func (k keeping) KeepsLocks() bool           { return k.Locks().HasReservations() }
func (k keeping) LockGrace() time.Duration   { return relayGrace }

// TestRelayedLockOutlastsElections: the leader of group 0 dies with an NLM lock in a further group, whose leader changes, too.
// Nobody else gets that lock for one grace period, and other files are free.
func TestRelayedLockOutlastsElections(t *testing.T) {
	elect := func(r *rig) { r.crash(); r.start() }
	for name, c := range map[string]struct {
		host      string
		elections func(*rig)
		kept      bool
	}{
		"at once":           {session.RelayHostPrefix + "one", elect, true},
		"one after another": {session.RelayHostPrefix + "one", func(r *rig) { r.server.Disconnect(session.RelayHostPrefix + "one"); elect(r) }, true},
		"and a third":       {session.RelayHostPrefix + "one", func(r *rig) { elect(r); time.Sleep(relayGrace / 2); elect(r) }, true},
		"long after":        {session.RelayHostPrefix + "one", func(r *rig) { elect(r); time.Sleep(2 * relayGrace); elect(r) }, false},
		"of a mount":        {"one", elect, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx := newRig(t), t.Context()
				r.through = func(v *session.Volume) { v.Local = keeping{v.Local.(*local.FS)} }
				elect(r)
				var dead atomic.Bool
				defer dead.Store(false)
				doors := r.client(func(o *remote.Options) {
					o.Host, o.Dial = c.host, func(ctx context.Context) (net.Conn, error) {
						if dead.Load() {
							return nil, fsapi.NoDevice
						}
						return r.dial(ctx)
					}
				})
				open := func(fs vfs.FS, name string) vfs.File {
					_, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, rw)
					r.ok(err)
					return f
				}
				nlm := ranged(vfs.LockWrite, 0, 9)
				nlm.Owner.Door = "nfs:nlm"
				r.ok(open(doors, "f").SetLock(ctx, nlm, false))
				dead.Store(true)
				c.elections(r)

				other := r.client(nil)
				r.ok(open(other, "g").SetLock(ctx, whole(1, vfs.LockWrite), false))
				f := open(other, "f")
				if err := f.SetLock(ctx, whole(1, vfs.LockWrite), false); (err != nil) != c.kept {
					t.Fatalf("another's lock: %v", err)
				}
				if !c.kept {
					return
				}
				nlm.Reclaim = true
				r.ok(open(r.client(func(o *remote.Options) { o.Host = session.RelayHostPrefix + "two" }), "f").SetLock(ctx, nlm, false))
				time.Sleep(relayGrace + time.Second)
				refused(t, f, whole(1, vfs.LockWrite))
				r.ok(f.SetLock(ctx, ranged(vfs.LockWrite, 10, 19), false))
			})
		})
	}
}
