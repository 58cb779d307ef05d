package blob

import (
	"context"
	"encoding/binary"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// packedFrames remembers where journal frames have been packed, since their extents keep the old hint. An entry saves
// reading the chunk's record, and is itself only a hint. Safe for concurrent use.
type packedFrames [1 << 15]atomic.Pointer[packedFrame]

type packedFrame struct{ from, to fsapi.Location }

// isCheap reports whether reading the chunk again would take only a copy from the page cache, and decryption. It may
// correct the chunk's Loc.
func (r *chunkRead) isCheap(ctx context.Context) bool {
	c, hint, packed := &r.chunk, r.chunk.Loc, &r.s.packed
	if hint.Length < c.Len { // compressed
		return false
	}
	slot := &packed[int(binary.LittleEndian.Uint16(c.ID[:]))%len(packed)]
	if f := slot.Load(); f != nil && f.from == hint {
		c.Loc = f.to
	}
	known := c.Loc
	src := r.s.preferredSource(ctx, r.vol, c)
	if c.Loc != known && hint.Segment.IsJournal() {
		slot.Store(&packedFrame{hint, c.Loc})
	}
	return r.s.isLocalReplica(src) && c.Loc.Length >= c.Len
}
