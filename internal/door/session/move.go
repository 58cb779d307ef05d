package session

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Sessions migrate with their volume when it moves to another store. To a client that looks like a server restart.
//
//  1. Halt freezes the volume between calls and disconnects its clients. Their sessions stay, in case the move is aborted.
//  2. Export at the source and Import at the target copy the sessions.
//  3. The first use of the volume at the target starts its grace period.
//  4. EndVolumeSessions ends the sessions at the source.

// errMoving refuses a connection. The client tries again.
var errMoving = fsapi.Errorf(fsapi.Busy, "the volume is moving to another group: try again in a few seconds")

var errVolumeInUse = fsapi.Errorf(fsapi.Busy, "the volume was used before all its sessions had arrived")

// recordConcurrency is how many sessions are stored or ended in parallel, so that they share log syncs.
const recordConcurrency = 32

// Halt calls freeze while no client of a volume has a call in flight and all their writes are durable. It then
// disconnects them. They cannot reconnect while Backend.Migrating is true.
func (srv *Server) Halt(ctx context.Context, vol Volume, freeze func() error) error {
	if err := srv.AwaitGrace(ctx, vol.ID); err != nil {
		return err
	}
	resume, err := vol.Local.SuspendLeases(ctx) // first: their holders need calls to give them back
	if err != nil {
		return err
	}
	defer resume()
	return srv.volumeState(vol.ID).whileHalted(ctx, func() error {
		if err := vol.Local.SyncSessionWrites(ctx); err != nil {
			return err
		}
		if err := freeze(); err != nil {
			return err
		}
		for _, s := range srv.sessionsOf(vol.ID) {
			s.disconnect()
		}
		return nil
	})
}

func (srv *Server) sessionsOf(id fsapi.VolumeID) []*session {
	return slices.DeleteFunc(srv.allSessions(), func(s *session) bool { return s.vol.ID != id })
}

// MoveCandidate is a session of a volume that is to move.
type MoveCandidate struct {
	Info
	UnlinkedOpenBy []string // the client's door for each deleted file that it has open
}

// MoveCandidates returns the sessions of a volume.
func (srv *Server) MoveCandidates(ctx context.Context, id fsapi.VolumeID) (list []MoveCandidate) {
	for _, s := range srv.sessionsOf(id) {
		s.mu.Lock()
		files := slices.Collect(maps.Values(s.files))
		s.mu.Unlock()
		u := MoveCandidate{Info: s.info()}
		for _, f := range files {
			if a, err := f.Attr(ctx); err == nil && a.Nlink == 0 { // an error: it was closed meanwhile
				u.UnlinkedOpenBy = append(u.UnlinkedOpenBy, strings.TrimPrefix(f.cred.Door.Name, s.doorPrefix))
			}
		}
		list = append(list, u)
	}
	return list
}

// MigratingSession is a session on its way to another store.
type MigratingSession struct {
	ID    fsapi.SessionID
	Host  string // as the client calls itself
	State []byte // holds keys: it must not be stored or logged
}

// migrationState is MigratingSession.State, in JSON.
type migrationState struct {
	Record  record   `json:"record"`
	Signers []signer `json:"signers"`
}

// maxSigners is how many moves a file stays open through.
const maxSigners = 256

// Export returns the sessions of a volume after Halt, even if the server has restarted since.
func (srv *Server) Export(id fsapi.VolumeID) ([]MigratingSession, error) {
	all := map[fsapi.SessionID]record{}
	srv.mu.Lock()
	for session, a := range srv.missing {
		if a.VolumeID == id {
			all[session] = a.record
		}
	}
	srv.mu.Unlock()
	for _, s := range srv.sessionsOf(id) {
		if s.ctx.Err() == nil {
			all[s.id] = s.currentRecord()
		}
	}
	if srv.ctx.Err() != nil {
		return nil, errStopping
	}
	list := make([]MigratingSession, 0, len(all))
	for session, r := range all {
		signers := srv.signers(&r)
		state, err := json.Marshal(migrationState{r, signers[:min(len(signers), maxSigners)]})
		if err != nil {
			return nil, fsapi.Wrap(fsapi.Other, err, "encode a session")
		}
		list = append(list, MigratingSession{session, r.Host, state})
	}
	return list, nil
}

// Import stores a migrating session and expects its client. It returns fsapi.Busy if the volume was already used here,
// fsapi.Exist if the session is known, and fsapi.Invalid if the state is not from Export.
func (srv *Server) Import(ctx context.Context, vol Volume, t MigratingSession) error {
	var state migrationState
	err := json.Unmarshal(t.State, &state)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "read the session of another store")
	}
	if srv.HasSession(t.ID) {
		return fsapi.Errorf(fsapi.Exist, "there is a session %v already", t.ID)
	}
	if srv.volumeState(vol.ID).sessions.Load() > 0 {
		return errVolumeInUse
	}
	r := state.Record
	r.Volume, r.VolumeID, r.AwaitingClient = vol.Name, vol.ID, true
	if r.SealedSigners, err = srv.sealSigners(state.Signers); err != nil {
		return err
	}
	if err := srv.saveRecord(ctx, t.ID, &r); err != nil {
		return err
	}
	srv.mu.Lock()
	if g := srv.volumeStateLocked(vol.ID).grace.Load(); g != nil && !g.since.IsZero() {
		srv.mu.Unlock()
		return errors.Join(errVolumeInUse, srv.o.Records.EndSession(ctx, t.ID))
	}
	defer srv.mu.Unlock()
	srv.expectLocked(t.ID, r)
	return nil
}

// AwaitGrace blocks until the grace periods that cover a volume have ended. Other doors call it before they use the volume.
func (srv *Server) AwaitGrace(ctx context.Context, id fsapi.VolumeID) error {
	if err := srv.awaitGraceEnd(ctx, srv.restartGrace); err != nil {
		return err
	}
	srv.mu.Lock()
	p := srv.volumes[id]
	srv.mu.Unlock()
	if p == nil || p.grace.Load().ended() {
		return nil
	}
	if vol, err := srv.findVolume("", id); err == nil && vol.Local.Migrating() { // its clients cannot come, and nobody can change it
		return nil
	}
	return srv.awaitGraceEnd(ctx, srv.startMoveGrace(p))
}

// startMoveGrace starts the grace period of a volume that has moved here, once, and returns it. It returns nil if there
// is none.
func (srv *Server) startMoveGrace(p *volumeSessions) *gracePeriod {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	g := p.grace.Load()
	if g != nil && g.since.IsZero() && !srv.closed {
		g.since = srv.o.Clock.Now()
		srv.running.Go(func() {
			if srv.runGrace(g) {
				close(g.done)
			}
		})
	}
	return g
}

// finishMigration durably clears record.AwaitingClient before the sessions make new calls. It reports whether that succeeded.
func (srv *Server) finishMigration(sessions []*session) bool {
	var all errgroup.Group
	all.SetLimit(recordConcurrency)
	for _, s := range sessions {
		if s.rec.AwaitingClient {
			all.Go(s.save)
		}
	}
	err := all.Wait()
	if err != nil {
		srv.o.Log.Warn("cannot store the session of a client; its volume waits until that succeeds", "err", err)
	}
	return err == nil
}

// EndVolumeSessions ends all sessions of a volume, including those whose clients have not reconnected.
func (srv *Server) EndVolumeSessions(ctx context.Context, id fsapi.VolumeID) error {
	p := srv.volumeState(id)
	srv.mu.Lock()
	if g := p.grace.Load(); g != nil {
		g.expired = true
	}
	srv.mu.Unlock()
	var all errgroup.Group
	all.SetLimit(recordConcurrency)
	all.Go(func() error { return srv.awaitGraceEnd(ctx, srv.startMoveGrace(p)) })
	for _, s := range srv.sessionsOf(id) {
		all.Go(func() error {
			if srv.endSession(s, 0); !chans.IsClosed(s.endDurable) {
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
	delete(srv.volumes, id)
	return nil
}
