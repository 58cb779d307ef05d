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

// GroupReport is the status that the leader of a further group adds to its heartbeat replies. It is zero on other
// nodes.
type GroupReport struct {
	Term    uint64 `json:"term,omitempty"`
	Pending string `json:"pending,omitempty"` // why the group does not match the map yet
	// Calm is a digest of the state of an idle, healthy group, and 0 otherwise. Group 0 need not poll the group
	// while the digest stays the same.
	Calm uint32 `json:"calm,omitempty"`

	Drives *drives.Use `json:"drives,omitempty"`
}

// Map is the cluster map: the members, groups and drives that group 0 has decided on for all groups (D31). From
// member.OneClusterLevel on, its leader sends it to every node of a cluster with further groups. A Map is
// immutable and contains no plaintext secrets.
type Map struct {
	Version  member.MapVersion `json:"version"`
	OneCopy  member.OneCopy    `json:"one_copy,omitempty"`
	Members  []member.Member   `json:"members"`             // with their votes in group 0
	LastNode member.NodeID     `json:"last_node,omitempty"` // nodes up to this number that are not in Members were removed
	Groups   []GroupSpec       `json:"groups"`
	Drives   *drives.Catalog   `json:"drives,omitempty"`
}

// GroupSpec is a further group in the Map.
type GroupSpec struct {
	Number  uint32        `json:"number"`
	Founder member.NodeID `json:"founder,omitempty"` // the node that creates its store; 0 once the group is complete
	Removed bool          `json:"removed,omitempty"` // every node must delete its part
	Want    []string      `json:"want,omitempty"`    // sorted names of the desired voters; empty keeps the current ones
	Voters  []string      `json:"voters,omitempty"`  // the voters that it last reported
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
