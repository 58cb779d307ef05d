package erasure

import (
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Part identifies a region of a shard's blob.
type Part uint8

// The regions that a Fault can refer to.
const (
	PartBlob    Part = iota // the blob has the wrong size, or a read of several blocks failed
	PartHeader              // the first HeaderSize bytes
	PartBlock               // one block
	PartTable               // one row of the table of checksums
	PartTrailer             // the last HeaderSize bytes
)

// Fault describes a corrupt or unreadable region of a shard. Calls report faults even if redundancy has masked
// them, so that the caller can rebuild the shard.
type Fault struct {
	Shard  int
	Part   Part
	Number int   // of the block or row
	Err    error // fsapi.Corrupt for wrong bytes, otherwise the read error
}

// newFault returns a Fault whose error names the shard and region. why is a string, or an error to wrap.
func newFault(h Header, part Part, number int, kind fsapi.Kind, why any) Fault {
	where := [...]string{
		"", ": header", fmt.Sprintf(": block %d", number), fmt.Sprintf(": row %d of its checksums", number), ": trailer",
	}[part]
	err := fsapi.Errorf(kind, "%s%s: %v", shardName(h.Segment, h.Layout, h.Index), where, why)
	if cause, ok := why.(error); ok {
		err = fsapi.Errorf(kind, "%s%s: %w", shardName(h.Segment, h.Layout, h.Index), where, cause)
	}
	return Fault{Shard: h.Index, Part: part, Number: number, Err: err}
}
