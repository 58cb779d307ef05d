package leader

import (
	"context"
	"encoding/json"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
)

// Staging is the leader's part in the direct I/O of nodes. It reaches their staging buffers, which hold what their
// clients wrote until it is flushed, and tells them where to write and read. Safe for concurrent use.
type Staging struct {
	nodes func() *Nodes
	blob  func() *blob.Store

	mu       sync.Mutex
	released map[member.NodeID][]uint64    // releases not sent yet; each entry has a sender goroutine; guarded by mu
	grants   map[fsapi.DriveID]cachedGrant // guarded by mu
}

// NewStaging returns a Staging. It is needed before the nodes and the blob store are open, so it takes them
// as functions.
func NewStaging(nodes func() *Nodes, blobs func() *blob.Store) *Staging {
	return &Staging{nodes: nodes, blob: blobs, released: map[member.NodeID][]uint64{}, grants: map[fsapi.DriveID]cachedGrant{}}
}

var _ session.StagingBuffers = (*Staging)(nil)

// peer returns a node; nil if it is unknown or unreachable.
func (s *Staging) peer(node uint32) *Peer {
	p := s.nodes().Peer(member.NodeID(node))
	if p == nil || p.Unreachable() != nil {
		return nil
	}
	return p
}

// MayStage implements session.StagingBuffers.
func (s *Staging) MayStage(node uint32) bool { return s.peer(node) != nil }

// Read implements session.StagingBuffers.
func (s *Staging) Read(ctx context.Context, node uint32, id uint64, p []byte, off int64) error {
	on := s.peer(node)
	if on == nil {
		return fsapi.Errorf(fsapi.NoDevice, "node %d is unreachable", node)
	}
	head, err := json.Marshal(peer.StagedRead{ID: id, Off: off, N: int64(len(p))})
	if err != nil {
		return err
	}
	c, err := on.Link.Bulk(ctx)
	if err != nil {
		return err
	}
	_, n, err := c.Call(ctx, peer.OpStagedRead, head, nil, p)
	if err == nil && n < len(p) {
		err = fsapi.Errorf(fsapi.Invalid, "node %d sent %d bytes, and %d were wanted", node, n, len(p))
	}
	return err
}

// Done implements session.StagingBuffers. A node that misses the release drops the bytes when they are old.
func (s *Staging) Done(node uint32, id uint64) {
	number := member.NodeID(node)
	s.mu.Lock()
	defer s.mu.Unlock()
	_, busy := s.released[number]
	s.released[number] = append(s.released[number], id)
	if !busy {
		go s.sendReleases(number)
	}
}

// sendReleases tells a node which staged writes it may drop, until none are left.
func (s *Staging) sendReleases(number member.NodeID) {
	for {
		s.mu.Lock()
		ids := s.released[number]
		if len(ids) == 0 {
			delete(s.released, number)
			s.mu.Unlock()
			return
		}
		s.released[number] = nil
		s.mu.Unlock()
		if p := s.peer(uint32(number)); p != nil {
			ctx, cancel := context.WithTimeout(context.Background(), heartbeatTimeout)
			_, _ = peer.Call[api.Empty](ctx, p.Link, peer.OpStagedRelease, ids)
			cancel()
		}
	}
}
