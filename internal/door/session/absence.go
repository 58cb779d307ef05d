package session

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A failover makes all clients wait for those that may still reclaim. So a session's record says when that is in vain:
// its client has long been silent, or it ends with a node and has nothing open.

// absence is that part of a record.
type absence struct {
	// Silent says that the client has been silent for LockLease.
	Silent bool `json:"silent,omitempty"`
	// Idle says that the mount of record.Node has had no file open for idleAfter.
	Idle bool `json:"idle,omitempty"`
}

const idleAfter = 10 * time.Second

// currentAbsence returns what the record should say now. Without a failover the wait is short, and worth it.
func (s *session) currentAbsence() absence {
	if s.srv.o.Unreachable == nil {
		return absence{}
	}
	silent := s.silentFor()
	s.mu.Lock()
	defer s.mu.Unlock()
	silent = min(silent, s.srv.o.Clock.Now().Sub(s.lastHello))
	unused := len(s.files) == 0 && s.reclaimed && (s.lastUsed.IsZero() || s.srv.o.Clock.Now().Sub(s.lastUsed) >= idleAfter)
	if len(s.files) > 0 {
		s.lastUsed = s.srv.o.Clock.Now()
	}
	return absence{Silent: silent >= LockLease && s.rec.nodeName() == "", Idle: s.rec.Node != "" && unused}
}

// updateAbsence stores the session if its record is outdated. After a failure the next call tries again.
func (s *session) updateAbsence() {
	if s.currentAbsence() != *s.storedAbsence.Load() {
		_ = s.save()
	}
}

// clearSilence precedes a new connection, for whose locks and cache leases the next server must wait.
func (s *session) clearSilence() error {
	s.mu.Lock()
	s.lastHello = s.srv.o.Clock.Now()
	s.mu.Unlock()
	if s.silentFor() >= LockLease && s.srv.o.Unreachable != nil { // that may be on its way to the record
		if !s.ending.TryLock() {
			return errReturning
		}
		s.ending.Unlock() // later saves see lastHello
	}
	if s.storedAbsence.Load().Silent && s.save() != nil {
		return errReturning
	}
	return nil
}

var errReturning = fsapi.Errorf(fsapi.Busy, "the client's return is not stored yet")

// noteOpenLocked follows the open of a file. REQUIRES s.mu.
func (s *session) noteOpenLocked() {
	if s.rec.Node == "" {
		return
	}
	now := s.srv.o.Clock.Now()
	wasUnused := s.lastUsed.IsZero() || now.Sub(s.lastUsed) >= idleAfter
	if s.lastUsed = now; wasUnused {
		s.srv.running.Go(s.updateAbsence) // a call must not save
	}
}

// endRestarted ends the earlier sessions of a node's mount that has begun anew as the session id.
func (srv *Server) endRestarted(id fsapi.SessionID, by *record) {
	isEarlier := func(r *record) bool { return by.Node != "" && r.Node == by.Node && r.Dir == by.Dir }
	srv.mu.Lock()
	for id, a := range srv.missing {
		a.dead = a.dead || isEarlier(&a.record)
		srv.missing[id] = a
	}
	srv.mu.Unlock()
	for _, s := range srv.allSessions() {
		if s.id != id && isEarlier(&s.rec) && s.silentFor() > 0 {
			srv.endSession(s, 0)
		}
	}
}
