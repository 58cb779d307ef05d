package vfs

import (
	"context"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// In a cluster, several nodes run the same door on one volume, and a client may switch nodes. This file has what doors
// need of an FS to keep its changes in order and apply each once. Package door/roam explains the protocol.

// Arrival announces a client's connection that is about to change a volume.
type Arrival struct {
	// OrderingKey is the same for all connections whose changes must stay in order: it names a client, or a disk.
	OrderingKey string
	// MultiConn means that a flush on this connection must cover the writes of the other connections with its key, as in NBD.
	MultiConn bool
}

// Admission answers an Arrival.
type Admission struct {
	// Session is the only session in which the connection may make changes (SessionFence); 0: the FS is local.
	Session fsapi.SessionID
	// MultiConnElsewhere means that another node also has a MultiConn connection with this key.
	MultiConnElsewhere bool
}

// Arriver is an FS whose volume other nodes may serve, too.
type Arriver interface {
	// Arrive blocks until every other node has finished its changes for the OrderingKey, or has lost its session. That
	// takes up to a session's lease if a node does not respond.
	Arrive(ctx context.Context, a Arrival) (Admission, error)
}

// Arrive calls Arriver.Arrive. It returns at once if fs is not an Arriver.
func Arrive(ctx context.Context, fs FS, a Arrival) (Admission, error) {
	if to, ok := fs.(Arriver); ok {
		return to.Arrive(ctx, a)
	}
	return Admission{}, nil
}

// SessionFenceKey is the context key of a connection's Admission.Session. Once that session has ended, changes with
// this context are refused, even through handles that other connections share.
type SessionFenceKey struct{}

// SessionFence returns the only session in which a context's changes may be made, or 0 for any.
func SessionFence(ctx context.Context) fsapi.SessionID {
	id, _ := ctx.Value(SessionFenceKey{}).(fsapi.SessionID)
	return id
}

// ErrNotExecuted is the result of FS.CachedResult for a request that is not stored.
var ErrNotExecuted = fsapi.Errorf(fsapi.Precondition, "the request was not carried out before")

// ErrAway is the error of a soft mount whose server is unreachable. Its kind is fsapi.TimedOut, but it may last for
// days, so a door passes it to the program instead of having the call repeated.
var ErrAway = fsapi.Errorf(fsapi.TimedOut, "the server is unreachable: %w", syscall.EHOSTDOWN)

// ErrSessionEnded refuses a change whose SessionFence has ended. The change may have been made before that.
var ErrSessionEnded = fsapi.Errorf(fsapi.Lost, "the leader has ended this node's session: the client may have gone on at another node")
