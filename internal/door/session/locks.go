package session

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// lockState tracks the revocation of a silent client's file locks. Only contended files lose their locks, and each loss
// has a number. Invariant (D13): a loss is durable before others get the locks, and the client learns of it before it
// can make another call (session.attach).
type lockState struct {
	releasing sync.Mutex // held by releaseLostLocks, before all other locks

	mu         sync.Mutex
	revocable  bool                    // the client can lose single locks; guarded by mu
	contended  map[fsapi.Ino]time.Time // when another client last wanted a lock of each file; guarded by mu
	losses     []message.LockLoss      // not yet acknowledged, by number; guarded by mu
	lastLoss   uint64                  // number of the newest loss; guarded by mu
	unreleased []fsapi.Ino             // lost, but still locked in the volume; guarded by mu
	releases   uint64                  // counts completed revocations; guarded by mu
}

// maxLosses bounds the unacknowledged losses. Beyond it the session ends.
const maxLosses = 1024

func (l *lockState) init(losses []message.LockLoss) {
	l.losses, l.contended = losses, map[fsapi.Ino]time.Time{}
	if n := len(losses); n > 0 {
		l.lastLoss = losses[n-1].Number
	}
}

// noteContention records that another client waits for a lock or was refused one.
func (l *lockState) noteContention(ino fsapi.Ino, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.contended[ino] = now
}

// exchangeLosses drops the losses that hello acknowledges, and returns the rest and the newest number. Only the control
// connection delivers losses, so it returns fsapi.Busy for a bulk connection while any is outstanding.
func (l *lockState) exchangeLosses(hello *message.Hello) ([]message.LockLoss, uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.revocable = hello.RevocableLocks
	l.lastLoss = max(l.lastLoss, hello.AckedLoss) // an earlier server may have reported a loss that it never stored
	l.losses = slices.DeleteFunc(l.losses, func(x message.LockLoss) bool { return x.Number <= hello.AckedLoss })
	if hello.Bulk && len(l.losses) > 0 {
		return nil, 0, fsapi.Errorf(fsapi.Busy, "the client lost a lock while it connected")
	}
	if hello.Bulk && len(l.unreleased) > 0 {
		return nil, 0, fsapi.Errorf(fsapi.Busy, "the client has lost a lock, and that is not stored yet")
	}
	return slices.Clone(l.losses), l.lastLoss, nil
}

// upToDate reports whether a client that knows of the losses up to acked may make calls. Lost locks must be released
// first, or the client could take one again just before it is revoked.
func (l *lockState) upToDate(acked uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastLoss == acked && len(l.unreleased) == 0
}

func (l *lockState) revocations() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.releases
}

// canLoseLocks reports whether the session may go on without some of its locks.
func (s *session) canLoseLocks() bool {
	if s.nfsClients.hasAny() {
		return false
	}
	l := &s.locks
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.revocable && len(l.losses) < maxLosses
}

// contendedFiles returns the files whose locks others wait for, or were refused since the client fell silent.
func (s *session) contendedFiles() (inos []fsapi.Ino) {
	s.mu.Lock()
	lastSeen := s.lastSeen
	s.mu.Unlock()
	s.locks.mu.Lock()
	all := maps.Clone(s.locks.contended)
	s.locks.mu.Unlock()
	for ino, at := range all {
		if at.After(lastSeen) || s.vol.Local.HasLockWaiters(ino) {
			inos = append(inos, ino)
		}
	}
	return inos
}

// lose marks the locks of the files as lost.
func (l *lockState) lose(inos []fsapi.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range inos {
		l.lastLoss++
		l.losses = append(l.losses, message.LockLoss{Number: l.lastLoss, Ino: ino})
		delete(l.contended, ino)
	}
	l.unreleased = append(l.unreleased, inos...)
}

// revokeContendedLocks revokes the contended locks of a client that was silent for LockLease.
func (s *session) revokeContendedLocks(silent time.Duration) {
	if silent >= LockLease && !s.nfsClients.hasAny() {
		if inos := s.contendedFiles(); len(inos) > 0 {
			s.mu.Lock()
			if s.conns[0] == nil && s.conns[1] == nil { // else the client has reconnected
				s.locks.lose(inos)
			}
			s.mu.Unlock()
		}
	}
	if n := s.releaseLostLocks(); n > 0 {
		s.srv.o.Log.Warn("an unresponsive client lost locks that other clients were waiting for", "host", s.rec.Host, "dir", s.rec.Dir, "address", s.address(), "files", n)
	}
}

// revokeUnreachableLocks revokes the locks of the files that a confined client may no longer see (D24).
func (s *session) revokeUnreachableLocks() {
	if !s.rights.Load().confined {
		return
	}
	s.mu.Lock()
	files := slices.DeleteFunc(slices.Collect(maps.Values(s.files)), func(f *file) bool { return !f.wasLocked.Load() })
	s.mu.Unlock()
	var inos []fsapi.Ino
	for _, f := range files {
		if _, err := f.Attr(s.ctx); errors.Is(err, fsapi.Access) && f.wasLocked.Swap(false) {
			inos = append(inos, f.Ino())
		}
	}
	switch {
	case len(inos) == 0:
	case !s.canLoseLocks():
		s.srv.endSession(s, 0)
	default:
		s.locks.lose(inos)
		s.disconnect() // the next Welcome reports the loss
		s.releaseLostLocks()
	}
}

// releaseLostLocks stores the losses (D13), waits for the client's in-flight mutations and releases the locks. It returns
// the number of files. After a failure the next call continues.
func (s *session) releaseLostLocks() int {
	l := &s.locks
	l.releasing.Lock()
	defer l.releasing.Unlock()
	l.mu.Lock()
	due := slices.Clone(l.unreleased)
	l.mu.Unlock()
	if len(due) == 0 {
		return 0
	}
	if err := s.save(); err != nil {
		s.srv.o.Log.Warn("cannot store that a client lost its locks: other clients wait for them until that succeeds", "host", s.rec.Host, "err", err)
		return 0
	}
	s.changing.Lock()
	s.keepLocks(due)
	for _, ino := range due {
		s.vol.Local.RevokeLocks(ino, s.doorPrefix)
	}
	s.changing.Unlock()
	s.forgetRevokedLocks(due)
	return len(due)
}

// forgetRevokedLocks completes a revocation. It drops the cached replies that granted the locks, so a retransmission
// runs again.
func (s *session) forgetRevokedLocks(inos []fsapi.Ino) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.locks.mu.Lock()
	s.locks.unreleased = s.locks.unreleased[len(inos):]
	s.locks.releases++
	s.locks.mu.Unlock()
	for id, sl := range s.slots {
		if slices.Contains(inos, sl.locked) {
			delete(s.slots, id)
		}
	}
	maps.DeleteFunc(s.lockOwners, func(o inodeLockOwner, _ bool) bool { return slices.Contains(inos, o.ino) })
}

// recordLock records that the call in a slot took a lock. It returns false if a revocation since before may have released it.
func (s *session) recordLock(slot uint32, ino fsapi.Ino, before uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.locks.revocations() != before {
		return false
	}
	if sl := s.slots[slot]; sl != nil {
		sl.locked = ino
	}
	return true
}
