package upkeep

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// probeTimeout is how long a drive may take to show that it still has a segment. A disk may have
// to spin up.
const probeTimeout = time.Minute

// EachFileUnderRetention calls fn, until it returns false, for each file under retention (WORM) with data in the segments. readable
// means that one of the drives can still read some of that data. The drives are probed regardless of their recorded
// state, which an administrator could change to evade retention.
func (m *copyManager) EachFileUnderRetention(ctx context.Context, drives []fsapi.DriveID, segments map[fsapi.SegmentID]bool, fn func(f meta.AffectedFile, readable bool) bool) error {
	p := &segmentProber{u: m, drives: slices.Clone(drives), found: map[fsapi.SegmentID]bool{}}
	err := m.o.Meta.FilesInSegments(ctx, segments, func(f meta.AffectedFile) bool {
		return !f.Retained || fn(f, slices.ContainsFunc(f.Segments, func(id fsapi.SegmentID) bool { return p.canReadSegment(ctx, id) }))
	})
	return errors.Join(err, p.err, ctx.Err()) // a probe that was cancelled proves nothing
}

// segmentProber finds out which segments some drives can still read.
type segmentProber struct {
	u      *copyManager
	drives []fsapi.DriveID          // without those that timed out
	found  map[fsapi.SegmentID]bool // of the segments that were probed
	err    error                    // of reading the metadata
}

func (p *segmentProber) canReadSegment(ctx context.Context, id fsapi.SegmentID) bool {
	if found, known := p.found[id]; known {
		return found
	}
	seg, err := p.u.o.Meta.Segment(ctx, id)
	if err != nil {
		p.err = err
		return false
	}
	found := false
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for part, d := range c.Drives {
			found = found || slices.Contains(p.drives, d) && p.canReadBlob(ctx, d, blob.PartName(id, c, part))
		}
	}
	p.found[id] = found
	return found
}

// canReadBlob reports whether a blob can be read from a drive. Stat alone misses a failing disk, and
// ReadAt alone may be answered by a cache.
func (p *segmentProber) canReadBlob(ctx context.Context, id fsapi.DriveID, name string) bool {
	d, err := p.u.o.Drives.Drive(id)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if _, err = d.Stat(ctx, name); err == nil {
		_, err = d.ReadAt(ctx, name, 0, make([]byte, 1))
	}
	if ctx.Err() != nil || errors.Is(err, fsapi.TimedOut) {
		p.drives = slices.DeleteFunc(p.drives, func(o fsapi.DriveID) bool { return o == id })
	}
	return err == nil
}
