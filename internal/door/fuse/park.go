//go:build linux

package fuse

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// startKeeper starts the keeper of a new mount. The mount works without one, so only a failure to find it is an error.
func (s *Server) startKeeper() error {
	r := s.r
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, r.o.Dir, unix.AT_STATX_DONT_SYNC, 0, &st); err != nil { // it sends no request
		return fsapi.Wrap(fsapi.IO, err, "find the mount on "+r.o.Dir)
	}
	r.state.Dev, r.state.Settings, r.state.Options = unix.Mkdev(st.Dev_major, st.Dev_minor), s.kernel.Settings(), r.o.kernelOptions()
	r.describeOwner()
	device, err := s.kernel.Share()
	if err == nil {
		s.kept, err = keeper.New(device, r.state, r.log)
	}
	if err != nil && r.o.Restart.Timeout > 0 {
		r.log.Warn("the mount will not survive a restart", "dir", r.o.Dir, "err", err)
	}
	return nil
}

// describeOwner records what the next process must know of this one.
func (r *raw) describeOwner() {
	o := &r.o.Restart
	r.state.Volume, r.state.Start = sha256.Sum256([]byte(o.Volume)), o.Start
	r.state.Session.Store(uint64(o.Session))
	r.state.Timeout.Store(int64(o.Timeout))
}

// kernelOptions hashes the options that cannot change during a connection. The name is left out, because it differs
// between a server's own mount and that of a node.
func (o *Options) kernelOptions() [32]byte {
	return sha256.Sum256(fmt.Append(nil, mountFlags(o), o.AllowOther, o.Writeback, o.AsyncDirect, o.PlainCache > 0))
}

// ID names the mount for FindParked: its device number as in the mount table, a slash, and a random part.
func (s *Server) ID() string { return idOf(s.r.state) }

func idOf(state *mountstate.State) string {
	return fmt.Sprintf("%s/%x", formatDevice(state.Dev), state.Nonce)
}

func (s *Server) device() string { return formatDevice(s.r.state.Dev) }

func formatDevice(dev uint64) string { return fmt.Sprintf("%d:%d", unix.Major(dev), unix.Minor(dev)) }

// NoteSession records that the FS has another session, or that the server has revoked some of its locks. Call it before
// the FS takes further ones. The next process then does not trust the locks that were taken so far.
func (s *Server) NoteSession(id fsapi.SessionID) {
	s.r.state.LockEpoch.Add(1)
	s.r.state.Session.Store(uint64(id))
}

// LeftOpenFiles reports whether the mount was parked with open files.
func (s *Server) LeftOpenFiles() bool {
	s.unmount.Lock()
	defer s.unmount.Unlock()
	return s.parked && len(s.r.openInodes()) > 0
}

// parkSyncTimeout is how long Park waits for storage or a server, twice. It leaves the rest to the caller.
const parkSyncTimeout = 5 * time.Second

// Park leaves the mount to the next process, whose programs wait meanwhile. It returns false if the mount cannot be
// parked, or is not meant to be at this kind of stop; Unmount must then follow. Requests that still run when ctx ends are
// left to the next process, too.
//
// Park first passes the kernel's dirty pages to the FS (D33), which the caller must then sync or close. The files stay open
// and locked in the FS until Release.
func (s *Server) Park(ctx context.Context, stop keeper.Stop) bool {
	s.unmount.Lock()
	defer s.unmount.Unlock()
	r := s.r
	if s.gone || stop == keeper.StopLasting || s.kept == nil || !s.kept.CanPark() || stop == keeper.StopUnknown && !s.isInUse() {
		return false
	}
	if s.started {
		if err := r.pages.untilStalled(ctx, stallTimeout, r.pages.writeBack); err != nil {
			r.log.Warn("changes of open files stay in the kernel until the next start", "dir", r.o.Dir, "err", err)
		}
		r.syncForPark() // most of it while programs still run
		if !s.kept.CanPark() {
			return false
		}
		s.suspend(ctx)
	}
	s.gone, s.parked = true, true
	s.leave()
	r.folded.close()
	r.unsynced.stopPolling()
	if r.syncForPark() {
		s.unwatch()
		r.unsynced.forgetAll()
		r.state.Names.Reset()
	} // else another door's change must still keep the log from being replayed
	if r.lost.take() != nil {
		r.state.Unreported.Store(1)
	}
	_ = s.kernel.Close() // nothing was buffered
	s.kept.Park()
	return true
}

func (s *Server) suspend(ctx context.Context) {
	close(s.r.inval.stop)
	done := s.kernel.WaitsForRequests()
	go func() { // an invalidation may wait for a request
		defer done()
		<-s.r.inval.done
	}()
	s.kernel.Suspend(ctx, func() { s.abortOnce.Do(func() { close(s.r.aborted) }) })
	<-s.served
	s.r.pages.close()
}

// syncForPark reports whether everything is durable.
func (r *raw) syncForPark() bool {
	ctx, cancel := context.WithTimeout(context.Background(), parkSyncTimeout)
	defer cancel()
	err := r.syncVolume(ctx)
	if errors.Is(err, fsapi.Lost) { // the FS reports it only once
		r.lost.keep(err)
	}
	return err == nil
}

// Release closes the files of a parked mount, if the FS goes on without it.
func (s *Server) Release() {
	s.unwatch()
	s.r.files.each(func(_ uint64, f *fileHandle) { _ = f.handles(vfs.File.Close) }) // Park has synced them
	s.r.dirs.each(func(_ uint64, d *dirHandle) { _ = d.close() })
}

// quietPeriod is how long a mount that has just been changed must have no further change to count as unused.
const quietPeriod = 250 * time.Millisecond

// isInUse reports whether programs or containers use the mount. If not, it may have unmounted it.
func (s *Server) isInUse() bool {
	r := s.r
	if chans.IsClosed(s.served) {
		return false
	}
	if !s.started || len(mountinfo.Binds(s.device(), s.at)) > 0 {
		return true
	}
	if before := r.changes.Load(); before > 0 { // a program may be between two files
		if time.Sleep(quietPeriod); r.changes.Load() != before {
			return true
		}
	}
	if !s.Attached() {
		return len(r.openInodes()) > 0
	}
	return unmountOnce(r.o.Dir) != nil
}
