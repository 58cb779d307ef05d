package recovery

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// surveyContent sets s.Gone and s.Unchecked. It lists the drives, and writes nothing to them.
func (r *rebuild) surveyContent(ctx context.Context, s *staged, reachable []drive.Drive) error {
	listed := map[fsapi.DriveID]bool{}
	found := map[fsapi.SegmentID]storedParts{}
	for _, d := range reachable {
		listed[d.Info().ID] = listParts(ctx, d, found) == nil
	}
	gone, unchecked := map[fsapi.SegmentID]bool{}, map[fsapi.SegmentID]bool{}
	err := s.meta.Segments(ctx, fsapi.SegmentID{}, func(seg meta.SegmentUse) bool {
		unlisted := func(c fsapi.Placement) bool {
			return slices.ContainsFunc(c.Drives, func(id fsapi.DriveID) bool { return id != 0 && !listed[id] })
		}
		switch {
		case seg.LiveBytes == 0 || found[seg.ID].suffice(&seg.Segment):
		case slices.ContainsFunc(seg.Copies, unlisted):
			unchecked[seg.ID] = true
		default:
			gone[seg.ID] = true
		}
		return true
	})
	if err != nil {
		return err
	}
	if err := s.meta.FilesInSegments(ctx, gone, s.Gone.addAffected); err != nil {
		return err
	}
	return s.meta.FilesInSegments(ctx, unchecked, s.Unchecked.addAffected)
}

func (l *FileList) addAffected(f meta.AffectedFile) bool {
	if f.Trashed {
		f.Volume += ", in the trash"
	}
	l.add(f.Path, f.Volume)
	return true
}

// storedParts are the blobs of a segment that a listing has found.
type storedParts struct {
	replica bool
	shards  []int // distinct indexes
}

func (p storedParts) suffice(seg *fsapi.Segment) bool {
	return p.replica || slices.ContainsFunc(seg.Copies, func(c fsapi.Placement) bool { return c.Sharded() && len(p.shards) >= c.K })
}

func listParts(ctx context.Context, d drive.Drive, found map[fsapi.SegmentID]storedParts) error {
	note := func(b drive.Blob) error {
		if id, err := blob.ParseSegmentName(b.Name); err == nil {
			found[id] = storedParts{replica: true}
		} else if id, index, err := blob.ParseShardName(b.Name); err == nil && !slices.Contains(found[id].shards, index) {
			found[id] = storedParts{found[id].replica, append(found[id].shards, index)}
		}
		return nil
	}
	if err := d.List(ctx, blob.SegmentPrefix, "", note); err != nil {
		return err
	}
	return d.List(ctx, blob.ShardPrefix, "", note)
}
