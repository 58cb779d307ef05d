package session

import (
	"context"
	"crypto/hmac"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A directory lease gives a client exclusive use of the directories that it creates or asks for, and of the files
// in them. The client acknowledges changes there locally, and sends them in batches (deferred.go). The volume recalls the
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
	// knowsTerms is message.FeatureLeaseTerms. A client without it gets no lease under a quota, or if it is confined.
	knowsTerms atomic.Bool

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

// mayGrow reports whether the session may add to its lease now.
func (l *dirLease) mayGrow() bool {
	s := l.s
	if s.rec.ReadOnly || s.isConfined() && !l.knowsTerms.Load() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.recalling && !s.srv.o.Clock.Now().Before(l.pausedUntil)
}

func (s *session) isConfined() bool { return s.rec.Confined || s.rights.Load().confined }

// hasRightsBelow reports whether the session's rights refuse no change of a name in a directory.
func (l *dirLease) hasRightsBelow(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino) bool {
	v := l.s.rights.Load().view
	return v == nil || v.MayChangeAllBelow(ctx, c, dir)
}

// reserve reserves space for the changes of c below a leased directory.
func (l *dirLease) reserve(ctx context.Context, c *fsapi.Cred, dir *fsapi.Attr) (vfs.LeaseTerms, bool) {
	if g := l.s.rights.Load().grant; g != nil && g.User != nil {
		c = g.User.Cred
	}
	terms, ok := l.s.vol.Local.ReserveForLease(ctx, &l.holder, c, dir)
	return terms, ok && (terms == vfs.LeaseTerms{} || l.knowsTerms.Load())
}

// grant adds n inode numbers to the lease and returns the first, or 0 if the session may not have a lease.
func (l *dirLease) grant(ctx context.Context, dir fsapi.Ino, n int) fsapi.Ino {
	if !l.mayGrow() {
		return 0
	}
	return l.s.vol.Local.GrantLease(ctx, &l.holder, dir, n)
}

// hasOlderMount reports whether the volume is mounted by a release that does not know fsapi.ChangeLeased. Its kernel could use a
// name for a moment after the recall.
func (s *session) hasOlderMount() bool {
	return slices.ContainsFunc(s.srv.allSessions(), func(o *session) bool {
		return o.vol.ID == s.vol.ID && o.changes.quietDoor != "" && o.leases.isEnabled() && !o.dirLease.knowsTerms.Load()
	})
}

// maxLeasedAttrs is how many entries of a leased directory come with their attributes.
const maxLeasedAttrs = 4096

// leaseDir adds an existing directory to the session's lease. As a mutation, it is answered after the other clients have
// dropped it from their caches.
func leaseDir(ctx context.Context, s *session, q *message.LeaseDir) (message.Message, error) {
	l, c, m := &s.dirLease, s.localCred(q.Cred, fsapi.Call{}), &message.LeasedDir{}
	ctx = vfs.WithRecallMode(ctx, vfs.RecallNothing)
	if !l.mayGrow() || s.changes.contended(q.Dir) || s.hasOlderMount() || !l.hasRightsBelow(ctx, c, q.Dir) {
		return m, nil
	}
	_ = s.withLease(true, func(grant func(...fsapi.Ino)) error {
		dir, ok := s.vol.Local.LeaseDir(ctx, &l.holder, c, q.Dir)
		if !ok || !l.hasRightsBelow(ctx, c, q.Dir) { // again, now that its mode cannot change
			return nil
		}
		terms, ok := l.reserve(ctx, c, &dir.Attr)
		x, err := readXattrs(ctx, s, q.Dir)
		if !ok || err != nil {
			return nil
		}
		*m = message.LeasedDir{Attr: dir.Attr, Xattrs: x, Entry: message.DirName(dir.Entry), Terms: terms, Now: s.srv.o.Clock.Now(), Leased: dir.Leased}
		m.Entries.List, m.Entries.End = dir.Entries, true
		inos := []fsapi.Ino{q.Dir}
		for i := range dir.Entries {
			if e := &dir.Entries[i]; dir.Leased[i] && i < maxLeasedAttrs {
				inos = append(inos, e.Ino)
			} else {
				e.Attr = fsapi.Attr{} // another mount's lease may be hiding a change
			}
		}
		m.Entries.Xattrs = xattrsOfEntries(ctx, s, dir.Entries, false)
		grant(inos...)
		return nil
	})
	return m, s.awaitDurable(ctx, message.Inos(m)...)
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
		if err == nil && m.Attr.Ino == ino && s.vol.Local.MayLease(ctx, ino) && l.hasRightsBelow(ctx, cred, ino) {
			m.Terms, m.Leased = l.reserve(ctx, cred, &m.Attr)
		}
		if !m.Leased {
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
