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

// Serve performs the handshake, which creates or resumes a session, and serves calls until the connection ends. It
// closes conn. Only the credential that created a session can resume it.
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
	c, _, err := rpc.Accept(conn, rpc.Versions{Min: message.MinVersion, Max: message.Version}, srv.pool, func(c *rpc.Server, b []byte) (rpc.Handler, []byte, error) {
		var hello message.Hello
		err := message.Unmarshal(b, &hello)
		if err != nil {
			return nil, nil, err
		}
		if s, err = srv.resolveSession(&hello, client); err != nil {
			return nil, nil, err
		}
		if err := s.clearSilence(); err != nil {
			return nil, nil, err
		}
		if hello.Session == s.id {
			s.established.Store(true)
		}
		welcome := s.buildWelcome(&hello)
		welcome.Succeeds = s.isSucceeding()
		h.s, h.conn, h.bulk = s, c, hello.Bulk
		s.release.Store(&hello.Version)
		s.canResend.Store(hello.CanResend)
		s.writeBacks.supported.Store(hello.CanWriteBack)
		s.canFollowMove.Store(hello.CanFollowMove)
		if hello.HasRoamingClients && isNode(s) {
			s.notices.roaming.Store(true)
		}
		if welcome.State == message.StateNew {
			hello.AckedLoss = 0 // it refers to the previous session
		}
		if welcome.Losses, h.ackedLoss, err = s.locks.exchangeLosses(&hello); err != nil {
			return nil, nil, err
		}
		welcome.Features = hello.Features & message.AllFeatures
		s.dirLease.knowsTerms.Store(welcome.Features&message.FeatureLeaseTerms != 0)
		welcome.LeaseMillis = s.leases.negotiate(hello.WantsCacheLeases, srv.o.Clock.Now())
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

func (s *session) buildWelcome(hello *message.Hello) message.Welcome {
	w := message.Welcome{Session: s.id, State: message.StateLive, Volume: s.vol.Name, VolumeID: s.vol.ID, VolumeCreated: s.srv.volumeBirthTime(&s.vol), ReadOnly: s.rec.ReadOnly, Version: s.srv.o.Version}
	if r := s.rights.Load(); r.confined {
		if w.Confined = true; r.grant.User != nil {
			w.User = r.grant.User.Cred
		}
	}
	switch {
	case s.id != hello.Session:
		w.State = message.StateNew
	case !s.hasReclaimed():
		w.State = message.StateRestored
	}
	return w
}

// resolveSession returns the live session that hello names, restores it from its record, or creates and stores a new one.
func (srv *Server) resolveSession(hello *message.Hello, client Client) (*session, error) {
	caller, err := identifyClient(hello, client)
	if err != nil {
		return nil, err
	}
	srv.mu.Lock()
	s := srv.sessions[hello.Session]
	if hello.Session == 0 && hello.Predecessor != 0 {
		s = srv.unusedSuccessorLocked(hello.Predecessor, caller.credentialID)
	}
	stored, isMissing := srv.missing[hello.Session]
	full := len(srv.sessions) >= maxSessions
	srv.mu.Unlock()
	switch {
	case s != nil:
		return s, s.resume(caller)
	case hello.Bulk:
		return nil, fsapi.Errorf(fsapi.Fenced, "there is no session %v", hello.Session)
	case full && !isMissing:
		return nil, fsapi.Errorf(fsapi.Busy, "%d clients are connected, which is the maximum", maxSessions)
	case isMissing:
		err = caller.mayResume(stored.CredentialID, stored.Confined, stored.ReadOnly)
	case caller.confined && srv.countOwnedBy(caller.credentialID) >= maxSessionsPerCredential:
		err = fsapi.Errorf(fsapi.Busy, "this credential has %d mounts, which is the limit: unmount some; 'strake lock release HOST' ends those of a machine that is gone", maxSessionsPerCredential)
	}
	if err != nil {
		return nil, err
	}
	vol, err := srv.findVolume(hello.Volume, cmp.Or(stored.VolumeID, hello.VolumeID))
	if !isMissing && hello.VolumeID != 0 && !hello.VolumeCreated.IsZero() && (err != nil || !srv.volumeBirthTime(&vol).Equal(hello.VolumeCreated)) {
		vol, err = srv.findRenumberedVolume(hello, err)
	}
	if err != nil {
		return nil, err
	}
	p := srv.volumeState(vol.ID)
	if err := p.beginCall(srv.ctx); err != nil {
		return nil, err
	}
	defer p.endCall()
	if vol.Local.Migrating() {
		return nil, errMoving
	}
	granted, err := srv.rightsForVolume(caller, &vol)
	if err != nil {
		return nil, err
	}
	srv.startMoveGrace(p)
	if isMissing {
		stored.VolumeID = vol.ID
		s = newSession(srv, hello.Session, vol, stored.record, granted, hello, false)
		if hello.Predecessor != 0 { // the last server has kept the locks to its end, and the grace period does now
			s.beginSuccession(&succession{predecessor: hello.Predecessor})
		}
		return srv.addSession(s)
	}
	id, r := newID(), record{Volume: vol.Name, VolumeID: vol.ID, Host: hello.Host, Dir: hello.Dir, Since: srv.o.Clock.Now(), ReadOnly: client.ReadOnly}
	r.CredentialID, r.Confined = caller.credentialID, caller.confined
	if r.CredentialID == localCredentialID && srv.o.Unreachable != nil {
		r.Node, r.Idle = hello.Node, hello.Node != "" && hello.Predecessor == 0
	}
	if err := srv.saveRecord(srv.ctx, id, &r); err != nil {
		return nil, err
	}
	s = newSession(srv, id, vol, r, granted, hello, true)
	succeeds := hello.Predecessor != 0 && hello.Session == 0
	s.established.Store(succeeds) // that may take longer than handshakeGrace
	if _, err := srv.addSession(s); err != nil {
		return nil, err
	}
	if succeeds {
		srv.succeed(s, hello.Predecessor)
		s.established.Store(s.isSucceeding())
	}
	srv.endRestarted(id, &r)
	return s, nil
}

// resume checks the credential of a new connection, and gives the session its rights.
func (s *session) resume(caller rights) error {
	if err := caller.mayResume(s.rights.Load().credentialID, s.rec.Confined, s.rec.ReadOnly); err != nil {
		return err
	}
	if s.vol.Local.Migrating() {
		return errMoving
	}
	granted, err := s.srv.rightsForVolume(caller, &s.vol)
	if err == nil {
		s.setRights(granted, nil)
		s.superseded.Store(false)
	}
	return err
}

func (srv *Server) countOwnedBy(owner string) (n int) {
	for _, s := range srv.allSessions() {
		if s.rec.CredentialID == owner {
			n++
		}
	}
	return n
}

// findVolume finds a volume by number if that is known, and otherwise by name.
func (srv *Server) findVolume(name string, number fsapi.VolumeID) (Volume, error) {
	if number != 0 && srv.o.VolumeByID != nil {
		return srv.o.VolumeByID(number)
	}
	return srv.o.Volume(name)
}

// findRenumberedVolume finds a volume by name and creation time. Volume numbers differ at another site, and may after a
// restore.
func (srv *Server) findRenumberedVolume(hello *message.Hello, findErr error) (Volume, error) {
	vol, err := srv.o.Volume(hello.Volume)
	if err != nil || !srv.volumeBirthTime(&vol).Equal(hello.VolumeCreated) {
		return vol, cmp.Or(findErr, fsapi.Errorf(fsapi.NotExist, "this server does not have the volume that was mounted: unmount, and mount again"))
	}
	return vol, nil
}

// volumeBirthTime returns the creation time of the root directory, or zero if it cannot be read.
func (srv *Server) volumeBirthTime(vol *Volume) time.Time {
	a, _ := vol.FS.Getattr(srv.ctx, fsapi.RootIno)
	return a.Btime
}

// addSession adds a session to the table. It returns fsapi.Busy if a restored session has timed out meanwhile, or
// another connection has restored it first.
func (srv *Server) addSession(s *session) (*session, error) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if s.restored {
		stored, isMissing := srv.missing[s.id]
		if !isMissing {
			s.stopNotices()
			return nil, fsapi.Errorf(fsapi.Busy, "session %v has changed while its client connected", s.id)
		}
		delete(srv.missing, s.id)
		stored.grace.reconnected, stored.grace.since = append(stored.grace.reconnected, s), srv.o.Clock.Now()
	} else {
		srv.supersedeLocked(&s.rec)
	}
	srv.sessions[s.id] = s
	s.subscriber.register()
	s.volState.sessions.Add(1)
	srv.running.Go(s.changes.run)
	first := *s.rights.Load()
	s.setRights(&first, nil) // only now: a revocation ends sessions that are in the table
	return s, nil
}

// supersedeLocked marks the earlier sessions of a new mount, whose process was probably killed or lost its power. While
// they are silent, Mounts leaves them out. Only those of a paired device also end early: machines that share a token
// may have the same name, and may return with unsaved data. REQUIRES srv.mu.
func (srv *Server) supersedeLocked(by *record) {
	for _, s := range srv.sessions {
		if r := &s.rec; r.Host == by.Host && r.Dir == by.Dir && r.VolumeID == by.VolumeID && r.CredentialID == by.CredentialID {
			s.superseded.Store(true)
		}
	}
}

func newID() fsapi.SessionID {
	var b [8]byte
	rand.Read(b[:])
	return fsapi.SessionID(binary.BigEndian.Uint64(b[:]) | 1)
}
