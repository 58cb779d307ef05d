package peer

import (
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// GroupKeys gives a node the master key, from member.OneClusterLevel on.
type GroupKeys struct {
	Term uint64 `json:"term"` // as in member.MapVersion
	datadir.SharedKeys
}

// GroupPartState is the state of a node's part in a further group.
type GroupPartState struct {
	Ready bool   `json:"ready,omitempty"` // it runs
	Error string `json:"error,omitempty"` // why it stopped, or does not start
	GroupReport
}

// GroupReport is what the leader of a further group adds to its node's heartbeat. It is zero on other nodes.
type GroupReport struct {
	Term    uint64 `json:"term,omitempty"`
	Pending string `json:"pending,omitempty"` // why the group does not match the map yet
	// Calm is a digest of the state of an idle, healthy group, and 0 otherwise. Nobody need ask while it stays the same.
	Calm uint32 `json:"calm,omitempty"`

	Drives *drives.Use `json:"drives,omitempty"`
}

// Map is the cluster map: what group 0 has decided for all groups (D31). Its leader sends it to every node of a cluster
// with further groups, from member.OneClusterLevel on. It is never changed in place, and has no secret in the clear.
type Map struct {
	Version  member.MapVersion `json:"version"`
	OneCopy  member.OneCopy    `json:"one_copy,omitempty"`
	Members  []member.Member   `json:"members"`             // with their votes in group 0
	LastNode member.NodeID     `json:"last_node,omitempty"` // a node up to this number that is no member was removed
	Groups   []GroupSpec       `json:"groups"`
	Drives   *drives.Catalog   `json:"drives,omitempty"`
}

// GroupSpec is a further group in the Map.
type GroupSpec struct {
	Number  uint32        `json:"number"`
	Founder member.NodeID `json:"founder,omitempty"` // that creates its store; 0: the group is complete
	Removed bool          `json:"removed,omitempty"` // every node is to delete its part
	Want    []string      `json:"want,omitempty"`    // sorted names of the voters that it is to have; none: those that it has
	Voters  []string      `json:"voters,omitempty"`  // that it had when it last answered
}

// Group returns the entry of a group; zero if there is none. m may be nil.
func (m *Map) Group(number uint32) GroupSpec {
	for i := 0; m != nil && i < len(m.Groups); i++ {
		if m.Groups[i].Number == number {
			return m.Groups[i]
		}
	}
	return GroupSpec{}
}

// Member returns a node; zero if it is not in the cluster.
func (m *Map) Member(n member.NodeID) member.Member { return member.Find(m.Members, n) }
