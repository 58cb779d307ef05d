package volumes

import (
	"cmp"
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// tracedBackend adds tracing to the calls of remote mounts that bypass vfs.FS: reopens, staged writes, located
// reads and batches of new files.
type tracedBackend struct {
	session.Backend
	traced *trace.FS
	volume *Volume
}

// KeepLocks is called by package session before a session loses locks.
func (k *tracedBackend) KeepLocks(lost func(fsapi.Ino, vfs.LockOwner) bool) { k.volume.KeepLocks(lost) }

// KeepFiles is called by package session for the locks of a session that an earlier server has had.
func (k *tracedBackend) KeepFiles(inos []fsapi.Ino) {
	k.volume.Local.Locks().KeepFiles(inos, k.volume.lockGrace)
}

// KeepsLocks tells package session whether a grace period is under way.
func (k *tracedBackend) KeepsLocks() bool { return k.volume.Local.Locks().HasReservations() }

// LockGrace tells package session how long one lasts.
func (k *tracedBackend) LockGrace() time.Duration { return k.volume.lockGrace }

// KeepLocks starts a grace period for the NLM and WebDAV locks that the leader of group 0 holds in a volume of a further
// group, so that they can be reclaimed through the next leader. lost selects among them.
func (v *Volume) KeepLocks(lost func(fsapi.Ino, vfs.LockOwner) bool) {
	v.Local.Locks().Keep(func(ino fsapi.Ino, o vfs.LockOwner) bool {
		return session.IsRelayedLock(o) && lost(ino, o)
	}, v.lockGrace)
}

// Reopen implements session.Backend.
func (k *tracedBackend) Reopen(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := k.Backend.Reopen(ctx, c, ino, flags)
	if err != nil {
		return nil, err
	}
	return k.traced.WrapFile(f, c), nil
}

// StageWrite implements session.Backend.
func (k *tracedBackend) StageWrite(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, appends bool, p vfs.StagedWrite) (off int64, ok bool, err error) {
	start := time.Now()
	if off, ok, err = k.Backend.StageWrite(ctx, c, ino, appends, p); ok || err != nil {
		err = k.traced.TraceWrite(ctx, start, c, ino, p.Off, p.N, err)
	}
	return off, ok, err
}

// Locate implements session.Backend.
func (k *tracedBackend) Locate(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, q vfs.LocateRequest) (l vfs.Layout, ok bool, err error) {
	start := time.Now()
	if l, ok, err = k.Backend.Locate(ctx, c, ino, flags, q); ok {
		k.traced.TraceRead(ctx, start, c, ino, q.Off, l.N)
	}
	return l, ok, err
}

// MakeAll implements session.Backend.
func (k *tracedBackend) MakeAll(ctx context.Context, call fsapi.Call, list []vfs.NewEntry) bool {
	start := time.Now()
	ok := k.Backend.MakeAll(ctx, call, list)
	if ok {
		k.traced.TraceCreated(ctx, start, list)
	}
	return ok
}

// ForSession returns a local volume for a remote mount. An empty name means the default volume.
func (vs *Table) ForSession(name string) (session.Volume, error) {
	name = cmp.Or(name, vs.o.Config.Volume.Name)
	v, err := vs.Get(name)
	if err != nil {
		return session.Volume{}, err
	}
	return v.ForSession(name), nil
}

// ForSessionOf is ForSession by number. It returns ErrMoving if another group holds the volume now.
func (vs *Table) ForSessionOf(id fsapi.VolumeID) (session.Volume, error) {
	_, routed, v := vs.locate(id)
	if routed { // the client's next attempt goes to that group
		return session.Volume{}, ErrMoving
	}
	if v == nil {
		return session.Volume{}, fsapi.Errorf(fsapi.NotExist, "the volume that was mounted was deleted")
	}
	return v.ForSession(v.Name()), nil
}

// ForSession returns the volume for a remote mount, under a name.
func (v *Volume) ForSession(name string) session.Volume {
	return session.Volume{ID: v.ID, Name: name, FS: v.traced, Local: &tracedBackend{v.Local, v.traced, v}, ResumeNFSClient: v.Local.NFSClients().Resume}
}

// ImportRequests calls local.ImportRequests for this volume.
func (v *Volume) ImportRequests(ctx context.Context, notes []meta.ReplayRecord) error {
	return local.ImportRequests(ctx, v.Local, notes)
}

// onLockConflict implements local.Options.OnLockConflict.
func (vs *Table) onLockConflict(holder vfs.LockOwner, ino fsapi.Ino) {
	if srv := vs.o.Sessions(); srv != nil {
		srv.NoteLockContention(holder, ino)
	}
}

// awaitInvalidation waits until remote mounts have invalidated what was changed here.
func (vs *Table) awaitInvalidation(ctx context.Context) {
	if srv := vs.o.Sessions(); srv != nil {
		srv.AwaitInvalidations(ctx)
	}
}

// arrivals lets the clients of this server's doors wait for the other nodes that serve a volume.
type arrivals struct {
	table *Table
	id    fsapi.VolumeID
}

// Arrive implements vfs.Arriver.
func (at arrivals) Arrive(ctx context.Context, a vfs.Arrival) (vfs.Admission, error) {
	if srv := at.table.o.Sessions(); srv != nil {
		return srv.Arrive(ctx, at.id, a)
	}
	return vfs.Admission{}, nil
}

// endSessions ends the remote mounts of a volume that is being removed.
func (vs *Table) endSessions(ctx context.Context, v *Volume) error {
	if srv := vs.o.Sessions(); srv != nil {
		return srv.EndVolumeSessions(ctx, v.ID)
	}
	return nil
}
