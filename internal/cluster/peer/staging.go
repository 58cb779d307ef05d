package peer

import (
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Large writes by a session on a node stay in that node's staging buffer (package relay). To flush
// them, the leader chooses drives and segment IDs, and the node writes the segments (blob.Offload).

// StagedRead asks for N bytes at offset Off of a staged write.
type StagedRead struct {
	ID  uint64 `json:"id"`
	Off int64  `json:"off"`
	N   int64  `json:"n"`
}

// FlushRequest asks a node to write staged data as segments. Most fields are those of blob.Offload.
type FlushRequest struct {
	Volume       fsapi.VolumeID    `json:"volume"`
	Class        blob.Class        `json:"class"`
	Copy         fsapi.CopySpec    `json:"copy"`
	Segments     []fsapi.SegmentID `json:"segments"`
	SegmentBytes int64             `json:"segment_bytes"`
	Version      fsapi.KeyVersion  `json:"version"`
	Keys         uint64            `json:"keys,string"` // generation of a keyring that has that version
	Pieces       []StagedPiece     `json:"pieces"`
	Drives       []FlushDrive      `json:"drives"`
	// HasSpare is blob.Offload.HasSpare.
	HasSpare bool `json:"spare,omitempty"`
}

// FlushReply is the result of a FlushRequest.
type FlushReply struct {
	fsapi.StoredData
	// Stalled lists the drives that the node gave up on. Nothing is stored then.
	Stalled []fsapi.DriveID `json:"stalled,omitempty"`
}

// StagedPiece is N bytes at offset Skip of a staged write, which belong at offset Off of a file.
type StagedPiece struct {
	ID   uint64    `json:"id"`
	Skip int64     `json:"skip,omitempty"`
	Ino  fsapi.Ino `json:"ino"`
	Off  int64     `json:"off"`
	N    int64     `json:"n"`
	More bool      `json:"more,omitempty"` // see vfs.StagedRange; older nodes ignore it
}

// FlushDrive is a drive that a node may write to during a flush.
type FlushDrive struct {
	Grant drive.Grant   `json:"permit"`
	Info  drive.Info    `json:"info"`
	Node  member.NodeID `json:"node"`
}
