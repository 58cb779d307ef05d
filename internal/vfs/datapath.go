package vfs

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// StagedData refers to written bytes that are still in the memory of the client's node, in its staging buffer. With the
// types in this file, a node moves file data straight to and from the drives, and the leader handles only the metadata,
// as in pNFS. Safe for concurrent use.
type StagedData interface {
	// ReadAt fills p with the bytes from off. It returns fsapi.Lost only once their session has ended, and
	// ErrSessionEnding or ErrServerStopping if the client may still resend them. After Done it fails promptly.
	ReadAt(ctx context.Context, p []byte, off int64) error
	// Done releases the bytes. It is called once, and does not block.
	Done()
}

// ErrServerStopping means that staged data is out of reach, and its client will replay it at the next server.
var ErrServerStopping = fsapi.Errorf(fsapi.Busy, "this server is stopping; the client that wrote this data will resend it to the next one")

// ErrSessionEnding means that the client with the staged data has timed out, but the end of its session is not stored yet.
var ErrSessionEnding = fsapi.Errorf(fsapi.Busy, "the client that wrote this data is not responding, and its session is ending: try again")

// StagedWrite is the range of a file that one write has staged.
type StagedWrite struct {
	Off, N int64
	Node   uint32 // the machine that has the bytes
	Bytes  StagedData
}

// End returns the offset after the write.
func (w *StagedWrite) End() int64 { return w.Off + w.N }

// StagedRange is a part of a StagedWrite that no later write has overwritten.
type StagedRange struct {
	Ino     fsapi.Ino
	Off, N  int64 // in the file
	DataOff int64 // offset of the range in Bytes
	Bytes   StagedData
	// More is set on a file's last range in a flush if more data follows. The flush may then omit an incomplete last
	// chunk.
	More bool
}

// End returns the offset after the range.
func (r *StagedRange) End() int64 { return r.Off + r.N }

// LocateRequest asks where a range of a file is stored, for a node that reads the drives directly.
type LocateRequest struct {
	Off, N             int64
	AheadFrom, AheadTo int64 // the read-ahead range; may be empty
}

// Layout maps a range of a file to extents, segments and drives, like a layout of pNFS. Gaps between extents read as zeros.
type Layout struct {
	Volume  fsapi.VolumeID
	N       int64 // bytes in the range, up to the end of file
	Extents []fsapi.Extent
	// ReadAhead are some extents of the range that is to be read next. They may be outdated by then, and are good
	// only for loading chunks.
	ReadAhead         []fsapi.Extent
	Segments          []SegmentLocation // of all extents, each once
	Drives            []DriveLocation   // of all segments, each once
	KeyringGeneration uint64            // of a keyring that can decrypt the extents
}

// SegmentLocation lists the copies of a segment that nodes can read.
type SegmentLocation struct {
	ID     fsapi.SegmentID
	Size   int64 // bytes
	Copies []fsapi.Placement
}

// DriveLocation names the node that serves a drive.
type DriveLocation struct {
	ID       fsapi.DriveID
	Node     uint32
	Spindown bool // it may have to wake up first
}
