package session

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// grace is a time in which clients bring back what they had, and nobody else is served. There is one for all volumes after a
// restart, and one for each volume that comes from another store. Its fields are guarded by Server.mu.
type grace struct {
	since   time.Time                  // when the last client came; zero: it has not begun
	expired bool                       // nobody is waited for
	came    []*session                 // may still bring back something
	late    map[fsapi.SessionID]record // given up, which is not stored yet; only await uses it
	over    chan struct{}              // closed when all are back, or have ended
}

// reclaimLimit is how long a confined client may take to bring back what it had: everybody else waits meanwhile.
const reclaimLimit = 5 * time.Minute

func newGrace() *grace {
	return &grace{late: map[fsapi.SessionID]record{}, over: make(chan struct{})}
}

// ended reports whether everybody is served. g may be nil.
func (g *grace) ended() bool { return g == nil || closed(g.over) }

// outlast returns when a grace has ended. g may be nil.
func (srv *Server) outlast(ctx context.Context, g *grace) error {
	if g.ended() {
		return nil
	}
	select {
	case <-g.over:
		return nil
	case <-srv.ctx.Done():
		return fsapi.Errorf(fsapi.Closed, "the server is stopping")
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for clients to reclaim their state")
	}
}

// absent is a stored session whose client is expected.
type absent struct {
	record
	in   *grace
	dead bool // its client is known to have ended
}

// expectLocked waits for the client of a stored session. REQUIRES srv.mu.
func (srv *Server) expectLocked(id fsapi.SessionID, r record) {
	in := srv.restart
	if vol, err := srv.find(r.Volume, r.Number); err == nil && (r.Arrived || vol.Local.Moving()) {
		p := srv.placeLocked(vol.ID)
		p.grace.CompareAndSwap(nil, newGrace())
		in, r.Number = p.grace.Load(), vol.ID
	}
	srv.missing[id] = absent{record: r, in: in}
}

// await returns when all clients of a grace are back, or have lost their sessions. false: the server is closed.
func (srv *Server) await(g *grace) bool {
	for !srv.returned(g) {
		if clock.Sleep(srv.ctx, srv.o.Clock, ReclaimTimeout/30) != nil {
			return false
		}
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	g.came = nil
	return true
}

// returned ends sessions that clients do not come back for, and reports whether none is missing.
func (srv *Server) returned(g *grace) bool {
	came, all := srv.sift(g)
	for id, r := range g.late {
		if err := srv.o.Records.EndSession(srv.ctx, id); err != nil {
			srv.o.Log.Warn("cannot store the end of a client's session; no client is served until that succeeds", "err", err)
			return false
		}
		delete(g.late, id)
		srv.o.Log.Info("a client did not reconnect in time: any data that it had not saved is lost", "host", r.Host, "dir", r.Dir)
	}
	for _, s := range came {
		// A client that stalls half way must not bring back locks and writes after others have used the files.
		if silent := s.silent(); !s.isBack() && (silent >= srv.o.ReclaimTimeout || s.rec.Confined && srv.o.Clock.Now().Sub(s.began) >= reclaimLimit) {
			srv.end(s, silent)
		}
		all = all && (s.isBack() || closed(s.gone))
	}
	return all && srv.settleIn(came)
}

// sift gives up those who were waited for long enough. all reports that nobody else can come.
func (srv *Server) sift(g *grace) (came []*session, all bool) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	due := g.expired || srv.o.Clock.Now().Sub(g.since) >= srv.o.ReclaimTimeout
	all = true
	for id, a := range srv.missing {
		switch {
		case a.in != g:
		case due || srv.hopelessLocked(&a):
			g.late[id] = a.record
			delete(srv.missing, id)
		default:
			all = false
		}
	}
	return slices.Clone(g.came), all
}
