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
	// Session is the one that the connection's changes are confined to (Request.Session); 0: the FS is local.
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

// Request is the client's request that a call of an FS carries out.
//
// With an ID, Mknod, Link, Unlink, Rmdir, Rename, Setattr, Setxattr and Removexattr happen once, also across a crash and at
// another node or leader: the request is stored with the change, unless the call fails. A call whose request is stored
// succeeds without effect, whatever its arguments, and is durable when it returns. Mknod, Link and Setattr then return the
// inode's present attributes; if it is gone, only Ino and Type (after Link and Setattr always TypeRegular). So each call
// needs a request of its own.
//
// Setattr may have made some of its changes if it fails, and so before a crash. It stores the request last, and writes a
// regular file back before that if it sets size or times.
//
// Create and Batch store no request, and fail with ErrNotExecuted if Replay is set. Open, the calls of a File, and calls that
// change nothing ignore ID, Slot and Replay. So does a session that is not a node's, where Replay always fails.
//
// A volume keeps requests for an hour, or for five minutes if they have no Slot, and for an hour after a start. It keeps 65,536
// at most: the oldest with a Slot gives way if more than half have one, else the oldest without.
// A leader of an earlier release keeps changes of names in memory only, and fails every Replay.
type Request struct {
	// ID is the same if the client sends the request again, at whichever node. Empty: none.
	ID string
	// Slot names a sequence of requests of which the client has one under way at a time: a request replaces the last one
	// of its slot. Empty: the ID is unique among all clients, and is its own slot.
	Slot string
	// Replay allows only a request that is stored; others fail with ErrNotExecuted, whatever else is wrong with them.
	Replay bool
	// Session is the only one in which changes may be made; others fail with ErrSessionEnded. 0: any.
	Session fsapi.SessionID
}

// MaxRequestName is the maximum length of Request.ID and of Request.Slot, in bytes.
const MaxRequestName = 32

// Once reports whether a change must be looked for among the stored requests.
func (r Request) Once() bool { return r.ID != "" || r.Replay }

// WithRequest is a context whose calls carry out r.
func WithRequest(ctx context.Context, r Request) context.Context {
	return context.WithValue(ctx, RequestKey{}, r)
}

// Carried returns the result of the context's Request if that is stored, and changes nothing: ErrNotExecuted.
func Carried(ctx context.Context, fs FS) (fsapi.Attr, error) {
	r := RequestOf(ctx)
	if r.ID == "" {
		return fsapi.Attr{}, ErrNotExecuted
	}
	r.Replay = true
	return fs.Mknod(WithRequest(ctx, r), fsapi.Root, 0, "", NewNode{}) // an FS that stores no requests refuses these arguments
}

// RequestKey is the key of a context's Request.
type RequestKey struct{}

// RequestOf returns the Request of a context; the zero Request if it has none.
func RequestOf(ctx context.Context) Request {
	r, _ := ctx.Value(RequestKey{}).(Request)
	return r
}

// ErrNotExecuted refuses a Request.Replay that was not carried out before. errors.Is finds it through a session, too.
var ErrNotExecuted = fsapi.Errorf(fsapi.Precondition, "the request was not carried out before")

// ErrSessionEnded refuses a change whose Request.Session has ended. The change may have been made before that.
var ErrSessionEnded = fsapi.Errorf(fsapi.Lost, "the leader has ended this node's session: the client may have gone on at another node")
