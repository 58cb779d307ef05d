package peer

import (
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// OpBarrier is the MemberService call for follower reads (Raft's ReadIndex), which only trusted nodes may make.
// The leader answers a BarrierRequest with a Barrier once a majority has confirmed its term and stored its
// batches.
const OpBarrier = 38

// BarrierRequest asks how far a node must catch up before it may read Volumes from its own replica.
type BarrierRequest struct {
	Volumes []fsapi.VolumeID  `json:"volumes"`
	Drives  uint64            `json:"drives,omitempty"` // ReadableDrives.Version that the node has
	Read    []fsapi.SegmentID `json:"read,omitempty"`   // segments read since the last report, for tiering
	Ack     raft.Ack          `json:"ack,omitzero"`     // older leaders ignore it
}

// Barrier guarantees that every acknowledged change is either in the batches up to Seq or belongs to an inode in
// Dirty.
type Barrier struct {
	Term   uint64            `json:"term"`
	Seq    kv.Seq            `json:"seq"`
	Before kv.Seq            `json:"before,omitempty"` // the last batch before Dirty was read; 0 from an earlier release
	Dirty  []local.InoRanges `json:"dirty"`            // one entry for each of BarrierRequest.Volumes
	Keys   uint64            `json:"keys"`             // generation of a keyring that can decrypt those batches
	Drives *ReadableDrives   `json:"drives,omitempty"` // nil if the node's list is current
}

// ReadableDrives are the drives that nodes may read without the leader.
type ReadableDrives struct {
	Version uint64              `json:"version"` // changes with List, within a term; never 0
	List    []vfs.DriveLocation `json:"list"`
}
