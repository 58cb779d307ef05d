package blob

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Near reports whether an extent is a whole large chunk that would be read from a directory of
// this machine. ReadExtent decodes such a chunk straight into the reader's buffer, and the
// kernel reads ahead in the segment, so Prefetch would only add copies.
func (s *Store) Near(ctx context.Context, e *fsapi.Extent) bool {
	if e.Kind != fsapi.ExtentData || e.Len != int64(e.ChunkLen) || e.Len < directMin || e.Loc.Segment.IsJournal() {
		return false
	}
	at, err := s.whereIs(ctx, e.Loc.Segment)
	if err != nil {
		return false
	}
	all := s.sources(e.Loc.Segment, at, int(e.Chunk[0]))
	return len(all) > 0 && s.isNear(all[0])
}

// isNear reports whether a source is a replica in a directory of this machine.
func (s *Store) isNear(src source) bool {
	r, ok := src.(*replicaSource)
	return ok && r.d != nil && r.d.Info().Kind == "dir" && !s.onOtherNode(r.d)
}

func (s *Store) onOtherNode(d drive.Drive) bool {
	node := d.Info().Node
	return node != "" && node != s.o.Node
}

// fetchLent is fetchFrom without a copy of the frame: it is decoded from the memory that the
// drive read it into. It reports false where the drive lends none.
func (s *Store) fetchLent(ctx context.Context, src source, loc fsapi.Location, w want, out []byte) (lent bool, err error) {
	in, err := src.stream(ctx, int64(loc.Offset), int64(loc.Length))
	if errors.Is(err, fsapi.NotSupported) {
		return false, nil
	}
	if err == nil {
		defer in.Close()
		var sealed []byte
		if sealed, err = nextFull(in, int(loc.Length)); err == nil {
			err = s.decode(sealed, w, out)
		}
	}
	if err == nil {
		return true, nil
	}
	if ctx.Err() == nil {
		src.fail(err)
	}
	return true, fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("chunk %v in %v", w.chunk, src))
}
