package peer

import (
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// OpReach is a call of DriveService: ReachRequest, answered with Reach.
const OpReach = 145

// ReachRequest asks a voter to test its connections to the nodes and buckets that it would need as the leader, and
// to try the start of a term. It is not sent to witnesses.
type ReachRequest struct {
	Nodes   []member.Member `json:"nodes,omitempty"`
	Buckets []ReachBucket   `json:"buckets,omitempty"`
}

// ReachBucket is a bucket drive.
type ReachBucket struct {
	ID    fsapi.DriveID   `json:"id"`
	Where string          `json:"where"`
	Keys  *api.BucketKeys `json:"keys,omitempty"` // nil: the node looks for credentials of its own
}

// Reach lists the nodes and buckets that a voter could not reach, and the result of its dry run.
type Reach struct {
	Nodes   []member.NodeID   `json:"nodes,omitempty"`
	Buckets map[string]string `json:"buckets,omitempty"` // the cause, by ReachBucket.Where
	DryRun
}

// DryRun is what a voter found when it tried what the start of a term needs on its machine. Nodes of earlier releases
// report nothing.
type DryRun struct {
	CannotLead string   `json:"cannot_lead,omitempty"` // why the start would fail
	BadFiles   []string `json:"bad_files,omitempty"`   // certificates and the like: it could lead, but their doors would fail
}
