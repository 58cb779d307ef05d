package voter

import (
	"cmp"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
)

// ID returns a member's Raft ID. The lower 32 bits are its replica number, or its node number if it has none, and
// the upper 32 bits are its incarnation.
//
// A voter that has lost its Raft state must rejoin under a new ID, and the old ID is removed from the group.
// Under its old ID it could vote twice in one term, and the leader would count entries as replicated that it has
// lost, so a majority could elect a leader that lacks acknowledged changes.
//
// Waiting until its old votes no longer matter would not restore the entries. Demoting it to a learner until it
// has caught up takes the same two membership changes as a new ID, and would still let delayed messages for the
// old incarnation reach the new one.
func ID(m *member.Member) raft.NodeID {
	return raft.NodeID(m.Incarnation)<<32 | raft.NodeID(cmp.Or(m.Replica, m.NodeID))
}

// Is reports whether id belongs to any incarnation of m.
func Is(m *member.Member, id raft.NodeID) bool { return uint32(id) == uint32(ID(m)) }

// Number returns the node number for a Raft ID, or 0 if no known member has that ID.
func (s *State) Number(id raft.NodeID) member.NodeID {
	all := s.Members()
	for i := range all {
		if Is(&all[i], id) {
			return all[i].NodeID
		}
	}
	return 0
}
