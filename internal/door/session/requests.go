package session

import (
	"context"
	"crypto/sha256"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// maxRequestSlots bounds the entries of the duplicate request cache that one mount's session can occupy.
const maxRequestSlots = 1024

// decodeRequestID decodes a key of the volume's durable duplicate request cache. That keeps a request from running twice when
// an NFS client resends it to another node, or a kernel to the next process of its mount. The keys of other clients than nodes are
// hashed with their credential, so that they cannot read or replace another's entries.
func decodeRequestID(s *session, r message.RequestID) fsapi.RequestID {
	id := r.Decode()
	if r == "" || isNode(s) {
		return id
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if id.Slot == "" || !s.requests[id.Slot] && len(s.requests) >= maxRequestSlots {
		return fsapi.RequestID{}
	}
	s.requests[id.Slot] = true
	private := func(key string) string {
		sum := sha256.Sum256([]byte(s.rec.CredentialID + "\x00" + key))
		return string(sum[:16])
	}
	return fsapi.RequestID{ID: private(id.ID), Slot: private(id.Slot)}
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
