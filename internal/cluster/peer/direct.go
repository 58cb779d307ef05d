package peer

import "github.com/strakefs/strake/internal/core/fsapi"

// Calls of MemberService for nodes that serve clients themselves. The leader refuses them with
// fsapi.Unauthorized unless the node is member.Member.Trusted.
const (
	OpKeys       = 35 // answered with Keys
	OpDuplicates = 36 // DuplicatesRequest, answered with an fsapi.Chunk for each chunk that is already stored
	OpSuspect    = 37 // the blob.PartRef of a copy that failed a read
)

// DuplicatesRequest has the arguments of blob.FindDuplicates.
type DuplicatesRequest struct {
	Volume fsapi.VolumeID   `json:"volume"`
	Want   []fsapi.CopySpec `json:"want"`
	IDs    []fsapi.ChunkID  `json:"ids"`
}

// Keys are the store's keys, unwrapped. A node keeps them in memory only.
type Keys struct {
	Plain      []byte `json:"plain"` // the output of keyring.Keyring.Export
	Generation uint64 `json:"generation,string"`
}
