//go:build linux

package fuse

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Sync is the mount's barrier (D33). It writes back the kernel's dirty and mapped pages, and then calls
// vfs.FS.Syncfs. It waits out an outage until ctx ends. It returns fsapi.Lost while Options.Losses does.
// It may be called after the mount has ended.
func (s *Server) Sync(ctx context.Context) error { return s.r.barrier(ctx) }

// WriteBack passes the kernel's dirty and mapped pages to the FS, without making them durable. It returns
// fsapi.TimedOut if that makes no progress for 10 seconds, and then at once until it does.
// Pages that the FS refuses fail the next Sync.
func (s *Server) WriteBack(ctx context.Context) error {
	return s.r.pages.unlessStalled(ctx, 2*stallTimeout, s.r.pages.writeBack)
}

// SyncForMachine is Sync on behalf of sync(2). That call has no result, so a loss stays for Sync or Unmount to report.
func (s *Server) SyncForMachine(ctx context.Context) error { return s.r.syncForMachine(ctx) }

func (r *raw) barrier(ctx context.Context) error {
	if err := r.pages.writeBack(ctx); err != nil {
		return err
	}
	if err := r.syncVolume(ctx); err != nil {
		return err
	}
	if r.state.Unreported.Swap(0) != 0 {
		return errors.Join(errCrashLoss, r.lost.take())
	}
	if err := r.lost.take(); err != nil || r.o.Losses == nil {
		return err
	}
	return r.o.Losses.CheckIntact(ctx)
}

// untoldLoss keeps an error that had no caller to go to, for the next barrier or the unmount. It is safe for concurrent use.
type untoldLoss struct{ latest atomic.Pointer[error] }

func (l *untoldLoss) keep(err error) { l.latest.Store(&err) }

func (l *untoldLoss) take() error {
	if err := l.latest.Swap(nil); err != nil {
		return *err
	}
	return nil
}

func (r *raw) syncForMachine(ctx context.Context) error {
	pagesErr := r.pages.untilStalled(ctx, stallTimeout, r.pages.writeBack)
	if r.o.Shared && r.changes.Load() == r.synced.Load() { // an idle mount must not wait for its server
		return pagesErr
	}
	err := r.syncVolume(ctx)        // closed files are worth saving even if an open one is stuck
	if errors.Is(err, fsapi.Lost) { // the FS reports it only once
		r.lost.keep(err)
	}
	return errors.Join(pagesErr, err)
}

func (r *raw) syncVolume(ctx context.Context) error {
	changes := r.changes.Load()
	if err := r.fs.Syncfs(ctx); err != nil {
		return err
	}
	r.synced.Store(changes)
	return nil
}

// machineSyncTimeout bounds how long sync(2) waits for this process. A shutdown and a suspend call it too, perhaps
// when the network is already down. It must stay below hookRequestTimeout.
const machineSyncTimeout = 12 * time.Second

// machineSyncEnabled reports whether sync(2) may wait for this process. Tests that stop servers on purpose, on a
// machine that they share, turn that off.
func machineSyncEnabled() bool { return os.Getenv("STRAKE_MACHINE_SYNC") != "off" }

// serveMachineSync calls barrier on behalf of sync(2), and returns after machineSyncTimeout even if barrier does not.
func serveMachineSync(barrier func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), machineSyncTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- barrier(ctx) }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.TimedOut, "the server or a drive took more than %v", machineSyncTimeout)
	}
}

const machineSyncFailed = "sync returned before everything was durable: 'strake flush' waits for that"

// SyncFs implements fuseconn.Syncer. Only kernels with fuseconn.CapSyncfs send the request.
func (r *raw) SyncFs(cancel <-chan struct{}, h *fuse.InHeader) fuse.Status {
	// syncfs(2) names this mount and returns its error, so it waits as fsync does.
	if strings.HasPrefix(procFile(h.Pid, "syscall"), strconv.Itoa(unix.SYS_SYNCFS)+" ") {
		return r.serveBarrier(cancel, h)
	}
	err := serveMachineSync(r.syncForMachine)
	if err != nil {
		r.log.Warn(machineSyncFailed, "dir", r.o.Dir, "err", err)
	}
	return errno(err)
}

func (r *raw) serveBarrier(cancel <-chan struct{}, h *fuse.InHeader) fuse.Status {
	ctx := killable(r, cancel, h)
	defer ctx.end()
	return r.status("syncfs", h, r.barrier(ctx))
}

// asksForBarrier reports whether an OPENDIR has O_SYNC, or comes from 'sync DIR' or 'sync -f DIR' for the top
// directory.
//
// The barrier cannot run at the call that follows. Most kernels do not pass syncfs(2) on. During FSYNCDIR the kernel
// keeps the directory locked, and SQLite sends one for each transaction, which must not wait for unrelated files.
func asksForBarrier(in *fuse.OpenIn) bool {
	switch lists := in.Flags&unix.O_DIRECTORY != 0; {
	case in.Flags&unix.O_SYNC == unix.O_SYNC:
		return true
	case lists || ino(&in.InHeader) != fsapi.RootIno:
		return false
	case in.Pid == 0: // outside this PID namespace, only its flags tell GNU sync from a database
		return in.Flags&unix.O_NONBLOCK != 0
	}
	return procFile(in.Pid, "comm") == "sync\n"
}

// writeBackBeforeAbort saves the dirty pages that an abort would drop. It returns fsapi.Lost if some may remain.
func (s *Server) writeBackBeforeAbort() error {
	pages := &s.r.pages
	err := pages.untilStalled(context.Background(), stallTimeout, pages.writeBack)
	mustWait := s.r.o.AwaitPages != nil && s.r.o.AwaitPages()
	for err != nil && mustWait && pages.writing.Load() > 0 {
		s.r.log.Warn("waiting for storage, to save the changes of open files", "dir", s.r.o.Dir)
		err = pages.untilStalled(context.Background(), stallTimeout, pages.writeBack)
	}
	if errors.Is(err, fsapi.TimedOut) {
		// The helper needs the FS even to open a clean file. An invalidation needs it only for dirty pages.
		err = pages.untilStalled(context.Background(), stallTimeout, pages.invalidateAll)
	}
	if err != nil {
		return fsapi.Errorf(fsapi.Lost, "programs still had files open in %s, and their last changes may be lost (%v): check those files", s.r.o.Dir, err)
	}
	return nil
}
