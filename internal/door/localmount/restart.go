package localmount

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
)

// Restartable is the part of Server that lets a mount outlive its process. Its methods behave like those of fuse.Server. An
// NFS mount is never parked.
type Restartable interface {
	// ID names the mount for FindParked. It is "" if the mount cannot be parked.
	ID() string
	// Park leaves the mount to the next process, and reports whether it did. If not, Unmount must follow.
	Park(ctx context.Context, stop keeper.Stop) bool
	// LeftOpenFiles reports whether the mount was parked with open files.
	LeftOpenFiles() bool
	// Release closes those, if the FS goes on.
	Release()
	// NoteSession records that the FS has lost locks, and has the session id now.
	NoteSession(id fsapi.SessionID)
	// Start begins to serve a resumed mount.
	Start()
	// Outdated reports whether a resumed mount still has its earlier options.
	Outdated() bool
}

// Parked is a mount that this process has taken from its keeper. Its methods behave like those of fuse.Parked.
type Parked interface {
	// Session returns the session that it has had, or 0.
	Session() fsapi.SessionID
	// InUse reports whether files are open in it, or it has bind mounts apart from dir.
	InUse(dir string) bool
	// Resume returns its server, for Recover and then Server.Start. If it fails, the mount is abandoned.
	Resume(o Options) (Server, error)
	// Return gives it back to its keeper.
	Return()
	// Abandon ends its connection.
	Abandon()
}

// FindParked takes the mount with a Server.ID, or with a device number from the mount table. It returns fsapi.NotExist if
// this user has no such mount, and fsapi.Busy if a process serves it.
func FindParked(id string, log *slog.Logger) (Parked, error) { return findParked(id, log) }

// Recover is fuse.Recover for results of Parked.Resume.
func Recover(ctx context.Context, resumed ...Server) { recoverMounts(ctx, resumed) }

// notRestartable implements Restartable for a mount that ends with its process.
type notRestartable struct{}

func (notRestartable) ID() string                             { return "" }
func (notRestartable) Park(context.Context, keeper.Stop) bool { return false }
func (notRestartable) LeftOpenFiles() bool                    { return false }
func (notRestartable) Release()                               {}
func (notRestartable) NoteSession(fsapi.SessionID)            {}
func (notRestartable) Start()                                 {}
func (notRestartable) Outdated() bool                         { return false }
