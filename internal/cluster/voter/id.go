package voter

import (
	"cmp"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
)

// ID is the number of a node in the group of those that keep the metadata: the member's, and above its
// 32 bits the member's incarnation. A node that has lost what it promised to the group must not be taken for
// the one that promised it, or a majority could choose a leader that lacks acknowledged changes. So it
// joins as another, and the old one leaves.
//
// The other ways are not safe, or help less. With its old number, it could vote twice in a term, and the
// leader would count changes as stored there that are lost. To be silent for some time first, as long as
// an old vote may matter, does not bring back the changes. To take only its vote from it, until it has
// everything again, needs the same two steps as a new number, and late messages to the old one could
// still reach the new.
func ID(m *member.Member) raft.NodeID {
	return raft.NodeID(m.Incarnation)<<32 | raft.NodeID(cmp.Or(m.Replica, m.NodeID))
}

// Is reports whether id is that of any incarnation of a member.
func Is(m *member.Member, id raft.NodeID) bool { return uint32(id) == uint32(ID(m)) }

// Number returns the member that an ID is of; 0 if this node knows none.
func (s *State) Number(id raft.NodeID) member.NodeID {
	all := s.Members()
	for i := range all {
		if Is(&all[i], id) {
			return all[i].NodeID
		}
	}
	return 0
}
