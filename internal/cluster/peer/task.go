package peer

import (
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/cluster/member"
)

// GrantService is for all nodes: it reads and writes the blobs for which the leader has issued grants. It has
// connections of its own, so that clients do not wait behind upkeep.
const GrantService = "tickets"

// OpTask is a call of DriveService: a TaskRequest, answered with blob.TaskReport.
const OpTask = 140

// TaskRequest asks a node to copy, rebuild or check parts of a segment.
type TaskRequest struct {
	Task  blob.Task           `json:"task"`
	Nodes map[string]TaskNode `json:"nodes"`       // the nodes that serve the task's drives, by name
	Keys  uint64              `json:"keys,string"` // generation of the leader's keyring
}

// TaskNode has the address and key fingerprint needed to connect to a node.
type TaskNode struct {
	Number  member.NodeID `json:"number"`
	Address string        `json:"address"`
	Key     string        `json:"key"`
}
