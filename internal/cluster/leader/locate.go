package leader

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs"
)

// Locate implements local.Options.Locate. It adds the segment and drive locations that a node needs to read the
// extents of l directly, and returns false if the leader must serve the read. Such reads count for tiering like
// the leader's own.
func (s *Staging) Locate(ctx context.Context, l *vfs.Layout) bool {
	heat := s.blob().Options().Heat
	for i := range l.Extents {
		if !s.locate(ctx, l, &l.Extents[i]) {
			return false
		}
	}
	if !blob.IsScanning(ctx) {
		for i := range l.Segments {
			heat.Touch(l.Segments[i].ID)
		}
	}
	for i := range l.ReadAhead {
		if !s.locate(ctx, l, &l.ReadAhead[i]) {
			l.ReadAhead = l.ReadAhead[:i]
			break
		}
	}
	l.KeyringGeneration = s.nodes().n.Keys.Generation()
	return true
}

// locate adds the segment of an extent to l, and reports whether nodes can read it.
func (s *Staging) locate(ctx context.Context, l *vfs.Layout, e *fsapi.Extent) bool {
	seg, err := s.blob().Locate(ctx, l.Volume, e)
	if err != nil {
		return false
	}
	for _, known := range slices.Backward(l.Segments) {
		if known.ID == seg.ID {
			return true
		}
	}
	copies := blob.DirectCopies(seg.Copies, func(id fsapi.DriveID) bool { return s.addDrive(l, id) })
	if len(copies) == 0 {
		return false
	}
	l.Segments = append(l.Segments, vfs.SegmentLocation{ID: seg.ID, Size: seg.Size, Copies: copies})
	return true
}

// addDrive adds a drive to l, and reports whether nodes can read it.
func (s *Staging) addDrive(l *vfs.Layout, id fsapi.DriveID) bool {
	if slices.ContainsFunc(l.Drives, func(d vfs.DriveLocation) bool { return d.ID == id }) {
		return true
	}
	at, ok := driveLocation(s.nodes(), id)
	if ok {
		l.Drives = append(l.Drives, at)
	}
	return ok
}

// driveLocation returns where a drive is, if nodes can read it.
func driveLocation(ns *Nodes, id fsapi.DriveID) (at vfs.DriveLocation, ok bool) {
	on, spindown := servedBy(ns, id)
	if state := ns.o.Drives().Table.Set.State(id); !on.Answers() || !state.Readable() || state == drive.Suspect {
		return at, false
	}
	return vfs.DriveLocation{ID: id, Node: uint32(on.Number), Spindown: spindown}, true
}

// servedBy returns the node through which other nodes may access a drive directly, and whether the drive spins
// down. It returns nil if the drive is not on a node, or has rate limits or a cache, which only the leader
// applies.
func servedBy(ns *Nodes, id fsapi.DriveID) (on *Peer, spindown bool) {
	rec, _ := ns.o.Drives().Table.Record(id)
	if rec.Kind != drives.KindNode || rec.Rate != 0 || rec.RateSchedule != "" || rec.Calls != 0 || rec.Cache != 0 {
		return nil, false
	}
	name, _, _ := drives.SplitNodePath(rec.Where)
	on, _, _ = ns.peerByName(name)
	return on, rec.Spindown
}
