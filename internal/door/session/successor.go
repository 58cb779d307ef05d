package session

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A mount outlives its process, but its session does not: the next process begins a successor (message.Hello.Predecessor).
// That ends the old session, and keeps its locks and unlinked files until the successor has reclaimed them.

// successionTimeout is how long a successor may take to reclaim.
const successionTimeout = 30 * time.Second

// succession is what a successor holds until it has reclaimed.
type succession struct {
	files        []vfs.File // those of the predecessor
	releaseLocks func()     // nil: a grace period keeps them
}

func (in *succession) end() {
	for _, f := range in.files {
		_ = f.Close() // it only reads
	}
	if in.releaseLocks != nil {
		in.releaseLocks()
	}
}

// succeed makes the new session s the successor of id, if that one's locks can only have been its own so far.
func (srv *Server) succeed(s *session, id fsapi.SessionID) {
	srv.mu.Lock()
	old := srv.sessions[id]
	stored, isMissing := srv.missing[id]
	if isMissing && s.maySucceed(&stored.record) {
		stored.dead = true
		srv.missing[id] = stored
		if len(stored.Losses) == 0 {
			s.beginSuccession(&succession{})
			stored.grace.reconnected, stored.grace.since = append(stored.grace.reconnected, s), srv.o.Clock.Now()
		}
	}
	srv.mu.Unlock()
	if old == nil || !s.maySucceed(new(old.currentRecord())) {
		return
	}
	in, intact := srv.inherit(old)
	if srv.endSession(old, 0); !intact || !chans.IsClosed(old.endDurable) {
		in.end()
		return
	}
	s.beginSuccession(in)
}

// maySucceed reports whether the session is of the same mount as another. An unconfined client may have a new token.
func (s *session) maySucceed(old *record) bool {
	r := &s.rec
	sameRights := r.CredentialID == old.CredentialID || !r.Confined && !r.ReadOnly
	return sameRights && r.Dir == old.Dir && r.VolumeID == old.VolumeID && old.nodeName() == ""
}

// inherit stops a session's calls, and takes hold of its files and locks. intact is false if it has lost any of those.
func (srv *Server) inherit(old *session) (in *succession, intact bool) {
	old.ending.Lock()
	defer old.ending.Unlock()
	old.stopCalls()
	old.mu.Lock()
	files := slices.Collect(maps.Values(old.files))
	intact = old.reclaimed && !chans.IsClosed(old.endDurable)
	old.mu.Unlock()
	in = &succession{}
	for _, f := range files {
		if f.Ino() < fsapi.FirstVirtualIno {
			if held, err := old.vol.Local.Reopen(srv.ctx, fsapi.Root, f.Ino(), vfs.OpenRead|vfs.OpenScan); err == nil { // else it is gone
				in.files = append(in.files, held)
			}
		}
	}
	in.releaseLocks = old.vol.Local.YieldLocks(func(door string) bool { return strings.HasPrefix(door, old.doorPrefix) }, successionTimeout)
	return in, intact && len(old.currentRecord().Losses) == 0
}

func (s *session) beginSuccession(in *succession) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reclaimed = false
	s.succession.Store(in)
}

func (s *session) endSuccession() {
	if in := s.succession.Swap(nil); in != nil {
		in.end()
	}
}

// isSucceeding reports whether the session reclaims the state of a predecessor.
func (s *session) isSucceeding() bool { return s.succession.Load() != nil }

// isSuccessionOverdue reports whether it has taken too long for that.
func (s *session) isSuccessionOverdue() bool {
	return s.isSucceeding() && s.srv.o.Clock.Now().Sub(s.began) >= successionTimeout
}

// openFlags returns the flags of a request that the session may use.
func (s *session) openFlags(req *message.Open) vfs.OpenFlags {
	if !s.isSucceeding() || s.rec.Confined {
		return req.Flags &^ vfs.OpenReclaim
	}
	return req.Flags
}
