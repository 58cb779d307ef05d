package mount

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// DefaultRestartTimeout is a value for Options.RestartTimeout that covers an upgrade, and a start after a crash.
const DefaultRestartTimeout = 2 * time.Minute

// RemoveParked unmounts dir if a stopped process has left it mounted. It reports whether it did.
func RemoveParked(dir string) bool {
	table := mountinfo.Table("self")
	there, _ := mountinfo.At(table, mountinfo.Resolve(table, dir))
	return there.Strake() && localmount.Prepare(dir) == nil
}

// CloseInherited is keeper.CloseInherited for the mount at dir, an absolute path, if there is one.
func CloseInherited(dir string) {
	table := mountinfo.Table("self")
	there, _ := mountinfo.At(table, mountinfo.Resolve(table, dir))
	keeper.CloseInherited(there.Dev)
}

// resumeTimeout bounds the reopening of a parked mount's files. The server keeps their locks for a little longer.
const resumeTimeout = 25 * time.Second

// takeParked returns the mount that an earlier process has left at the directory, or nil. With Options.Replace it first has
// a running process leave it.
func (m *remoteMount) takeParked(ctx context.Context, session remote.Options) (localmount.Parked, error) {
	there, _ := mountinfo.At(mountinfo.Table("self"), m.rec.Dir)
	if !there.Strake() || m.o.BeforeMount != nil {
		return nil, nil
	}
	parked, err := localmount.FindParked(there.Dev, m.log)
	if m.o.Replace && err != nil && listens(m.rec.Socket) {
		if err := m.askToPark(ctx, session); err != nil {
			return nil, err
		}
		parked, err = localmount.FindParked(there.Dev, m.log)
	}
	if errors.Is(err, fsapi.Busy) {
		return nil, localmount.Prepare(m.rec.Dir) // it has the message
	}
	return parked, nil // after another error, a new mount replaces the dead one
}

// askToPark has the process that serves the directory leave its mount, if this one can continue it.
func (m *remoteMount) askToPark(ctx context.Context, o remote.Options) error {
	running, err := readRecord(socketRecord(m.rec.Socket))
	if err != nil {
		return fsapi.Errorf(fsapi.NotSupported, "the process that serves %s cannot be replaced: unmount it, and mount again", m.rec.Dir)
	}
	session, err := remote.Open(ctx, o)
	if err != nil {
		return err
	}
	id, err := m.identify(ctx, session)
	_ = session.Close(ctx) // it has changed nothing
	switch {
	case err != nil:
		return err
	case id != running.Identity:
		return fsapi.Errorf(fsapi.Busy, "%s shows another store, volume or user: unmount it, or choose another directory", m.rec.Dir)
	}
	state, err := ask(ctx, m.rec.Socket, m.rec.Dir, parkRequest)
	if errors.Is(err, fsapi.NotSupported) || err == nil && state.Error != "" {
		return fsapi.Errorf(fsapi.NotSupported, "the process that serves %s cannot hand its mount over, as it is older than 0.29.0 or has no restart_timeout: "+
			"unmount it, and mount again", m.rec.Dir)
	}
	return err
}

// servePark replies when this process has let go of the mount and of its session.
func (m *remoteMount) servePark(c net.Conn) {
	if !m.park(keeper.StopRestart) {
		reply(c, "", State{Error: "the mount cannot be parked"})
		return
	}
	<-m.ended
	reply(c, "", m.state())
}

func (m *remoteMount) park(stop keeper.Stop) bool {
	ctx, cancel := context.WithTimeout(context.Background(), stream.ShutdownGrace)
	defer cancel()
	return m.server.Park(ctx, stop)
}

// returnParked leaves a parked mount to the next attempt, after this one has failed.
func (m *remoteMount) returnParked() {
	switch {
	case m.parked != nil:
		m.parked.Return()
	case m.server != nil && m.park(keeper.StopRestart):
	case m.server != nil:
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		_ = m.server.Unmount(ended) // the caller has an error already
	}
	if m.server != nil && m.server.LeftOpenFiles() {
		m.fs.Session().Succession().Expect()
	}
}

// describeRestart fills in o from the open session. It makes no call of the session, which may be in a grace period.
func (m *remoteMount) describeRestart(ctx context.Context, o *fuse.Restart) error {
	store, err := m.storeID(ctx)
	succession := m.fs.Session().Succession()
	id, created := succession.Session()
	o.Volume, o.Backend, o.Session = fuse.VolumeIdentity(store, created, m.o.User), sessionBackend{m.fs}, id
	o.LocksKept = succession.Pending() || time.Now().Before(m.o.LocksKeptUntil)
	return err
}

// resume continues a parked mount. It leaves m.server nil if that is not possible.
func (m *remoteMount) resume(ctx context.Context, parked localmount.Parked, local *localmount.Options) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout) // a stop must not break the files
	defer cancel()
	server, err := parked.Resume(*local)
	if err != nil {
		m.log.Warn("a mount from before the restart cannot be continued: programs that still use it get errors", "dir", m.rec.Dir, "err", err)
	} else {
		localmount.Recover(ctx, server)
		m.setServer(server, local)
		if server.Outdated() {
			m.log.Warn("the mount keeps its earlier options while programs use it", "dir", m.rec.Dir)
		}
	}
	return m.fs.Session().Succession().End(ctx)
}

func (m *remoteMount) setServer(server localmount.Server, local *localmount.Options) {
	m.server = server
	m.mounted.Store(true)
	if id, _ := m.fs.Session().Succession().Session(); id != local.Restart.Session {
		server.NoteSession(id)
	}
}

// noteLockLoss implements remote.Options.OnLockLoss.
func (m *remoteMount) noteLockLoss(id fsapi.SessionID) {
	if m.mounted.Load() {
		m.server.NoteSession(id)
	}
}

// sessionBackend implements fuse.Backend.
type sessionBackend struct{ *offline.FS }

// Committed implements fuse.Backend.
func (b sessionBackend) Committed(ino fsapi.Ino) func() bool {
	if b.Session().Unsaved.Holds(ino) || b.Spools() {
		return nil
	}
	return func() bool { return true }
}

// NeedsReplay implements fuse.Backend. After an fsync the server has the changes, whatever its policy.
func (sessionBackend) NeedsReplay(context.Context, fsapi.Ino) bool { return true }

// Commit implements fuse.Backend.
func (b sessionBackend) Commit(ctx context.Context, ino fsapi.Ino) error {
	return b.Session().Unsaved.CommitInode(ctx, ino)
}
