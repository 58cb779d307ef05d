package leader

import (
	"sync/atomic"

	"github.com/strakefs/strake/internal/cluster/member"
)

// Serving knows which nodes serve clients themselves. Nodes without keys forward to these. Safe for concurrent use.
type Serving struct {
	list atomic.Pointer[func() []member.DoorHost]
}

// Set installs the function that lists those nodes.
func (s *Serving) Set(list func() []member.DoorHost) { s.list.Store(&list) }

// hostsFor returns peer.Heartbeat.Hosts for a node. One with keys forwards to the leader, if at all.
func (s *Serving) hostsFor(m member.Member) []member.DoorHost {
	if list := s.list.Load(); list != nil && !m.Trusted() {
		return (*list)()
	}
	return nil
}

// IsUnreachable reports whether the last heartbeat to the named node failed.
func IsUnreachable(ns *Nodes, name string) bool {
	p, _, err := ns.peerByName(name)
	return err == nil && p.Unreachable() != nil
}
