package session

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// gracePeriod is the time in which clients reclaim files, locks and writes, and no other call is served. It ends when
// every stored session has reclaimed or is durably ended (D13). There is one for all volumes after a restart, and one
// for each volume that moves in from another store. Its fields are guarded by Server.mu.
type gracePeriod struct {
	since       time.Time                          // its start, or the last reconnection; zero: not started
	expired     bool                               // stop waiting for missing clients
	reconnected []*session                         // may still be reclaiming
	timedOut    map[fsapi.SessionID]missingSession // their end is not stored yet; used only by runGrace
	done        chan struct{}                      // closed at the end
}

// reclaimLimit is how long a confined client (a user, or a token for one directory) may take to reclaim, since it
// blocks all others.
const reclaimLimit = 5 * time.Minute

func newGrace() *gracePeriod {
	return &gracePeriod{timedOut: map[fsapi.SessionID]missingSession{}, done: make(chan struct{})}
}

// ended is true for a nil g.
func (g *gracePeriod) ended() bool { return g == nil || chans.IsClosed(g.done) }

// InGrace reports whether clients may still replay changes of a volume, after a failover or its move.
func (srv *Server) InGrace(id fsapi.VolumeID) bool {
	return !srv.restartGrace.ended() || !srv.volumeState(id).grace.Load().ended()
}

// awaitGraceEnd blocks until g has ended. g may be nil.
func (srv *Server) awaitGraceEnd(ctx context.Context, g *gracePeriod) error {
	if g.ended() {
		return nil
	}
	select {
	case <-g.done:
		return nil
	case <-srv.ctx.Done():
		return errStopping
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for clients to reclaim their state")
	}
}

// missingSession is a stored session whose client has not reconnected yet.
type missingSession struct {
	record
	grace *gracePeriod
	dead  bool // its client is known to have ended
}

// expectLocked adds a stored session to the grace period that must wait for it. REQUIRES srv.mu.
func (srv *Server) expectLocked(id fsapi.SessionID, r record) {
	g := srv.restartGrace
	if vol, err := srv.findVolume(r.Volume, r.VolumeID); err == nil && (r.AwaitingClient || vol.Local.Migrating()) {
		p := srv.volumeStateLocked(vol.ID)
		p.grace.CompareAndSwap(nil, newGrace())
		g, r.VolumeID = p.grace.Load(), vol.ID
	}
	srv.missing[id] = missingSession{record: r, grace: g, dead: r.Tombstone}
}

// runGrace blocks until all clients of g have reclaimed or lost their sessions. It returns false if the server is
// closed first.
func (srv *Server) runGrace(g *gracePeriod) bool {
	for !srv.pollGrace(g) {
		if clock.Sleep(srv.ctx, srv.o.Clock, ReclaimTimeout/30) != nil {
			return false
		}
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	g.reconnected = nil
	return true
}

// pollGrace ends the sessions that have timed out, and reports whether g can end.
func (srv *Server) pollGrace(g *gracePeriod) bool {
	reconnected, complete := srv.timeOutMissing(g)
	for id, r := range g.timedOut {
		if err := srv.endRecord(id, &r.record, true); err != nil {
			srv.o.Log.Warn("cannot store the end of a client's session; no client is served until that succeeds", "err", err)
			return false
		}
		delete(g.timedOut, id)
		if !r.dead {
			srv.o.Log.Info("a client did not reconnect in time, and lost its session and locks; changes that it had not saved are missing until it sends them again", "host", r.Host, "dir", r.Dir)
		}
	}
	for _, s := range reconnected {
		// A client that stalls half way must not reclaim locks and writes after others have used the files.
		if silent := s.silentFor(); !s.hasReclaimed() && (silent >= srv.o.ReclaimTimeout || s.rec.Confined && srv.o.Clock.Now().Sub(s.began) >= reclaimLimit || s.isSuccessionOverdue()) {
			srv.endSession(s, silent)
		}
		complete = complete && (s.hasReclaimed() || chans.IsClosed(s.endDurable))
	}
	return complete && srv.finishMigration(reconnected)
}

// timeOutMissing moves overdue sessions to g.timedOut. complete reports that no session is missing any more.
func (srv *Server) timeOutMissing(g *gracePeriod) (reconnected []*session, complete bool) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	due := g.expired || srv.o.Clock.Now().Sub(g.since) >= srv.o.ReclaimTimeout
	complete = true
	for id, a := range srv.missing {
		switch {
		case a.grace != g:
		case due || srv.canSkipLocked(&a):
			g.timedOut[id] = a
			delete(srv.missing, id)
		default:
			complete = false
		}
	}
	return slices.Clone(g.reconnected), complete
}
