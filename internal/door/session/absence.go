package session

import "time"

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

// dropRestarted stops the wait for the earlier sessions of a node's mount that has begun anew.
func (srv *Server) dropRestarted(by *record) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	for id, a := range srv.missing {
		if by.Node != "" && a.Node == by.Node && a.Dir == by.Dir {
			a.dead = true
			srv.missing[id] = a
		}
	}
}
