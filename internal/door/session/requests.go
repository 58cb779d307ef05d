package session

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of the requests that are remembered.
const (
	requestAge  = 5 * time.Minute // NFS clients send a request again after a minute or so
	maxRequests = 1 << 16
)

// requests are the changes of names that clients of doors asked for lately, by vfs.Request.ID. They are in memory only.
// Safe for concurrent use.
type requests struct {
	mu    sync.Mutex
	byID  map[string]*request // guarded by mu
	order []*request          // the oldest first; guarded by mu
}

// request is one that succeeded, or is under way.
type request struct {
	id   string
	at   time.Time
	done chan struct{} // closed when what follows is valid
	made fsapi.Attr
	ok   bool
}

// begin returns the request of an ID. first says that it is new, and that the caller must end it.
func (rs *requests) begin(id string, now time.Time) (r *request, first bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for len(rs.order) > 0 && (len(rs.order) >= maxRequests || now.Sub(rs.order[0].at) >= requestAge) {
		rs.forgetLocked(rs.order[0])
		rs.order[0], rs.order = nil, rs.order[1:]
	}
	if r = rs.byID[id]; r != nil {
		return r, false
	}
	if rs.byID == nil {
		rs.byID = map[string]*request{}
	}
	r = &request{id: id, at: now, done: make(chan struct{})}
	rs.byID[id], rs.order = r, append(rs.order, r)
	return r, true
}

// end lets those go on who wait for a request. One that failed is carried out anew if it comes again.
func (rs *requests) end(r *request) {
	if !r.ok {
		rs.mu.Lock()
		rs.forgetLocked(r)
		rs.mu.Unlock()
	}
	close(r.done)
}

func (rs *requests) forgetLocked(r *request) {
	if rs.byID[r.id] == r {
		delete(rs.byID, r.id)
	}
}

// Once calls change, unless that succeeded lately for the request id (vfs.Request.ID) at any node. Then it returns the
// attributes that change gave.
func (srv *Server) Once(ctx context.Context, id string, change func() (fsapi.Attr, error)) (fsapi.Attr, error) {
	for {
		r, first := srv.requests.begin(id, srv.o.Clock.Now())
		if first {
			return srv.requests.run(r, change)
		}
		select {
		case <-r.done:
		case <-ctx.Done():
			return fsapi.Attr{}, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the same request at another node")
		}
		if r.ok {
			return r.made, nil
		}
	}
}

func (rs *requests) run(r *request, change func() (fsapi.Attr, error)) (_ fsapi.Attr, err error) {
	defer rs.end(r)
	r.made, err = change()
	r.ok = err == nil
	return r.made, err
}

// requested is Server.Once for a call that may name a request.
func requested(ctx context.Context, s *session, id string, change func() (fsapi.Attr, error)) (fsapi.Attr, error) {
	if id == "" || !ofNode(s) {
		return change()
	}
	return s.srv.Once(ctx, id, change)
}
