package vfs

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// In a cluster, several nodes run the same door on one volume, and a client may switch nodes. This file has what doors
// need of an FS to keep its changes in order and apply each once. Package door/roam explains the protocol.

// Arrival announces a client's connection that is about to change a volume.
type Arrival struct {
	// Subject is the same for all connections whose changes must stay in order: it names a client, or a disk.
	Subject string
	// Shares says that a flush on this connection must cover the writes of the subject's other connections.
	Shares bool
}

// Admission answers an Arrival.
type Admission struct {
	// Session is the one that the connection's changes are confined to (SessionFence); 0: the FS is local.
	Session fsapi.SessionID
	// Shared says that another node has a connection of the subject that Shares, too.
	Shared bool
}

// Arriver is an FS whose volume other nodes may serve, too.
type Arriver interface {
	// Arrive returns when every other node has finished the changes that it was making for the subject, or
	// has lost its session. That takes up to a session's lease if a node does not answer.
	Arrive(ctx context.Context, a Arrival) (Admission, error)
}

// Arrive is Arriver.Arrive. It returns at once if fs is no Arriver.
func Arrive(ctx context.Context, fs FS, a Arrival) (Admission, error) {
	if to, ok := fs.(Arriver); ok {
		return to.Arrive(ctx, a)
	}
	return Admission{}, nil
}

// SessionFenceKey is the context key of the Admission.Session that a connection has arrived in. Like a deadline, it
// limits until when the context's changes may be made, also those through handles that connections share.
type SessionFenceKey struct{}

// SessionFence returns the only session in which a context's changes may be made, or 0 for any.
func SessionFence(ctx context.Context) fsapi.SessionID {
	id, _ := ctx.Value(SessionFenceKey{}).(fsapi.SessionID)
	return id
}

// ErrNotExecuted is the result of FS.Replay for a request that is not stored.
var ErrNotExecuted = fsapi.Errorf(fsapi.Precondition, "the request was not carried out before")

// ErrSessionEnded refuses a change whose SessionFence has ended. The change may have been made before that.
var ErrSessionEnded = fsapi.Errorf(fsapi.Lost, "the leader has ended this node's session: the client may have gone on at another node")
