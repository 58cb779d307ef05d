package move

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Sessions move with their volume, including their open files, locks and replay records, which the API calls
// notes. Every 'strake mount' in a cluster has a session. The doors of the first group have one only while a
// further group has the volume.

const (
	notesPerRequest = 4000
	sessionWorkers  = 16 // sessions copied in parallel, to share log flushes
)

// requestsID is a pseudo session ID under which the volume's stored requests (fsapi.RequestID) are transferred.
const requestsID = 0

// sessionMover serves the calls that move the sessions of this store's volumes.
type sessionMover struct {
	o             *Options
	refuseMounted func(volume string) error
}

func (u sessionMover) endpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.ReplicationUsers, admin, u.check),
		rest.JSON(apiv1.ReplicationSessions, admin, u.export),
		rest.JSON(apiv1.ReplicationNotes, admin, u.notes),
		rest.JSON(apiv1.ReplicationExpect, admin, u.importSession),
		rest.JSON(apiv1.ReplicationDismiss, admin, u.endSessions),
	}
}

// lookup returns a volume and the server of its sessions.
func (u sessionMover) lookup(name string) (*volumes.Volume, *session.Server, error) {
	srv := u.o.Sessions()
	if srv == nil {
		return nil, nil, fsapi.Errorf(fsapi.NotSupported, "this server only reads: ask the one that writes")
	}
	v, err := u.o.Volumes.Get(name)
	return v, srv, err
}

// check returns an error while a client would lose a lock or an open file in the move.
func (u sessionMover) check(ctx context.Context, req api.ReplicationUsers) (out api.Empty, err error) {
	v, srv, err := u.lookup(req.Volume)
	if err != nil {
		return out, err
	}
	if err := v.RaiseFence(ctx, u.o.Meta, req.Fence); err != nil {
		return out, err
	}
	if err := u.refuseMounted(req.Volume); err != nil {
		return out, err
	}
	return out, v.RefuseUsers(ctx, srv, req.To)
}

// export returns the sessions that move with a frozen source.
func (u sessionMover) export(ctx context.Context, req api.ReplicationUsers) (out api.ReplicationSessions, err error) {
	v, srv, err := u.lookup(req.Volume)
	if err != nil {
		return out, err
	}
	if !v.Local.Migrating() {
		return out, fsapi.Errorf(fsapi.Invalid, "volume %s is not frozen for a move", req.Volume)
	}
	if _, err := u.check(ctx, req); err != nil { // doors without a session kept working until the freeze
		return out, err
	}
	list, err := srv.Export(v.ID)
	for _, t := range list {
		if volumes.SessionMoves(t.Host, req.To) {
			out.Sessions = append(out.Sessions, api.ReplicationSession{ID: uint64(t.ID), State: t.State})
		}
	}
	return out, err
}

// notes returns one page of replay records from the source.
func (u sessionMover) notes(ctx context.Context, req api.ReplicationSession) (api.ReplicationSession, error) {
	list, err := u.page(ctx, &req)
	out := api.ReplicationSession{ID: req.ID}
	for _, n := range list {
		out.Notes = append(out.Notes, api.ReplicationNote(n))
	}
	return out, err
}

// page reads the next replay records of a session or, for requestsID, of the volume.
func (u sessionMover) page(ctx context.Context, req *api.ReplicationSession) ([]meta.ReplayRecord, error) {
	if req.ID != requestsID {
		return u.o.Meta.SessionRecords(ctx, fsapi.SessionID(req.ID), req.After, notesPerRequest)
	}
	v, _, err := u.lookup(req.Volume)
	if err != nil {
		return nil, err
	}
	return u.o.Meta.RequestRecords(ctx, v.ID, req.After, notesPerRequest)
}

// importSession stores one page of replay records at the target. The first page also creates the session, so that its
// client can reconnect.
func (u sessionMover) importSession(ctx context.Context, req api.ReplicationSession) (out api.Empty, err error) {
	v, srv, err := u.lookup(req.Volume)
	if err != nil {
		return out, err
	}
	return out, v.Fenced(ctx, u.o.Meta, req.Fence, func() error {
		list := make([]meta.ReplayRecord, len(req.Notes))
		for i, n := range req.Notes {
			list[i] = meta.ReplayRecord(n)
		}
		if req.ID == requestsID {
			return v.ImportRequests(ctx, list)
		}
		id := fsapi.SessionID(req.ID)
		if req.State != nil {
			if err := srv.Import(ctx, v.ForSession(req.Volume), session.MigratingSession{ID: id, State: req.State}); err != nil {
				return err
			}
		}
		if !srv.HasSession(id) {
			return fsapi.Errorf(fsapi.NotExist, "there is no session %v", id)
		}
		return u.o.Meta.PutSessionRecords(ctx, id, v.ID, list)
	})
}

// endSessions ends the sessions that an earlier attempt has left at the target.
func (u sessionMover) endSessions(ctx context.Context, req api.ReplicationUsers) (out api.Empty, err error) {
	v, srv, err := u.lookup(req.Volume)
	if err != nil {
		return out, err
	}
	return out, v.Fenced(ctx, u.o.Meta, req.Fence, func() error { return srv.EndVolumeSessions(ctx, v.ID) })
}

// copySessions copies the sessions of a frozen source to this volume, which is in the given group.
func (p side) copySessions(ctx context.Context, from side, group uint32) error {
	list, err := call(ctx, from, apiv1.ReplicationSessions, api.ReplicationUsers{Volume: from.volume, To: group})
	if err != nil {
		return err
	}
	var all errgroup.Group
	all.SetLimit(sessionWorkers)
	all.Go(func() error { return p.copySession(ctx, from, requestsID, nil) })
	for _, s := range list.Sessions {
		all.Go(func() error { return p.copySession(ctx, from, s.ID, s.State) })
	}
	return all.Wait()
}

func (p side) copySession(ctx context.Context, from side, id uint64, state []byte) error {
	for after := []byte(nil); ; state = nil {
		part, err := call(ctx, from, apiv1.ReplicationNotes, api.ReplicationSession{Volume: from.volume, ID: id, After: after})
		if err != nil || len(part.Notes) == 0 && state == nil {
			return err
		}
		part.Volume, part.State, part.Fence = p.volume, state, p.fence
		if err := do(ctx, p, apiv1.ReplicationExpect, part); err != nil || len(part.Notes) == 0 {
			return err
		}
		after = part.Notes[len(part.Notes)-1].Key
	}
}
