package peer

import (
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// OpBarrier is a call of MemberService for trusted nodes: a BarrierRequest, answered with a Barrier once a majority has
// confirmed the leader and has its batches.
const OpBarrier = 38

// BarrierRequest asks what a node needs to read some volumes from its own copy of the metadata.
type BarrierRequest struct {
	Volumes []fsapi.VolumeID  `json:"volumes"`
	Drives  uint64            `json:"drives,omitempty"` // ReadableDrives.Version that the node has
	Read    []fsapi.SegmentID `json:"read,omitempty"`   // since it last said so, for tiering
	Ack     raft.Ack          `json:"ack,omitzero"`     // older leaders ignore it
}

// Barrier says that every acknowledged change is in the batches up to Seq, or is one of a dirty inode.
type Barrier struct {
	Term   uint64            `json:"term"`
	Seq    kv.Seq            `json:"seq"`
	Before kv.Seq            `json:"before,omitempty"` // the last batch before Dirty was read; 0 from an earlier release
	Dirty  []local.InoRanges `json:"dirty"`            // of each of BarrierRequest.Volumes
	Keys   uint64            `json:"keys"`             // generation of a keyring that can decrypt those batches
	Drives *ReadableDrives   `json:"drives,omitempty"` // nil: the node has them
}

// ReadableDrives are the drives that nodes may read without the leader.
type ReadableDrives struct {
	Version uint64              `json:"version"` // changes with List, within a term; never 0
	List    []vfs.DriveLocation `json:"list"`
}
