package session

import (
	"context"

	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// withRequest is the context of a call that may name a request of a door's client. Only nodes may name one: others could
// displace those of the doors.
func withRequest(ctx context.Context, s *session, r message.Request) context.Context {
	if r == "" || !isNode(s) {
		return ctx
	}
	return vfs.WithRequest(ctx, r.Decode())
}

func replayRequest(ctx context.Context, s *session, q *message.Replay) (message.Message, error) {
	a, err := vfs.Carried(withRequest(ctx, s, q.Request), s.fs())
	return &message.Attr{Attr: a}, err
}
