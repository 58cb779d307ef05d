package blob

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ReadsLocally reports whether an extent is a whole large chunk that would be read from a directory of
// this machine. ReadExtent decodes such a chunk straight into the reader's buffer, and the
// kernel reads ahead in the segment, so Prefetch would only add copies.
func (s *Store) ReadsLocally(ctx context.Context, e *fsapi.Extent) bool {
	if e.Kind != fsapi.ExtentData || e.Len != int64(e.ChunkLen) || e.Len < minUncachedRead || e.Loc.Segment.IsJournal() {
		return false
	}
	at, err := s.lookupSegment(ctx, e.Loc.Segment)
	if err != nil {
		return false
	}
	all := s.sources(e.Loc.Segment, at, int(e.Chunk[0]))
	return len(all) > 0 && s.isLocalReplica(all[0])
}

// isLocalReplica reports whether a source is a replica in a directory of this machine.
func (s *Store) isLocalReplica(src segmentSource) bool {
	r, ok := src.(*replicaSource)
	return ok && r.d != nil && r.d.Info().Kind == "dir" && !s.onOtherNode(r.d)
}

func (s *Store) onOtherNode(d drive.Drive) bool {
	node := d.Info().Node
	return node != "" && node != s.o.Node
}

// fetchZeroCopy is like fetchFrom, but verifies and decodes the frame in the drive's own buffer. It returns false if
// the drive cannot stream.
func (s *Store) fetchZeroCopy(ctx context.Context, src segmentSource, loc fsapi.Location, w expectedFrame, out []byte) (handled bool, err error) {
	in, err := src.stream(ctx, int64(loc.Offset), int64(loc.Length))
	if errors.Is(err, fsapi.NotSupported) {
		return false, nil
	}
	if err == nil {
		defer in.Close()
		var sealed []byte
		if sealed, err = nextFull(in, int(loc.Length)); err == nil {
			err = s.decodeFrame(sealed, w, out)
		}
	}
	if err == nil {
		return true, nil
	}
	if ctx.Err() == nil {
		src.markBad(err)
	}
	return true, fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("chunk %v in %v", w.chunk, src))
}
