package recovery

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/readonly"
)

// surveyContent sets s.Gone and s.Unchecked. It lists the drives, and changes neither them nor the staged metadata.
func (r *rebuild) surveyContent(ctx context.Context, s *staged, reachable []drive.Drive) error {
	listed, found := readonly.Drives{}, map[fsapi.SegmentID]adopt.Parts{}
	for _, d := range reachable {
		segments, err := adopt.Find(ctx, []drive.Drive{d})
		if err != nil { // it counts as missing
			continue
		}
		listed[d.Info().ID] = d
		for id, parts := range segments {
			found[id] = append(found[id], parts...)
		}
	}
	hasUnlisted := func(c fsapi.Placement) bool {
		return slices.ContainsFunc(c.Drives, func(id fsapi.DriveID) bool { return id != 0 && listed[id] == nil })
	}
	unreadable := map[fsapi.SegmentID]*FileList{} // with the list that its files belong in
	err := s.meta.Segments(ctx, fsapi.SegmentID{}, func(seg meta.SegmentUse) bool {
		switch {
		case seg.LiveBytes == 0 || suffice(found[seg.ID], &seg.Segment):
		case slices.ContainsFunc(seg.Copies, hasUnlisted):
			unreadable[seg.ID] = &s.Unchecked
		default:
			unreadable[seg.ID] = &s.Gone
		}
		if hasDeadFrames := seg.LiveBytes < seg.Payload; !hasDeadFrames && unreadable[seg.ID] == nil {
			delete(found, seg.ID)
		}
		return true
	})
	if err != nil || len(unreadable) == 0 {
		return err
	}
	adoptable, err := adoptableChunks(ctx, s.meta, r.Keys, listed, found, unreadable)
	if err != nil {
		return err
	}
	for _, list := range []*FileList{&s.Gone, &s.Unchecked} {
		lacking := func(chunk fsapi.ChunkID, in fsapi.SegmentID) bool { return unreadable[in] == list && !adoptable[chunk] }
		add := func(f meta.AffectedFile) bool {
			f.Volume = r.volumeName(f.Volume)
			return list.addAffected(f)
		}
		if err := s.meta.FilesWithChunks(ctx, lacking, add); err != nil {
			return err
		}
	}
	return nil
}

// suffice reports whether a segment can be read from parts, if they are intact.
func suffice(parts adopt.Parts, seg *fsapi.Segment) bool {
	shards := map[string]bool{}
	for _, p := range parts {
		shards[p.Blob.Name] = true
	}
	return len(parts.Replicas()) > 0 || slices.ContainsFunc(seg.Copies, func(c fsapi.Placement) bool { return c.Sharded() && len(shards) >= c.K })
}

// adoptableChunks returns the chunks of m that candidates have besides their recorded segments, as after a
// compaction that m does not know of. It includes those of an unreadable segment that opens after all: a record loses
// the layout of its shards when all their drives are replaced.
func adoptableChunks(
	ctx context.Context, m *meta.Store, keys *keyring.Keyring, from readonly.Drives, candidates map[fsapi.SegmentID]adopt.Parts,
	unreadable map[fsapi.SegmentID]*FileList,
) (_ map[fsapi.ChunkID]bool, err error) {
	blobs, err := from.Blobs(m, keys, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, blobs.Close()) }()
	chunks := map[fsapi.ChunkID]bool{}
	for id, parts := range candidates {
		segment, err := parts.Open(ctx, blobs)
		if err != nil { // the plan must not count on it
			continue
		}
		for _, e := range segment.Directory() {
			if c, err := m.Chunk(ctx, e.Volume, e.Chunk); err == nil && (c.Loc.Segment != id || unreadable[id] != nil) {
				chunks[e.Chunk] = true
			}
		}
	}
	return chunks, ctx.Err()
}

func (l *FileList) addAffected(f meta.AffectedFile) bool {
	if f.Trashed {
		f.Volume += ", in the trash"
	}
	l.add(f.Path, f.Volume)
	return true
}
