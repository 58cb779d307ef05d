package agent

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// nodeSpeeds implements blob.Speeds on a node. The leader decides which drives are slow: each heartbeat brings
// its list, and each reply reports the delays that this node observed. Safe for concurrent use.
type nodeSpeeds struct {
	mu      sync.Mutex
	slow    []fsapi.DriveID // not changed in place; guarded by mu
	delayed []fsapi.DriveID // since the last heartbeat; guarded by mu
}

var _ blob.Speeds = (*nodeSpeeds)(nil)

// exchange records the leader's slow drives, and returns those that were delayed since the last call.
func (s *nodeSpeeds) exchange(slow []fsapi.DriveID) (delayed []fsapi.DriveID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slow, delayed, s.delayed = slow, s.delayed, nil
	return delayed
}

// Tracks implements blob.Speeds. It is always true, because the leader decides for each flush whether a stalled
// drive may be abandoned.
func (s *nodeSpeeds) Tracks(fsapi.DriveID) bool { return true }

// Slow implements blob.Speeds.
func (s *nodeSpeeds) Slow(string) []fsapi.DriveID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slow
}

// HasSlowLink implements blob.Speeds. Only placement calls it, and that runs on the leader.
func (s *nodeSpeeds) HasSlowLink(string) bool { return false }

// Stalled implements blob.Speeds. It does nothing, because peer.FlushReply reports stalls to the leader.
func (s *nodeSpeeds) Stalled(fsapi.DriveID, string) {}

// Delayed implements blob.Speeds.
func (s *nodeSpeeds) Delayed(id fsapi.DriveID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.delayed, id) {
		s.delayed = append(s.delayed, id)
	}
}
