package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// Bounds of the lists of lost data.
const (
	onlySegments = 100 // in api.OnlyHere.Listed
	onlyFiles    = 8   // for each of these segments
	maxLostFiles = 1_000_000
)

// onlyOnDrive lists the files that cannot be read without a drive, whether or not it still works.
func (h *Drives) onlyOnDrive(ctx context.Context, req api.DriveOnlyReq) (api.LostFiles, error) {
	id := h.drives.ByName(req.Name)
	if id == 0 {
		return api.LostFiles{}, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", req.Name)
	}
	return h.onlyOn(ctx, id, req.Limit)
}

func (h *Drives) onlyOn(ctx context.Context, id fsapi.DriveID, limit int) (api.LostFiles, error) {
	return h.FilesOf(ctx, limit, func(fn func(meta.SegmentUse) bool) error { return h.upkeep.EachLostWithout(ctx, id, fn) })
}

// lostFiles lists the files of the data that status counts as lost.
func (h *Drives) lostFiles(ctx context.Context, req api.LostReq) (api.LostFiles, error) {
	at, bad := h.drives.Places(), map[fsapi.SegmentID][]fsapi.DriveID{}
	if err := h.upkeep.EachBad(ctx, func(s *meta.SegmentState, _ int64, on []fsapi.DriveID) { bad[s.ID] = on }); err != nil {
		return api.LostFiles{}, err
	}
	return h.FilesOf(ctx, req.Limit, func(fn func(meta.SegmentUse) bool) error {
		return h.meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
			if s.LiveBytes == 0 || redundancy.PossiblyReadable(s.Copies, at, bad[s.ID]) {
				return true
			}
			return fn(s)
		})
	})
}

// FilesOf sums the segments that the iterator each yields, and lists up to limit of the files that use them.
func (h *Drives) FilesOf(ctx context.Context, limit int, each func(func(meta.SegmentUse) bool) error) (api.LostFiles, error) {
	out := api.LostFiles{OnlyHere: api.OnlyHere{Listed: []api.OnlySegment{}}, Files: []api.LostFile{}}
	if limit = cmp.Or(limit, api.LostFilesLimit); limit < 0 || limit > maxLostFiles {
		return out, fsapi.Errorf(fsapi.Invalid, "limit %d: want 1 to %d", limit, maxLostFiles)
	}
	segments, listed := map[fsapi.SegmentID]bool{}, map[fsapi.SegmentID]int{}
	err := each(func(s meta.SegmentUse) bool {
		segments[s.ID] = true
		out.Segments++
		out.Bytes += s.LiveBytes
		if len(out.Listed) < onlySegments {
			one := api.OnlySegment{Segment: s.ID.String(), Files: []string{}}
			if v := h.volumes.ByID(s.Volume); v != nil {
				one.Volume = v.Name()
			}
			listed[s.ID] = len(out.Listed)
			out.Listed = append(out.Listed, one)
		}
		return true
	})
	if err != nil {
		return out, err
	}
	err = h.meta.FilesInSegments(ctx, segments, func(f meta.AffectedFile) bool {
		if out.More = len(out.Files) == limit; out.More {
			return false
		}
		out.Files = append(out.Files, lostFile(&f))
		for _, id := range f.Segments {
			if i, ok := listed[id]; ok && len(out.Listed[i].Files) < onlyFiles {
				out.Listed[i].Files = append(out.Listed[i].Files, f.Path)
			}
		}
		return true
	})
	return out, err
}

func lostFile(f *meta.AffectedFile) api.LostFile {
	return api.LostFile{Volume: f.Volume, Path: f.Path, Snapshot: f.Snapshot, Trashed: f.Trashed, Retained: f.Retained, Bytes: f.Bytes}
}

// RetainedOn keeps a forced drive removal from bypassing retention. The iterator each yields the segments that
// would be lost with the drives ids. RetainedOn fails with fsapi.Immutable if one of the drives can still read
// such data of a file under retention; what names the drives, and advice explains how to move the data. Otherwise
// it returns a note that names the retained files which are already lost, or "".
func (h *Drives) RetainedOn(
	ctx context.Context, ids []fsapi.DriveID, each func(func(meta.SegmentUse) bool) error, what, advice string,
) (note string, err error) {
	segments := map[fsapi.SegmentID]bool{}
	var lost, readable api.LostFiles
	err = each(func(s meta.SegmentUse) bool {
		segments[s.ID] = true
		return true
	})
	retainedErr := h.upkeep.EachFileUnderRetention(ctx, ids, segments, func(f meta.AffectedFile, canRead bool) bool {
		list := &lost
		if canRead {
			list = &readable
		}
		if list.More = len(list.Files) == drives.MaxFilesInMessage; !list.More {
			list.Files = append(list.Files, lostFile(&f))
		}
		return !readable.More
	})
	err = cmp.Or(err, retainedErr)
	answers := func(id fsapi.DriveID) bool {
		_, err := h.drives.Capacity(ctx, id)
		return err == nil
	}
	switch {
	case len(readable.Files) > 0:
		return "", fsapi.Errorf(fsapi.Immutable, "%s still answers, and has the only copy of files under retention:%s\n--lose does not give these up: %s",
			what, drives.FileLines(&readable, "strake drive only NAME"), advice)
	case err != nil && (ctx.Err() != nil || slices.ContainsFunc(ids, answers)): // damaged metadata must not keep a dead drive in the store
		return "", fsapi.Errorf(fsapi.KindOf(err), "%s still answers, and may have the only copy of files under retention: %s: %w", what, advice, err)
	case len(lost.Files) == 0:
		return "", nil
	}
	return "files under retention have lost data:" + string(drives.FileLines(&lost, "strake fsck --online")), nil
}
