package vfs

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Held is bytes that were written on another machine and are there still. Safe for concurrent use.
type Held interface {
	// ReadAt fills p with the bytes from off. fsapi.Lost: nobody has them any more, nor ever will. ErrHolderEnds: that is not certain yet.
	// ErrServerEnds. Once they are needed no more, it fails soon.
	ReadAt(ctx context.Context, p []byte, off int64) error
	// Done says that they are needed no more. It is called once, and returns at once.
	Done()
}

// ErrServerEnds says that no client reaches this server any more, and that who wrote what is held writes it again to the next.
var ErrServerEnds = fsapi.Errorf(fsapi.Busy, "this server is stopping; the client that wrote this data will resend it to the next one")

// ErrHolderEnds says that who wrote what is held is being given up.
var ErrHolderEnds = fsapi.Errorf(fsapi.Busy, "the client that wrote this data is not responding, and its session is ending: try again")

// HeldPart is what one write put into a file, and is held.
type HeldPart struct {
	Off, N int64
	Node   uint32 // the machine that has the bytes
	Bytes  Held
}

// End is the first byte after the part.
func (p *HeldPart) End() int64 { return p.Off + p.N }

// HeldPiece is a range of a HeldPart that no later one has overwritten.
type HeldPiece struct {
	Ino    fsapi.Ino
	Off, N int64 // in the file
	Skip   int64 // where it begins in Bytes
	Bytes  Held
}

// End is the first byte after the piece.
func (p *HeldPiece) End() int64 { return p.Off + p.N }

// Locating is a read by somebody who reads from the drives by himself.
type Locating struct {
	Off, N             int64
	AheadFrom, AheadTo int64 // the range that he expects to read next; it may be empty
}

// Located is where the bytes of a part of a file are. What no extent has is zeros.
type Located struct {
	Volume  fsapi.VolumeID
	N       int64 // bytes that there are
	Extents []fsapi.Extent
	// Ahead are some extents of the range that is to be read next. They may be outdated by then, and are good
	// only for loading chunks.
	Ahead    []fsapi.Extent
	Segments []SegmentPlace // of all extents, each once
	Drives   []DrivePlace   // of all segments, each once
	Keys     uint64         // generation of a keyring that opens them
}

// SegmentPlace is the copies of a segment that nodes can read.
type SegmentPlace struct {
	ID     fsapi.SegmentID
	Size   int64 // bytes
	Copies []fsapi.CopyPlace
}

// DrivePlace is the node that serves a drive.
type DrivePlace struct {
	ID       fsapi.DriveID
	Node     uint32
	Spindown bool // it may have to wake up first
}
