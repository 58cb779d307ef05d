package peer

import (
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/cluster/member"
)

// TicketService is for all nodes: it reads and writes the blobs for which the leader has issued tickets. It has
// connections of its own, so that clients do not wait behind upkeep.
const TicketService = "tickets"

// OpErrand is a call of DriveService: an ErrandRequest, answered with blob.Report. Only a node that says
// NodeStatus.Errands knows it.
const OpErrand = 140

// ErrandRequest asks a node to copy, rebuild or check parts of a segment.
type ErrandRequest struct {
	Errand blob.Errand           `json:"errand"`
	Nodes  map[string]ErrandNode `json:"nodes"`       // that have its drives, by name
	Keys   uint64                `json:"keys,string"` // generation of the leader's keyring
}

// ErrandNode is how a node is reached and recognised.
type ErrandNode struct {
	Number  member.Number `json:"number"`
	Address string        `json:"address"`
	Key     string        `json:"key"`
}
