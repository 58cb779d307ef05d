package session

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"net"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Serve talks to a client over a connection, which it owns, until that ends.
func (srv *Server) Serve(conn net.Conn, client Client) error {
	srv.mu.Lock()
	if srv.closed {
		srv.mu.Unlock()
		_ = conn.Close()
		return nil
	}
	srv.running.Add(1)
	srv.mu.Unlock()
	defer srv.running.Done()
	var s *session
	var h handler
	c, _, err := rpc.Accept(conn, rpc.Versions{Min: message.Oldest, Max: message.Version}, srv.pool, func(c *rpc.Server, b []byte) (rpc.Handler, []byte, error) {
		var hello message.Hello
		err := message.Unmarshal(b, &hello)
		if err != nil {
			return nil, nil, err
		}
		if s, err = srv.greet(&hello, client); err != nil {
			return nil, nil, err
		}
		welcome := s.welcome(&hello)
		h.s, h.c, h.bulk = s, c, hello.Bulk
		s.supplies.Store(hello.Supplies)
		s.follows.Store(hello.Follows)
		if hello.Hosts && ofNode(s) {
			s.hosting.on.Store(true)
		}
		if welcome.State == message.StateNew {
			hello.Heard = 0 // of the session before
		}
		if welcome.Losses, h.heard, err = s.locks.greet(&hello); err != nil {
			return nil, nil, err
		}
		welcome.Lease = s.leases.greet(hello.Leases, srv.o.Clock.Now())
		return &h, message.Marshal(&welcome), nil
	})
	if err != nil {
		return err
	}
	if !s.attach(&h) {
		c.Close()
	}
	return c.Serve(&h)
}

// welcome answers a client that has got this session.
func (s *session) welcome(hello *message.Hello) message.Welcome {
	w := message.Welcome{Session: s.id, State: message.StateThere, Volume: s.vol.Name, Number: s.vol.ID, Born: s.srv.born(&s.vol), ReadOnly: s.rec.ReadOnly, Version: s.srv.o.Version}
	if r := s.rights.Load(); r.confined {
		if w.Confined = true; r.grant.User != nil {
			w.User = r.grant.User.Cred
		}
	}
	switch {
	case s.id != hello.Session:
		w.State = message.StateNew
	case !s.isBack():
		w.State = message.StateRestored
	}
	return w
}

// greet finds or makes the session that a client wants.
func (srv *Server) greet(hello *message.Hello, client Client) (*session, error) {
	who, err := identify(hello, client)
	if err != nil {
		return nil, err
	}
	srv.mu.Lock()
	s := srv.sessions[hello.Session]
	was, missed := srv.missing[hello.Session]
	full := len(srv.sessions) >= maxSessions
	srv.mu.Unlock()
	switch {
	case s != nil:
		return s, s.resume(who)
	case hello.Bulk:
		return nil, fsapi.Errorf(fsapi.Fenced, "there is no session %v", hello.Session)
	case full && !missed:
		return nil, fsapi.Errorf(fsapi.Busy, "%d clients are connected, which is the maximum", maxSessions)
	case missed:
		err = who.mayResume(was.Owner, was.Confined, was.ReadOnly)
	case who.confined && srv.ownedBy(who.owner) >= maxConfined:
		err = fsapi.Errorf(fsapi.Busy, "this credential has %d mounts, which is the limit: unmount some; 'strake lock free HOST' ends those of a machine that is gone", maxConfined)
	}
	if err != nil {
		return nil, err
	}
	vol, err := srv.find(hello.Volume, cmp.Or(was.Number, hello.Number))
	if !missed && hello.Number != 0 && !hello.Born.IsZero() && (err != nil || !srv.born(&vol).Equal(hello.Born)) {
		vol, err = srv.findAgain(hello, err)
	}
	if err != nil {
		return nil, err
	}
	p := srv.place(vol.ID)
	if err := p.enter(srv.ctx); err != nil {
		return nil, err
	}
	defer p.leave()
	if vol.Local.Moving() {
		return nil, errMoving
	}
	granted, err := srv.grantTo(who, &vol)
	if err != nil {
		return nil, err
	}
	srv.arrivals(p)
	if missed {
		was.Number = vol.ID
		return srv.begin(newSession(srv, hello.Session, vol, was.record, granted, hello, false))
	}
	id, r := newID(), record{Volume: vol.Name, Number: vol.ID, Host: hello.Host, Dir: hello.Dir, Since: srv.o.Clock.Now(), ReadOnly: client.ReadOnly}
	r.Owner, r.Confined = who.owner, who.confined
	if err := srv.save(srv.ctx, id, &r); err != nil {
		return nil, err
	}
	return srv.begin(newSession(srv, id, vol, r, granted, hello, true))
}

// resume gives a session of this server to a new connection.
func (s *session) resume(who rights) error {
	if err := who.mayResume(s.rights.Load().owner, s.rec.Confined, s.rec.ReadOnly); err != nil {
		return err
	}
	if s.vol.Local.Moving() {
		return errMoving
	}
	granted, err := s.srv.grantTo(who, &s.vol)
	if err == nil {
		s.bind(granted, nil)
	}
	return err
}

// ownedBy is how many sessions a credential has begun.
func (srv *Server) ownedBy(owner string) (n int) {
	for _, s := range srv.all() {
		if s.rec.Owner == owner {
			n++
		}
	}
	return n
}

// find is a volume by its number, where that is known, and else by its name.
func (srv *Server) find(name string, number fsapi.VolumeID) (Volume, error) {
	if number != 0 && srv.o.Numbered != nil {
		return srv.o.Numbered(number)
	}
	return srv.o.Volume(name)
}

// findAgain is the volume of a client whose number leads to another one, or fails with an error. Numbers differ at another site,
// and may after a restore.
func (srv *Server) findAgain(hello *message.Hello, failed error) (Volume, error) {
	vol, err := srv.o.Volume(hello.Volume)
	if err != nil || !srv.born(&vol).Equal(hello.Born) {
		return vol, cmp.Or(failed, fsapi.Errorf(fsapi.NotExist, "this server does not have the volume that was mounted: unmount, and mount again"))
	}
	return vol, nil
}

// born is message.Welcome.Born; zero: it cannot be read.
func (srv *Server) born(vol *Volume) time.Time {
	a, _ := vol.FS.Getattr(srv.ctx, fsapi.RootIno)
	return a.Btime
}

// begin puts a session into the table. fsapi.Busy for one that is missing no more: it was given up meanwhile, or another
// connection of its client was faster.
func (srv *Server) begin(s *session) (*session, error) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if s.brings {
		was, missed := srv.missing[s.id]
		if !missed {
			s.drop()
			return nil, fsapi.Errorf(fsapi.Busy, "session %v has changed while its client connected", s.id)
		}
		delete(srv.missing, s.id)
		was.in.came, was.in.since = append(was.in.came, s), srv.o.Clock.Now()
	}
	srv.sessions[s.id] = s
	s.listener.begin()
	s.place.sessions.Add(1)
	srv.running.Go(s.events.run)
	first := *s.rights.Load()
	s.bind(&first, nil) // only now: a revocation ends sessions that are in the table
	return s, nil
}

func newID() fsapi.SessionID {
	var b [8]byte
	rand.Read(b[:])
	return fsapi.SessionID(binary.BigEndian.Uint64(b[:]) | 1)
}
