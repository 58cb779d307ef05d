package meta

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// IsQueued reports whether a change was committed, but waits for room in a full bucket: see kv.ErrQueued.
func IsQueued(err error) bool { return errors.Is(err, kv.ErrQueued) }

// IgnoreQueued returns nil if IsQueued. It is for the changes without which a full store could not be read or emptied, and
// which a crash may undo.
func IgnoreQueued(err error) error {
	if IsQueued(err) {
		return nil
	}
	return err
}

// DroppedSegment is a segment whose record DropSegment has deleted, with the chunks in its directory.
type DroppedSegment struct {
	fsapi.Segment
	Chunks []fsapi.ChunkID
}

// NeededAfterCrash returns those of the dropped segments that a file would lack if s went back to the earlier state durable,
// unless that file has been deleted in s. A file that was overwritten or replaced under its name does not count as deleted.
// It scans all extents and directory entries of durable.
func NeededAfterCrash(ctx context.Context, s *Store, durable kv.Reader, dropped []DroppedSegment) (_ map[fsapi.SegmentID]bool, err error) {
	now, err := s.engine.Snapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, now.Close()) }()
	needed := map[fsapi.SegmentID]bool{}
	keepIfExists := func(key []byte, segments map[fsapi.SegmentID]bool) error {
		if len(segments) == 0 {
			return nil
		}
		_, exists, err := now.Get(key)
		for id := range segments {
			needed[id] = needed[id] || exists
		}
		return err
	}
	byChunk, byInode := segmentsByKey{}, segmentsByKey{}
	for _, seg := range dropped {
		_, recorded, err := durable.Get(segmentKey(nil, tabSegment, seg.ID))
		if err != nil {
			return nil, err
		}
		needed[seg.ID] = len(seg.Chunks) == 0 // its directory is unreadable
		for i := range seg.Chunks {
			key := chunkKey(nil, tabChunk, seg.Volume, &seg.Chunks[i])
			c, ok, err := getChunk(durable, key)
			if err != nil {
				return nil, err
			}
			// The batches after durable are stored one by one, so a newer segment may yet become a chunk's location.
			if !recorded || !ok || c.Loc.Segment == seg.ID {
				byChunk.add(key, seg.ID)
			}
		}
	}
	for key, segments := range byChunk { // a chunk that is still in use has only moved
		if err := keepIfExists([]byte(key), segments); err != nil {
			return nil, err
		}
	}
	err = scanAll(ctx, durable, []byte{tabExtent}, func(k, v []byte) error {
		e, err := decodeExtent(k, v)
		if err != nil || e.Kind != fsapi.ExtentData {
			return err
		}
		inode, segments := inoKey(nil, tabInode, keyVolume(k), keyIno(k)), byChunk[string(chunkKey(nil, tabChunk, keyVolume(k), &e.Chunk))]
		for id := range segments {
			byInode.add(inode, id)
		}
		return keepIfExists(inode, segments)
	})
	if err != nil {
		return nil, err
	}
	return needed, scanAll(ctx, durable, []byte{tabDentry}, func(k, v []byte) error {
		d, err := decodeDentry(k, v)
		if err != nil {
			return err
		}
		return keepIfExists(k, byInode[string(inoKey(nil, tabInode, keyVolume(k), d.Ino))])
	})
}

// segmentsByKey has the segments on which each of some records depends.
type segmentsByKey map[string]map[fsapi.SegmentID]bool

func (m segmentsByKey) add(key []byte, id fsapi.SegmentID) {
	if m[string(key)] == nil {
		m[string(key)] = map[fsapi.SegmentID]bool{}
	}
	m[string(key)][id] = true
}
