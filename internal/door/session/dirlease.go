package session

import (
	"context"
	"crypto/hmac"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A directory lease gives a client exclusive use of the directories that it creates, and of everything it creates in
// them. The client acknowledges changes there locally, and sends them in batches (deferred.go). The volume recalls the
// lease before any other access.
//
// A lease ends when the client releases it after its last batch, or with the session. It never just expires: only the
// stored end of the session keeps acknowledged changes from arriving late (D13). A lease is not stored. After a restart
// the client sends its changes during the grace period, and then has no lease.

// recallLimit is how long a recall may take although batches keep arriving. Without any, it takes at most LockLease.
const recallLimit = time.Minute

// After a recall a session gets no lease for a pause, which doubles if recalls repeat.
const (
	minLeasePause = time.Second
	maxLeasePause = 30 * time.Second
)

const maxInosPerGrant = 4096

// dirLease is the directory lease of a session.
type dirLease struct {
	s        *session
	holder   vfs.LeaseHolder
	released chan struct{} // capacity 1; signalled when the lease ends
	batches  atomic.Int32  // in flight

	applying sync.Mutex // held while a batch is applied
	lastIno  fsapi.Ino  // highest inode that a batch has created; guarded by applying

	mu          sync.Mutex
	recalling   bool          // guarded by mu
	pausedUntil time.Time     // no lease is granted before; guarded by mu
	pause       time.Duration // length of the last pause; guarded by mu
}

func (l *dirLease) init(s *session) {
	l.s = s
	l.holder = vfs.LeaseHolder{Recall: l.recall, Stopped: s.srv.ctx.Done()}
	l.released = make(chan struct{}, 1)
}

// grant adds n inode numbers to the lease and returns the first, or 0 if the session may not have a lease.
func (l *dirLease) grant(ctx context.Context, dir fsapi.Ino, n int) fsapi.Ino {
	s, o := l.s, &l.s.srv.o
	if s.rec.ReadOnly || s.rec.Confined || s.rights.Load().confined {
		return 0
	}
	l.mu.Lock()
	paused := l.recalling || o.Clock.Now().Before(l.pausedUntil)
	l.mu.Unlock()
	if paused {
		return 0
	}
	return s.vol.Local.GrantLease(ctx, &l.holder, dir, n)
}

// mknod is vfs.FS.Mknod that puts a new directory under the session's lease, if the client asks for that and may have it.
func (l *dirLease) mknod(ctx context.Context, q *message.Make) (m message.MknodReply, err error) {
	s := l.s
	var ino fsapi.Ino
	if q.WantDirLease && q.Node.Type == fsapi.TypeDirectory {
		ino = l.grant(ctx, q.Dir, 1)
	}
	cred := s.mutationCred(q.Cred, &q.Head, q.Request)
	cred.Call.Preset.Ino = ino
	m.Attr, err = s.fs().Mknod(ctx, cred, q.Dir, q.Name, q.Node)
	if ino != 0 && fsapi.KindOf(err) == fsapi.Invalid { // the client may have given the lease back meanwhile, and the number with it
		cred.Call.Preset.Ino = 0
		m.Attr, err = s.fs().Mknod(ctx, cred, q.Dir, q.Name, q.Node)
	}
	if ino != 0 {
		if m.Leased = err == nil && m.Attr.Ino == ino && s.vol.Local.MayLease(ctx, ino); !m.Leased {
			s.vol.Local.EndLease(&l.holder, ino, ino+1)
		}
	}
	if m.Leased {
		l.grantCacheLeases(ino)
	}
	return m, err
}

// grantCacheLeases records that the client's kernel may cache the inodes, so that changes after the directory lease
// wait for their invalidation.
func (l *dirLease) grantCacheLeases(inos ...fsapi.Ino) {
	_ = l.s.withLease(true, func(grant func(...fsapi.Ino)) error {
		grant(inos...)
		return nil
	})
}

// grantInos gives inode numbers to a session that holds a lease.
func grantInos(ctx context.Context, s *session, q *message.InoRequest) (message.Message, error) {
	var m message.InoGrant
	if n := min(int(q.Count), maxInosPerGrant); n > 0 && s.vol.Local.HoldsLease(&s.dirLease.holder) {
		if first := s.dirLease.grant(ctx, q.Dir, n); first != 0 {
			m.Range = message.InoRange{First: first, End: first + fsapi.Ino(n)}
			m.Range.MAC = s.dirLease.signRange(&m.Range)
		}
	}
	m.Now = s.srv.o.Clock.Now()
	return &m, nil
}

// signRange returns message.InoRange.MAC. Its key differs from that of reopen tokens, so that neither passes for the other.
func (l *dirLease) signRange(r *message.InoRange) []byte {
	return mac(mac([]byte("inode numbers"), l.s.srv.o.Key), fmt.Appendf(nil, "%v %d %d %d", l.s.id, l.s.vol.ID, r.First, r.End))
}

// checkRanges refuses numbers that no server gave to this session.
func (l *dirLease) checkRanges(list []message.InoRange) error {
	for i := range list {
		if !hmac.Equal(list[i].MAC, l.signRange(&list[i])) {
			return fsapi.Errorf(fsapi.Invalid, "the client uses inode numbers that no server of this volume gave to it")
		}
	}
	return nil
}

// end ends the session's lease. No change of the client may be outstanding, unless the session has ended.
func (l *dirLease) end() {
	l.s.vol.Local.EndLease(&l.holder, 0, fsapi.FirstVirtualIno)
	chans.Wake(l.released)
}

// recall implements vfs.LeaseHolder.Recall.
func (l *dirLease) recall() {
	srv := l.s.srv
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.recalling {
		return
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if l.recalling = !srv.closed; l.recalling {
		srv.running.Go(l.runRecall)
	}
}

// runRecall asks the client to release the lease and waits for that. It ends the session on a timeout.
func (l *dirLease) runRecall() {
	s, srv := l.s, l.s.srv
	began := srv.o.Clock.Now()
	var notified *rpc.Server
	for lastProgress := began; !l.finishRecall(); {
		now := srv.o.Clock.Now()
		if l.batches.Load() > 0 { // the server is slow, not the client
			lastProgress = now
		}
		if silent := max(now.Sub(lastProgress), s.silentFor()); silent >= LockLease || now.Sub(began) >= recallLimit {
			srv.endSession(s, max(silent, 1))
		}
		if c := s.controlConn(); c != nil && c != notified {
			notified = c
			// A client that does not read holds this up until its connection ends.
			go func() { _ = c.Notify(message.NoticeRecall, nil) }()
		}
		select {
		case <-l.released:
			notified = nil // a grant may have crossed it
		case <-srv.o.Clock.After(noticeRetryInterval):
		case <-srv.ctx.Done():
			return
		}
	}
}

// finishRecall reports whether the lease has ended, and if so starts the pause before the next one.
func (l *dirLease) finishRecall() bool {
	s := l.s
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.vol.Local.HoldsLease(&l.holder) {
		return false
	}
	now := s.srv.o.Clock.Now()
	if l.pause = min(2*l.pause, maxLeasePause); now.Sub(l.pausedUntil) > maxLeasePause {
		l.pause = minLeasePause
	}
	l.recalling, l.pausedUntil = false, now.Add(l.pause)
	return true
}

const shutdownRecallTimeout = time.Second

// Shutdown recalls all directory leases, waits up to a second for the deferred changes, and calls Close. The changes
// are then safe even if the next server starts late or runs an earlier release.
func (srv *Server) Shutdown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, shutdownRecallTimeout)
	defer cancel()
	seen := map[fsapi.VolumeID]bool{}
	for _, s := range srv.allSessions() {
		if seen[s.vol.ID] {
			continue
		}
		seen[s.vol.ID] = true
		if resume, err := s.vol.Local.SuspendLeases(ctx); err == nil { // else the client sends them to the next server
			defer resume()
		}
	}
	srv.Close()
}
