package mount

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/transport/stream"
)

const (
	// progressInterval is how often a slow unmount logs that it waits.
	progressInterval = 5 * time.Second
	// forceWait is how long a forced unmount waits for a server that seems to be there.
	forceWait = 2 * time.Second
	// stopWait is how long a mount whose process must stop waits for the server before it relies on its spool. It is
	// longer than a failover.
	stopWait = 20 * time.Second
	// slowStopWait replaces stopWait while the server is connected.
	slowStopWait = 2 * time.Minute
)

// awaitUnmount returns when the mount should end, and reports whether by force.
func (m *remoteMount) awaitUnmount(ctx context.Context) (force bool) {
	select {
	case <-ctx.Done():
	case <-m.server.Done():
	case force = <-m.requests:
	}
	return force
}

// unmount unmounts or parks, and waits for the server to save everything. ctx ends when the process must stop.
func (m *remoteMount) unmount(ctx context.Context, again <-chan struct{}, force bool) error {
	waiting, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	saved := make(chan error, 1)
	go func() {
		if ctx.Err() != nil && m.o.BeforePark != nil && keeper.StopOf(ctx) != keeper.StopLasting && m.fs.Session().Succession().HasOpenFiles() {
			m.o.BeforePark()
		}
		if ctx.Err() != nil && m.park(keeper.StopOf(ctx)) && m.o.Parked != nil {
			m.o.Parked()
		}
		m.syncIfInUse(waiting)
		saved <- m.detachAndClose(waiting)
	}()
	for began, forced := time.Now(), m.o.Force; ; {
		limit := stopWait
		if m.fs.Session().Presence.Connected() {
			limit = slowStopWait
		}
		isOverdue := ctx.Err() != nil && time.Since(began) >= limit // a server must not hold up a shutdown
		if force || isOverdue && m.canSpool() {
			giveUp()
		}
		select {
		case err := <-saved:
			return err
		case <-again:
			force = true
		case <-forced:
			force, forced = true, nil
		case force = <-m.requests:
		case <-time.After(progressInterval):
			if !m.o.Embedded && !isOverdue { // without a spool, the service manager's timeout ends the wait
				sdnotify.ExtendStop()
			}
			m.logWaiting()
		}
	}
}

// syncIfInUse runs the barrier unless the kernel has ended the mount, and so has no pages left. Unlike
// localmount.Server.Unmount, it waits for an unreachable server, until ctx ends.
func (m *remoteMount) syncIfInUse(ctx context.Context) {
	if !m.rec.Laptop && !chans.IsClosed(m.server.Done()) { // a laptop's mount ends without its server
		_ = m.barrier(ctx) // detachAndClose reports what is lost or left
	}
}

// detachAndClose ends the kernel's mount, which writes its pages back, and then the session. Programs that use the mount
// get the same grace as requests to a stopping server. After waiting has ended, a connected server still gets forceWait.
func (m *remoteMount) detachAndClose(waiting context.Context) error {
	busy, cancel := context.WithTimeout(context.Background(), stream.ShutdownGrace)
	defer cancel()
	unmountErr := m.server.Unmount(busy)
	if m.server.LeftOpenFiles() {
		m.fs.Session().Succession().Expect()
	}
	m.beginClose()
	m.syncs.Lock() // waits for the calls of sync, which beginClose has interrupted
	m.syncs.closed = true
	m.syncs.Unlock()
	saving, stop := context.WithCancel(context.Background())
	defer stop()
	defer context.AfterFunc(waiting, func() {
		if m.fs.Session().Presence.Connected() {
			time.AfterFunc(forceWait, stop)
		} else {
			stop()
		}
	})()
	orphansErr := m.orphans.flush(waiting)
	closeErr := m.fs.Close(saving)
	return errors.Join(unmountErr, closeErr, orphansErr)
}

// canSpool reports whether the local disk can keep what the server lacks.
func (m *remoteMount) canSpool() bool { return m.rec.Spool != "" && m.fs.Status().DiskError == "" }

func (m *remoteMount) logWaiting() {
	outcome := "to lose it"
	if m.canSpool() {
		outcome = "to keep it on this machine for the next mount"
	}
	m.log.Warn("waiting for the server, to save what was written: ask again, or use strake umount --force, "+outcome, "files", m.fs.Status().UnsentPaths)
}
