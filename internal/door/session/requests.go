package session

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// decodeRequestID decodes a key of the volume's durable duplicate request cache, which keeps an NFS request from running twice when
// its client resends it to another node. Only nodes may supply a key: other clients could evict or read entries.
func decodeRequestID(s *session, r message.RequestID) fsapi.RequestID {
	if r == "" || !isNode(s) {
		return fsapi.RequestID{}
	}
	return r.Decode()
}

// mutationCred returns the credentials for an at-most-once call. They also carry its slot, sequence number and request
// id, which the volume stores in the transaction of the change in order to detect a retransmission.
func (s *session) mutationCred(c fsapi.Cred, h *message.Head, r message.RequestID) *fsapi.Cred {
	return s.localCred(c, fsapi.Call{Slot: h.Slot, Seq: h.Seq, Request: decodeRequestID(s, r)})
}

// cachedResult looks a request up in the duplicate request cache. It executes nothing.
func cachedResult(ctx context.Context, s *session, q *message.CachedResult) (message.Message, error) {
	a, err := s.fs().CachedResult(ctx, decodeRequestID(s, q.Request))
	return &message.Attr{Attr: a}, err
}
