package peer

import "encoding/json"

// GroupOrder tells a node to create, join or drop a further metadata group. The leader of the first group
// sends it.
type GroupOrder struct {
	Number         uint32 `json:"number"`
	Invite         string `json:"invite,omitempty"`          // to join the group with; "": the node creates its store
	Password       []byte `json:"password,omitempty"`        // the generated password for that store
	MemoryPassword []byte `json:"memory_password,omitempty"` // as in VoterKeys
	Format         int    `json:"format,omitempty"`          // the stored format for that store, which every node supports; 0: 14
	Drop           bool   `json:"drop,omitempty"`            // delete all that the node has of the group
}

// GroupRequest is a REST request for the administration socket of a node's server in a group. Until the
// group has voters, only that server can answer for it.
type GroupRequest struct {
	Number uint32          `json:"number"`
	Method string          `json:"method"`
	Path   string          `json:"path"`
	Body   json.RawMessage `json:"body,omitempty"`
}

// GroupPartState is the state of a node's server in a further group.
type GroupPartState struct {
	Ready   bool   `json:"ready,omitempty"`   // it has started
	Error   string `json:"error,omitempty"`   // why it stopped, or does not start
	Missing bool   `json:"missing,omitempty"` // the node has no data of the group
}
