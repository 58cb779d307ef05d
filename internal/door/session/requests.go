package session

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// requestOf decodes the request of a door's client. Only nodes may name one: other clients could evict the stored
// requests of the doors, or read their results.
func requestOf(s *session, r message.Request) fsapi.Request {
	if r == "" || !isNode(s) {
		return fsapi.Request{}
	}
	return r.Decode()
}

// mutationCred returns the credentials for an at-most-once call, which the volume records with the change.
func (s *session) mutationCred(c fsapi.Cred, h *message.Head, r message.Request) *fsapi.Cred {
	return s.localCred(c, fsapi.Call{Slot: h.Slot, Number: h.Number, Request: requestOf(s, r)})
}

func replayRequest(ctx context.Context, s *session, q *message.Replay) (message.Message, error) {
	a, err := s.fs().Replay(ctx, requestOf(s, q.Request))
	return &message.Attr{Attr: a}, err
}
