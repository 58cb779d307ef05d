package session

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Sessions go along when their volume moves to another store. For a client that is a restart of its server.
//
//  1. Halt: the volume is frozen between two calls, and its clients lose their connections. They keep their sessions, so that
//     nothing is lost if the volume stays after all.
//  2. Export here and Import there, with what Records has of each session.
//  3. The first who wants the volume there begins a grace for it.
//  4. Forget here.

// errMoving refuses a connection. The client tries again.
var errMoving = fsapi.Errorf(fsapi.Busy, "the volume is moving to another group: try again in a few seconds")

var errUsed = fsapi.Errorf(fsapi.Busy, "the volume was used before all its sessions had arrived")

// recordsAtOnce is how many sessions are stored or ended at a time: they share flushes of the log.
const recordsAtOnce = 32

// Halt calls freeze while no client of a volume has a call under way, and all that they wrote is durable. From then on
// they wait for as long as Keeper.Moving says so.
func (srv *Server) Halt(ctx context.Context, vol Volume, freeze func() error) error {
	if err := srv.Admit(ctx, vol.ID); err != nil {
		return err
	}
	resume, err := vol.Local.SuspendLeases(ctx) // first: their holders need calls to give them back
	if err != nil {
		return err
	}
	defer resume()
	return srv.place(vol.ID).alone(ctx, func() error {
		if err := vol.Local.HandOverAll(ctx); err != nil {
			return err
		}
		if err := freeze(); err != nil {
			return err
		}
		for _, s := range srv.of(vol.ID) {
			s.hangUp()
		}
		return nil
	})
}

// of are the sessions of a volume.
func (srv *Server) of(id fsapi.VolumeID) []*session {
	return slices.DeleteFunc(srv.all(), func(s *session) bool { return s.vol.ID != id })
}

// User is a session of a volume that is to move.
type User struct {
	Info
	Nameless []string // the doors of the client by which it has files open that were deleted
}

// Users are the sessions of a volume.
func (srv *Server) Users(ctx context.Context, id fsapi.VolumeID) (list []User) {
	for _, s := range srv.of(id) {
		s.mu.Lock()
		files := slices.Collect(maps.Values(s.files))
		s.mu.Unlock()
		u := User{Info: s.info()}
		for _, f := range files {
			if a, err := f.Attr(ctx); err == nil && a.Nlink == 0 { // an error: it was closed meanwhile
				u.Nameless = append(u.Nameless, strings.TrimPrefix(f.cred.Door, s.door))
			}
		}
		list = append(list, u)
	}
	return list
}

// Traveller is a session on its way to another store.
type Traveller struct {
	ID    fsapi.SessionID
	Host  string // as the client calls itself
	State []byte // holds keys: it must not be stored or logged
}

// travelling is Traveller.State, in JSON.
type travelling struct {
	Record  record   `json:"record"`
	Signers []signer `json:"signers"`
}

// maxSigners is how many moves a file stays open through.
const maxSigners = 256

// Export gives the sessions of a volume after Halt, also if the server was restarted since.
func (srv *Server) Export(id fsapi.VolumeID) ([]Traveller, error) {
	all := map[fsapi.SessionID]record{}
	srv.mu.Lock()
	for session, a := range srv.missing {
		if a.Number == id {
			all[session] = a.record
		}
	}
	srv.mu.Unlock()
	for _, s := range srv.of(id) {
		if s.ctx.Err() == nil {
			all[s.id] = s.record()
		}
	}
	if srv.ctx.Err() != nil {
		return nil, fsapi.Errorf(fsapi.Closed, "the server is stopping")
	}
	list := make([]Traveller, 0, len(all))
	for session, r := range all {
		signers := srv.signers(&r)
		state, err := json.Marshal(travelling{r, signers[:min(len(signers), maxSigners)]})
		if err != nil {
			return nil, fsapi.Wrap(fsapi.Other, err, "encode a session")
		}
		list = append(list, Traveller{session, r.Host, state})
	}
	return list, nil
}

// Import stores a session of a volume that nobody has used here yet, and expects its client. fsapi.Invalid where the state is
// not of Export.
func (srv *Server) Import(ctx context.Context, vol Volume, t Traveller) error {
	var state travelling
	err := json.Unmarshal(t.State, &state)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "read the session of another store")
	}
	if srv.Knows(t.ID) {
		return fsapi.Errorf(fsapi.Exist, "there is a session %v already", t.ID)
	}
	if srv.place(vol.ID).sessions.Load() > 0 {
		return errUsed
	}
	r := state.Record
	r.Volume, r.Number, r.Arrived = vol.Name, vol.ID, true
	if r.Signers, err = srv.sealSigners(state.Signers); err != nil {
		return err
	}
	if err := srv.save(ctx, t.ID, &r); err != nil {
		return err
	}
	srv.mu.Lock()
	if g := srv.placeLocked(vol.ID).grace.Load(); g != nil && !g.since.IsZero() {
		srv.mu.Unlock()
		return errors.Join(errUsed, srv.o.Records.EndSession(ctx, t.ID))
	}
	defer srv.mu.Unlock()
	srv.expectLocked(t.ID, r)
	return nil
}

// Admit returns when others than its clients may use a volume: these have brought back what they had, before a restart or in
// another store.
func (srv *Server) Admit(ctx context.Context, id fsapi.VolumeID) error {
	if err := srv.outlast(ctx, srv.restart); err != nil {
		return err
	}
	srv.mu.Lock()
	p := srv.places[id]
	srv.mu.Unlock()
	if p == nil || p.grace.Load().ended() {
		return nil
	}
	if vol, err := srv.find("", id); err == nil && vol.Local.Moving() { // its clients cannot come, and nobody can change it
		return nil
	}
	return srv.outlast(ctx, srv.arrivals(p))
}

// arrivals is the grace of a volume, which begins now at the latest; nil: it has none.
func (srv *Server) arrivals(p *place) *grace {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	g := p.grace.Load()
	if g != nil && g.since.IsZero() && !srv.closed {
		g.since = srv.o.Clock.Now()
		srv.running.Go(func() {
			if srv.await(g) {
				close(g.over)
			}
		})
	}
	return g
}

// settleIn stores that sessions from another store are as all others, before they make a new call.
func (srv *Server) settleIn(came []*session) bool {
	var all errgroup.Group
	all.SetLimit(recordsAtOnce)
	for _, s := range came {
		if s.rec.Arrived {
			all.Go(s.save)
		}
	}
	err := all.Wait()
	if err != nil {
		srv.o.Log.Warn("cannot store the session of a client; its volume waits until that succeeds", "err", err)
	}
	return err == nil
}

// Forget ends all sessions of a volume, also those that are expected.
func (srv *Server) Forget(ctx context.Context, id fsapi.VolumeID) error {
	p := srv.place(id)
	srv.mu.Lock()
	if g := p.grace.Load(); g != nil {
		g.expired = true
	}
	srv.mu.Unlock()
	var all errgroup.Group
	all.SetLimit(recordsAtOnce)
	all.Go(func() error { return srv.outlast(ctx, srv.arrivals(p)) })
	for _, s := range srv.of(id) {
		all.Go(func() error {
			if srv.end(s, 0); !closed(s.gone) {
				return fsapi.Errorf(fsapi.IO, "the end of the session of %s cannot be stored", s.rec.Host)
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	delete(srv.places, id)
	return nil
}
