package session

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// WriteBackTimeout bounds Server.WriteBack.
const WriteBackTimeout = 30 * time.Second

// writeBackWarningInterval limits the warnings about one client, since replication takes a snapshot every few seconds.
const writeBackWarningInterval = 10 * time.Minute

// writeBacks tracks the requests for a mount's write-back. Unlike a recall, an unanswered one does not end the session.
// Safe for concurrent use.
type writeBacks struct {
	notices   pendingNotices
	supported atomic.Bool                      // message.Hello.CanWriteBack
	overdue   atomic.Pointer[writeBackRequest] // the last one that has timed out, or nil
	warnedAt  atomic.Pointer[time.Time]        // nil: not since the last success
}

// writeBackRequest is one message.NoticeWriteBack.
type writeBackRequest struct {
	done chan struct{} // closed when ack and err are valid
	ack  message.Ack
	err  error
}

// WriteBack has the mounts of a volume send the changes that their kernels hold, as before a snapshot (D33). It waits at
// most WriteBackTimeout, and logs the mounts that have not done so. The caller must not block writes meanwhile.
// Afterwards it must recall the directory leases, under which a mount may have deferred those changes.
func (srv *Server) WriteBack(ctx context.Context, id fsapi.VolumeID) {
	ctx, cancel := context.WithTimeout(ctx, WriteBackTimeout)
	defer cancel()
	if err := srv.AwaitGrace(ctx, id); err != nil { // until then, it is not known which files are open
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			srv.o.Log.Warn("a snapshot may lack the latest changes of mounts that are still reconnecting")
		}
		return
	}
	var requests sync.WaitGroup
	for _, s := range srv.sessionsOf(id) {
		if !s.mayHaveDirtyPages() {
			continue
		}
		requests.Go(func() {
			switch err := s.requestWriteBack(ctx); {
			case err == nil:
				s.writeBacks.warnedAt.Store(nil)
			case !errors.Is(ctx.Err(), context.Canceled): // else no snapshot follows
				s.warnOfMissedWriteBack(err)
			}
		})
	}
	requests.Wait()
}

// mayHaveDirtyPages reports whether the client is a mount that may have a file open for writing.
func (s *session) mayHaveDirtyPages() bool {
	isFUSE := s.changes.quietDoor == s.doorPrefix+"fuse" // also true of earlier releases
	if !isFUSE && !s.writeBacks.supported.Load() {
		return false
	}
	// A lease hides new files. It is checked first, since they are in s.files before it ends.
	if s.vol.Local.HoldsLease(&s.dirLease.holder) {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		if f.flags&vfs.OpenWrite != 0 {
			return true
		}
	}
	return false
}

func (s *session) requestWriteBack(ctx context.Context) error {
	w := &s.writeBacks
	if !w.supported.Load() {
		return errors.New("the mount runs an earlier release: upgrade it, and mount again")
	}
	if earlier := w.overdue.Load(); earlier != nil && !chans.IsClosed(earlier.done) { // a stuck mount must not delay every snapshot
		return errors.New("the mount has not answered an earlier request yet")
	}
	r := &writeBackRequest{done: make(chan struct{})}
	go func() { // it outlives ctx, to show when the mount answers again
		defer close(r.done)
		r.ack, r.err = w.notices.notifyAndWait(s.srv.ctx, s, message.NoticeWriteBack, func(noticeID uint64) message.Message {
			return &message.WriteBack{NoticeID: noticeID}
		})
	}()
	if awaitClosed(ctx, r.done) != nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			w.overdue.Store(r)
		}
		return errors.New("the mount did not answer in time")
	}
	if r.ack.Incomplete {
		return errors.New("its write-back failed: the mount's log says why")
	}
	return r.err
}

func (s *session) warnOfMissedWriteBack(why error) {
	now := s.srv.o.Clock.Now()
	if last := s.writeBacks.warnedAt.Load(); last != nil && now.Sub(*last) < writeBackWarningInterval {
		return
	}
	s.writeBacks.warnedAt.Store(&now)
	s.srv.o.Log.Warn("snapshots may lack the latest changes of a mount's open files",
		"volume", s.vol.Name, "host", s.rec.Host, "dir", s.rec.Dir, "address", s.address(), "why", why)
}
