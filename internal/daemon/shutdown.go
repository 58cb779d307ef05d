package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/ops/health"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs/local"
)

// firstReport is when a shutdown first logs what it waits for.
const firstReport = 3 * time.Second

// shutdownWatch logs what a shutdown waits for, and decides when the user may abandon it. Unsaved data is given up
// only on a Ctrl-C that comes at least agent.ConfirmDelay after the first report.
type shutdownWatch struct {
	log      *slog.Logger
	unsaved  func() health.Unsaved
	giveUp   func() error
	warnedAt time.Time // when the first report was logged; zero before that
}

// wait returns the server's error once it has stopped, or the error of giveUp if the user abandons the stop. again
// receives a value for each Ctrl-C after the stop began.
func (p *shutdownWatch) wait(ctx context.Context, stopped <-chan error, again <-chan struct{}) error {
	select {
	case err := <-stopped:
		return err
	case <-ctx.Done():
	}
	next := clock.Real.After(firstReport)
	for {
		select {
		case err := <-stopped:
			return err
		case <-again:
			if !p.warnedAt.IsZero() && clock.Real.Now().Sub(p.warnedAt) >= agent.ConfirmDelay {
				return p.giveUp()
			}
		case <-next:
			next = clock.Real.After(agent.ReportEvery)
		}
		p.report()
	}
}

// report logs what the stop waits for. The user counts as warned only if the log write succeeded.
func (p *shutdownWatch) report() {
	now := clock.Real.Now()
	r := slog.NewRecord(now, slog.LevelWarn, "", 0)
	u := p.unsaved()
	switch {
	case u.Nothing():
		r.Level = slog.LevelInfo
		r.Message = "stopping; everything that was written is saved, and drives are being closed"
	case u.LoggedIn != "":
		r.Message = fmt.Sprintf("the stop waits until everything is saved; Ctrl-C ends it now and leaves %v in %s for the next start", &u, u.LoggedIn)
		sdnotify.ExtendStop()
	default:
		r.Message = "the stop waits until everything is saved; Ctrl-C ends it now and loses " + u.String()
		sdnotify.ExtendStop()
	}
	r.Add("end_now", fmt.Sprintf("kill -INT %d", os.Getpid()))
	if u.Why != nil {
		r.Add("why", problem.OneLine(u.Why))
	}
	if p.log.Handler().Handle(context.Background(), r) == nil && p.warnedAt.IsZero() {
		p.warnedAt = now
	}
}

// namedFiles is the maximum number of unsaved files that a report names.
const namedFiles = 5

// unsaved returns the data that would be lost if the process exited now.
func (s *server) unsaved() (u health.Unsaved) {
	n := s.open.Load()
	if n == nil || n.Follower != nil {
		return u
	}
	for _, v := range n.Volumes.All() {
		found := local.FindUnsaved(context.Background(), v.Local, namedFiles)
		u.Files += found.Files
		u.Bytes += found.Bytes
		u.Paths = append(u.Paths, found.Paths...)
		u.Failed = errors.Join(u.Failed, found.Err)
		u.LostFiles += found.LostFiles
		u.NewLoss = u.NewLoss || found.NewLoss
		u.LostPaths = append(u.LostPaths, found.LostPaths...)
	}
	u.Paths, u.LostPaths = u.Paths[:min(len(u.Paths), namedFiles)], u.LostPaths[:min(len(u.LostPaths), namedFiles)]
	u.Why = u.Failed
	if n.IsShared() { // a local engine's batches are in the page cache, which survives the process
		u.Batches = uint64(n.Engine.LastSeq() - n.Engine.DurableSeq())
		u.Why = errors.Join(u.Why, n.SharedEngine.Outage())
	}
	for _, d := range n.Drives.Unwritable(func(string) bool { return true }) {
		u.Why = errors.Join(u.Why, fmt.Errorf("drive %s is %s: %s", d.Name, d.State, d.Error))
	}
	return u
}

// logUnsavedTimeout bounds the write of the intent log during a stop.
const logUnsavedTimeout = 20 * time.Second

// logUnsaved is unsaved for a stop, which may end in a kill: it first copies the data to the intent log.
func (s *server) logUnsaved() health.Unsaved {
	u, n := s.unsaved(), s.open.Load()
	if u.Nothing() || n == nil || n.HasVoters() { // the next leader is another node
		return u
	}
	ctx, cancel := context.WithTimeout(context.Background(), logUnsavedTimeout)
	defer cancel()
	if err := n.LogUnsaved(ctx); err != nil {
		u.Why = errors.Join(u.Why, err)
		return u
	}
	u.LoggedIn = n.Dir.Intent()
	return u
}

// giveUp returns the error that describes the loss from an abandoned stop.
func (s *server) giveUp() error {
	if s.open.Load() == nil {
		return fsapi.Errorf(fsapi.IO, "aborted during start-up: no data was lost")
	}
	u := s.logUnsaved()
	if u.Nothing() {
		return fsapi.Errorf(fsapi.IO, "shutdown aborted: all writes are stored, and the next start finishes the cleanup")
	}
	lost := fsapi.Errorf(fsapi.IO, "shutdown aborted: lost %v; no fsync had confirmed them", &u)
	if u.LoggedIn != "" {
		lost = fsapi.Errorf(fsapi.IO, "shutdown aborted: %v are not stored; keep %s, from which the next start stores them", &u, u.LoggedIn)
	}
	if u.Why != nil {
		lost = fsapi.Errorf(fsapi.IO, "%w (%s)", lost, problem.OneLine(u.Why))
	}
	return lost
}

// Pauses between attempts to save what could not be saved.
const (
	firstSavePause = 500 * time.Millisecond
	lastSavePause  = 10 * time.Second
)

// save flushes all volumes after the doors have closed. It retries without limit, because a drive may return or
// space may be freed. It fails only if another server has taken over, so that the data can never be stored.
func (s *server) save() error {
	n := s.store
	for pause := firstSavePause; ; pause = min(2*pause, lastSavePause) {
		var errs []error
		for _, v := range n.Volumes.All() {
			errs = append(errs, v.Local.FlushAll())
		}
		err := errors.Join(errs...)
		if err == nil || errors.Is(err, fsapi.Fenced) || n.Fenced() != nil {
			return err
		}
		<-n.Clock.After(pause)
	}
}

// shutdown closes the doors, flushes the volumes, and only then closes the stack, so that no write is lost. If the
// process is exiting, it also fails for files that have lost writes since its start; a restart or a step-down must go on.
func (s *server) shutdown(exiting bool) error {
	s.ready.Store(false)
	// A door may wait for requests that are blocked by the sessions' grace period. After the term, the end of that
	// period can no longer be committed, so the session server is closed to release them.
	defer time.AfterFunc(stream.ShutdownGrace+doorGrace, func() {
		if srv := s.store.Sessions.Load(); srv != nil && s.term != nil && s.term.Over() {
			srv.Close()
		}
	}).Stop()
	s.stack.admin.HandOverLocks()
	errs := append(s.doors.shut(stream.ShutdownGrace, doorGrace), s.audit.Close())
	parking, cancel := context.WithTimeout(context.Background(), doorGrace)
	defer cancel()
	errs = append(errs, s.mounts.Close(parking)) // those of a start that has failed before their doors opened
	s.dav.Close()
	// The flush has no deadline: written data is not given up when the grace for requests runs out.
	errs = append(errs, s.save())
	if u := s.unsaved(); u.LostFiles > 0 {
		s.log.Error(u.Losses())
		if exiting && u.NewLoss {
			errs = append(errs, fsapi.Errorf(fsapi.Lost, "%s: unless their client returns with them, write them again", u.Losses()))
		}
	}
	errs = append(errs, s.stack.close(context.Background()))
	if s.store.Drives.Closing.Skipped() {
		s.stack.part.Host.LeaveFilesOpen()
	}
	return errors.Join(errs...)
}
