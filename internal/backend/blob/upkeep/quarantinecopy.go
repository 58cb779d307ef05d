package upkeep

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Quarantined segments have no record by which a job could move them off a leaving drive. The orphan sweep copies them, byte
// for byte, since their key may be missing or some frames damaged. The originals stay. So do the segments of another store,
// whose metadata names that drive.

// isLeaving reports whether a drive is being emptied or replaced, reachable or not.
func (gc *collector) isLeaving(id fsapi.DriveID) bool {
	return gc.o.Drives.State(id).Leaving() || gc.o.ReplacementOf(id) != 0
}

// isCopiedOff reports whether a drive that stays has a copy of what one drive has of a quarantined segment.
func (gc *collector) isCopiedOff(q *meta.Quarantine, from fsapi.DriveID) bool {
	to := q.CopiedTo[from]
	_, has := q.Bytes[to]
	return has && !gc.isLeaving(to) && gc.o.Drives.State(to).Readable()
}

// LeftBehind is the quarantined data, in bytes, that would leave the store together with a drive.
type LeftBehind struct {
	Pending int64 // an evacuation or replacement copies it
	Stuck   int64 // it cannot be read, or no other drive takes it
	Foreign int64 // it is another store's
}

// Total returns the sum.
func (l LeftBehind) Total() int64 { return l.Pending + l.Stuck + l.Foreign }

// QuarantinedOn returns what the sweeps have found on a drive, and have not copied off it. It scans the quarantine records.
func (gc *collector) QuarantinedOn(ctx context.Context, id fsapi.DriveID) (left LeftBehind, err error) {
	var records []meta.Quarantine
	err = gc.o.Meta.Quarantined(ctx, func(_ fsapi.SegmentID, q meta.Quarantine) {
		if q.Bytes[id] > 0 {
			records = append(records, q)
		}
	})
	for i := range records {
		q := &records[i]
		switch to, tried := q.CopiedTo[id]; {
		case q.Cause == meta.CauseForeign:
			left.Foreign += q.Bytes[id]
		case tried && to == 0 && q.Cause == meta.CauseCrash: // it gives way to a lack of space anyway, and stays on the old disk
		case tried && to == 0:
			left.Stuck += q.Bytes[id]
		case !gc.isCopiedOff(q, id):
			left.Pending += q.Bytes[id]
		}
	}
	return left, err
}

// QuarantineDeadOn does now what GC would do later with the dead segments on a drive that are kept for an undo. Call it
// before the drive is retired, which takes it out of their records.
func (gc *collector) QuarantineDeadOn(ctx context.Context, id fsapi.DriveID) error {
	only := map[fsapi.SegmentID]bool{}
	err := gc.index.each(ctx, fsapi.SegmentID{}, never, []segmentClass{classDead}, func(s meta.SegmentUse) bool {
		if hasPartOn(&s.Segment, id) && gc.index.kept.Load().has(s.ID) {
			only[s.ID] = true
		}
		return true
	})
	if err == nil && len(only) > 0 {
		_, err = gc.Collect(ctx, GCOptions{SkipDelay: true, only: only})
	}
	return err
}

// EvacuateQuarantine copies the quarantined data off a drive that is about to be forgotten, or rebuilds it if the drive is dead.
// That takes a sweep, unless there is none. It fails if the drive works, and trying again may copy more.
func (gc *collector) EvacuateQuarantine(ctx context.Context, id fsapi.DriveID) (LeftBehind, error) {
	t, err := gc.o.Meta.Timeline(ctx)
	if err != nil {
		return LeftBehind{}, err
	}
	left, err := gc.QuarantinedOn(ctx, id)
	if err != nil {
		return left, err
	}
	sweepDue, _ := gc.dues.get(id)
	mayHaveUnknown := sweepDue || t.Awaits(id)
	if !mayHaveUnknown && left.Pending+left.Stuck == 0 {
		return left, nil
	}
	s := gc.newOrphanSweep(GCOptions{})
	s.evacuated = id
	_, sweepErr := s.run(ctx) // it may be that of an unrelated drive
	if left, err = gc.QuarantinedOn(ctx, id); err != nil {
		return left, err
	}
	unexamined := t.Awaits(id) && !slices.Contains(s.listed, id)
	works := gc.o.Drives.State(id).Readable() || slices.Contains(s.listed, id)
	canCopyMore := works && !gc.o.Preserved(id)
	leftToCopy := left.Pending > 0 || unexamined
	if canCopyMore && leftToCopy {
		return left, errors.Join(fsapi.Errorf(fsapi.Busy, "the drive's quarantined data could not be copied yet (see 'strake quarantine list')"), s.copyErr, sweepErr)
	}
	return left, gc.o.Meta.Sync(ctx)
}

func (s *orphanSweep) leaves(id fsapi.DriveID) bool { return id == s.evacuated || s.isLeaving(id) }

// copyOffLeavingDrives copies the quarantined segments that the listing has found.
func (s *orphanSweep) copyOffLeavingDrives(ctx context.Context) error {
	if s.adoptOnly || !slices.ContainsFunc(slices.Concat(s.listed, s.unlisted), s.leaves) {
		return nil
	}
	for _, id := range sortedIDs(s.orphans) {
		o, err := s.loadOrphan(ctx, s.orphans[id])
		if err != nil {
			return err
		}
		if !o.quarantined || o.quarantine.Cause == meta.CauseForeign {
			continue
		}
		for _, from := range slices.Sorted(maps.Keys(o.quarantine.Bytes)) {
			if err := s.copyOff(ctx, o, from); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyOff copies what one drive has of a segment if that is necessary, and records the outcome.
func (s *orphanSweep) copyOff(ctx context.Context, o *orphan, from fsapi.DriveID) error {
	q := o.quarantine
	if !s.leaves(from) || s.isCopiedOff(&q, from) {
		return nil
	}
	parts := slices.DeleteFunc(slices.Clone(o.parts), func(p adopt.Part) bool { return p.Drive != from })
	if replicas := o.parts.Replicas(); len(parts) == 0 && len(replicas) > 0 { // the drive is dead, and any replica will do
		parts = replicas[:1]
	}
	var to fsapi.DriveID
	var err error
	if len(parts) == 0 {
		to, err = s.rebuildShard(ctx, o, s.o.ReplacementOf(from))
	}
	for i := 0; i < len(parts) && err == nil; i++ {
		if to, err = s.copyPart(ctx, o, &parts[i], s.o.ReplacementOf(from)); errors.Is(err, fsapi.NoSpace) {
			to, err = s.copyPart(ctx, o, &parts[i], 0)
		}
	}
	switch {
	case ctx.Err() != nil:
		return ctxErr(ctx)
	case fsapi.IsInaccessible(err):
		s.copyErr, s.report.Unfinished = err, true
		return nil
	case err != nil: // the owner is told, and each sweep tries again
		s.o.Log.Warn("quarantined data cannot be copied off a drive", "segment", o.id, "drive", from, "err", err)
	}
	q.Bytes, q.CopiedTo = s.bytesOf(o.parts, q.Bytes), map[fsapi.DriveID]fsapi.DriveID{}
	maps.Copy(q.CopiedTo, o.quarantine.CopiedTo)
	q.CopiedTo[from] = to
	return s.putQuarantine(ctx, o, q)
}

// copyPart gives a staying drive a copy of p, adds that to o.parts, and returns the drive. replacement may be 0.
func (s *orphanSweep) copyPart(ctx context.Context, o *orphan, p *adopt.Part, replacement fsapi.DriveID) (fsapi.DriveID, error) {
	twins := slices.DeleteFunc(slices.Clone(o.parts), func(t adopt.Part) bool { return t.Blob.Name != p.Blob.Name || t.Drive == p.Drive })
	digest, err := drive.DigestOf(ctx, p.On, p.Blob.Name)
	for i := 0; i < len(twins) && fsapi.IsDamage(err); i++ {
		p = &twins[i]
		digest, err = drive.DigestOf(ctx, p.On, p.Blob.Name)
	}
	if err != nil {
		return 0, err
	}
	to, err := s.chooseTarget(ctx, o, p, replacement)
	if err != nil {
		return 0, err
	}
	if err := drive.CopyVerified(ctx, p.On, p.Blob, digest, to, p.Blob.Name); err != nil {
		return 0, err
	}
	copied := *p
	if copied.On, copied.Drive = to, to.Info().ID; !o.parts.IsOn(copied.Drive) {
		o.parts = append(o.parts, copied)
	}
	return copied.Drive, s.limiter.Wait(ctx, p.Size)
}

// rebuildShard is copyPart for the shard of a dead drive.
func (s *orphanSweep) rebuildShard(ctx context.Context, o *orphan, replacement fsapi.DriveID) (fsapi.DriveID, error) {
	found, err := s.adopter.Examine(ctx, o.parts)
	if err != nil {
		return 0, err
	}
	seg := found.AsDropped().Segment
	i := slices.IndexFunc(seg.Copies, func(c fsapi.Placement) bool { return slices.Contains(c.Drives, 0) })
	if i < 0 { // an interrupted sweep has rebuilt it
		return o.parts[0].Drive, nil
	}
	c, p := &seg.Copies[i], o.parts[0]
	p.Index = slices.Index(c.Drives, 0)
	p.Size = blob.PartSize(seg.Size, c, p.Index)
	p.Blob = drive.Blob{Name: blob.PartName(seg.ID, c, p.Index), Size: p.Size}
	to, err := s.chooseTarget(ctx, o, &p, replacement)
	if err != nil {
		return 0, err
	}
	if err := s.o.Store.CopyPart(ctx, &seg, c, p.Index, to); err != nil {
		return 0, err
	}
	p.On, p.Drive = to, to.Info().ID
	o.parts = append(o.parts, p)
	return p.Drive, nil
}

// chooseTarget prefers a further drive of the same tier, then one that has the part already, and then another tier.
func (s *orphanSweep) chooseTarget(ctx context.Context, o *orphan, p *adopt.Part, replacement fsapi.DriveID) (drive.Drive, error) {
	if s.o.Drives.State(replacement).Writable() && !o.parts.IsOn(replacement) {
		return s.o.Drives.Drive(replacement)
	}
	request := blob.PlacementRequest{Tier: p.On.Info().Tier, Desired: 1, Min: 1, BytesPerDrive: p.Size, Avoid: []fsapi.DriveID{s.evacuated}}
	var twin drive.Drive
	for _, other := range o.parts {
		if s.leaves(other.Drive) {
			continue
		}
		if request.SameCopy = append(request.SameCopy, other.Drive); other.Blob.Name == p.Blob.Name {
			twin = other.On
		}
	}
	drives, err := s.o.Drives.Place(ctx, request)
	switch {
	case err == nil:
		return drives[0], nil
	case twin != nil:
		return twin, nil
	case p.IsShard: // a record has all shards on one tier
		return nil, err
	}
	for _, request.Tier = range fsapi.Tiers() {
		if drives, err := s.o.Drives.Place(ctx, request); err == nil {
			return drives[0], nil
		}
	}
	return nil, err
}
