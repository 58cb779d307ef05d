package session

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A mount outlives its process, but its session does not: the next process begins a successor (message.Hello.Predecessor).
// That ends the old session, and keeps its locks and unlinked files until the successor has reclaimed them.

// successionTimeout is how long a successor may take to reclaim.
const successionTimeout = 30 * time.Second

// succession is what a successor holds until it has reclaimed.
type succession struct {
	predecessor  fsapi.SessionID
	files        []vfs.File           // those of the predecessor
	opened       map[fsapi.Ino]opened // how it had them open
	releaseLocks func()               // nil: a grace period keeps them
}

// opened is what the reopen tokens of a file would grant.
type opened struct {
	flags vfs.OpenFlags
	path  string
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
			s.beginSuccession(&succession{predecessor: id})
			stored.grace.reconnected, stored.grace.since = append(stored.grace.reconnected, s), srv.o.Clock.Now()
		}
	}
	srv.mu.Unlock()
	if old == nil {
		return
	}
	if r := old.currentRecord(); !s.maySucceed(&r) || r.CredentialID != s.rec.CredentialID && !old.awaitDisconnect() {
		return
	}
	in, intact := srv.inherit(old)
	if srv.endSession(old, 0); !intact || !chans.IsClosed(old.endDurable) || !s.beginSuccession(in) {
		in.end()
	}
}

// maySucceed reports whether the session is of the same mount as another. An unconfined client may have a new token.
func (s *session) maySucceed(old *record) bool {
	r := &s.rec
	sameRights := r.CredentialID == old.CredentialID || !r.Confined && !r.ReadOnly
	return sameRights && r.Dir == old.Dir && r.VolumeID == old.VolumeID && old.nodeName() == ""
}

// awaitDisconnect reports whether the client has left the session. The end of its connections may still be on its way.
func (s *session) awaitDisconnect() bool {
	const polls = 10
	for range polls {
		if s.silentFor() > 0 || clock.Sleep(s.ctx, s.srv.o.Clock, handshakeGrace/2/polls) != nil {
			break
		}
	}
	return s.silentFor() > 0
}

// unusedSuccessorLocked returns the successor of id whose client has not begun to reclaim, or nil. That client may never have
// learned of it, and names id again. REQUIRES srv.mu.
func (srv *Server) unusedSuccessorLocked(id fsapi.SessionID, credentialID string) *session {
	for _, s := range srv.sessions {
		if in := s.succession.Load(); in != nil && in.predecessor == id && s.rec.CredentialID == credentialID && !s.restored {
			s.mu.Lock()
			unused := len(s.slots) == 0 && !s.ended
			s.mu.Unlock()
			if unused {
				return s
			}
		}
	}
	return nil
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
	in = &succession{predecessor: old.id, opened: map[fsapi.Ino]opened{}}
	for _, f := range files {
		in.opened[f.Ino()] = opened{in.opened[f.Ino()].flags | f.flags, access.LastPath(f.File)}
		if f.Ino() < fsapi.FirstVirtualIno {
			if held, err := old.vol.Local.Reopen(srv.ctx, fsapi.Root, f.Ino(), vfs.OpenRead|vfs.OpenScan); err == nil { // else it is gone
				in.files = append(in.files, held)
			}
		}
	}
	// The end of an overdue successor releases them, not a timer: it would go on reclaiming locks that others have had (D13).
	in.releaseLocks = old.vol.Local.YieldLocks(func(door string) bool { return strings.HasPrefix(door, old.doorPrefix) }, sessionTimeout)
	return in, intact && len(old.currentRecord().Losses) == 0
}

// beginSuccession returns false if the session has ended.
func (s *session) beginSuccession(in *succession) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.reclaimed = false
		s.succession.Store(in)
	}
	return !s.ended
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

// open opens a file. vfs.OpenReclaim counts for a successor, and for a node, which also continues mounts that had no session.
// A confined client gets only what its predecessor had: the file may have no path any more that its rights cover.
func (s *session) open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	in := s.succession.Load()
	if in != nil && s.rec.Confined && flags&(vfs.OpenReclaim|vfs.OpenTrunc) == vfs.OpenReclaim {
		if was, ok := in.opened[ino]; ok && flags&(vfs.OpenRead|vfs.OpenWrite)&^was.flags == 0 {
			return s.reopen(ctx, c, ino, flags&^vfs.OpenReclaim, was.path)
		}
	}
	if !isNode(s) && (in == nil || s.rec.Confined) {
		flags &^= vfs.OpenReclaim
	}
	return s.fs().Open(ctx, c, ino, flags)
}
