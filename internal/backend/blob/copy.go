package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// FillCopy writes the missing parts of a wanted copy to drives that store no part of it and are not in avoid. It
// returns only the new parts, possibly together with an error if some are still missing. It records nothing: the caller
// must record the parts or remove them with a Deleter.
func (pi *partIO) FillCopy(ctx context.Context, seg *fsapi.Segment, spec fsapi.CopySpec, avoid []fsapi.DriveID) (fsapi.Placement, error) {
	c := seg.FindCopy(spec)
	if c == nil {
		c = &fsapi.Placement{Tier: spec.Tier, K: spec.K, M: spec.M, Drives: make([]fsapi.DriveID, spec.K+spec.M)}
	}
	slots := missingSlots(c, spec)
	none := fsapi.Placement{Tier: spec.Tier, K: spec.K, M: spec.M}
	if len(slots) == 0 {
		return none, nil
	}
	drives, placed, err := pi.placing.place(ctx, pi.o.Drives, seg.ID, PlacementRequest{
		Tier: spec.Tier, Desired: len(slots), Min: 1, BytesPerDrive: driveBytes(spec, seg.Size), SameCopy: drivesOfCopy(c), OtherTiers: drivesOnOtherTiers(seg, c.Tier), Avoid: avoid,
		RoundRobin: len(pi.dispatch.workersFor(ctx)) > 0, Slow: pi.o.slowDrives(""),
	})
	if err == nil {
		defer placed()
		err = pi.checkShardsCanReplace(seg, spec, c, drives)
	}
	if err != nil {
		return none, err
	}
	allowed, endTurn := pi.hedger.takeTurn(ctx, drives)
	defer endTurn()
	waits := len(allowed) < len(drives)
	if waits && (len(allowed) == 0 || c.Sharded() && !c.Readable()) { // new shards are of use only together
		return none, ErrSlowDriveBusy
	}
	want := len(slots)
	slots, drives = matchSlots(seg, c, slots, allowed)
	short := want - len(drives)
	writers, err := pi.writeParts(ctx, seg, c, slots, drives, false)
	if err != nil {
		return none, err
	}
	added := writtenCopy(spec, writers)
	err = joinPartErrors(writers)
	if err == nil && waits {
		err = ErrSlowDriveBusy
	}
	if err == nil && short > 0 {
		err = fsapi.Errorf(fsapi.NoSpace, "segment %v should have %d more drives of tier %s than can take it", seg.ID, short, spec.Tier)
	}
	return added, err
}

// matchSlots assigns each drive a slot of a copy, so that no shard's name collides with a shard of another layout of
// the segment on that drive. It omits drives that fit no slot.
func matchSlots(seg *fsapi.Segment, c *fsapi.Placement, slots []int, drives []drive.Drive) ([]int, []drive.Drive) {
	if !c.Sharded() {
		return slots[:len(drives)], drives
	}
	taken := make([]int, len(slots)) // index of the drive plus one; 0 if free
	for i := range drives {
		augmentMatching(i, make([]bool, len(slots)), taken, func(drive, slot int) bool {
			return !seg.HasPartOn(true, slots[slot], drives[drive].Info().ID)
		})
	}
	var n []int
	var on []drive.Drive
	for slot, i := range taken {
		if i > 0 {
			n, on = append(n, slots[slot]), append(on, drives[i-1])
		}
	}
	return n, on
}

// augmentMatching finds a slot for drive i, reassigning others if necessary (Kuhn, 1955).
func augmentMatching(i int, seen []bool, taken []int, fits func(drive, slot int) bool) bool {
	for slot := range taken {
		if seen[slot] || !fits(i, slot) {
			continue
		}
		seen[slot] = true
		if taken[slot] == 0 || augmentMatching(taken[slot]-1, seen, taken, fits) {
			taken[slot] = i + 1
			return true
		}
	}
	return false
}

// missingSlots returns the indexes of a copy's missing shards, or one arbitrary number per missing replica.
func missingSlots(c *fsapi.Placement, spec fsapi.CopySpec) []int {
	var slots []int
	if !c.Sharded() {
		for i := c.Count(); i < spec.Replicas; i++ {
			slots = append(slots, i)
		}
		return slots
	}
	for i, d := range c.Drives {
		if d == 0 {
			slots = append(slots, i)
		}
	}
	return slots
}

func drivesOfCopy(c *fsapi.Placement) []fsapi.DriveID {
	var ids []fsapi.DriveID
	for _, d := range c.Drives {
		if d != 0 {
			ids = append(ids, d)
		}
	}
	return ids
}

// drivesOnOtherTiers returns the drives of a segment's copies on other tiers, ignoring surplus replicas.
func drivesOnOtherTiers(seg *fsapi.Segment, tier string) (ids []fsapi.DriveID) {
	for i := range seg.Copies {
		if c := &seg.Copies[i]; c.Tier != tier {
			on := drivesOfCopy(c)
			if w := slices.IndexFunc(seg.Want, c.MatchesLayout); w >= 0 {
				on = on[:min(len(on), seg.Want[w].Width())]
			}
			ids = append(ids, on...)
		}
	}
	return ids
}

func joinPartErrors(writers []*partWriter) error {
	var errs []error
	for _, r := range writers {
		if r != nil && r.err != nil {
			errs = append(errs, r.err)
		}
	}
	if len(errs) == 0 {
		return nil
	}
	return fsapi.Wrap(fsapi.KindOf(errs[0]), errors.Join(errs...), "copy a segment")
}

// CopyPart writes the n-th replica or shard of a copy from the best source to a drive that stores no part of the copy.
// It records nothing.
func (pi *partIO) CopyPart(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, n int, to drive.Drive) error {
	writers, err := pi.writeParts(ctx, seg, c, []int{n}, []drive.Drive{to}, false)
	if err != nil {
		return err
	}
	return joinPartErrors(writers)
}

// replacePart is like CopyPart, but replaces a bad part from the other parts. The old blob, most of whose frames may be
// intact, stays until the new one is durable.
func (pi *partIO) replacePart(ctx context.Context, seg fsapi.Segment, copyIndex, n int, on drive.Drive) error {
	seg.Copies = fsapi.CloneCopies(seg.Copies)
	c := &seg.Copies[copyIndex]
	if c.Drives[n] = 0; !c.Sharded() {
		c.Drives = drivesOfCopy(c)
	}
	if !slices.ContainsFunc(seg.Copies, func(c fsapi.Placement) bool { return c.Readable() }) {
		return fsapi.Wrap(fsapi.Corrupt, ErrNoIntactCopy, "repair segment "+seg.ID.String())
	}
	writers, err := pi.writeParts(ctx, &seg, c, []int{n}, []drive.Drive{on}, true)
	if err != nil {
		return err
	}
	return joinPartErrors(writers)
}

// ChooseNewDrive picks a new drive for a part that must leave a drive in avoid, separated from the copy's other parts.
func (pi *partIO) ChooseNewDrive(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, avoid []fsapi.DriveID) (drive.Drive, error) {
	spec := fsapi.CopySpec{Tier: c.Tier, K: c.K, M: c.M, Replicas: 1}
	if c.Sharded() {
		spec.Replicas = 0
	}
	others := slices.DeleteFunc(drivesOfCopy(c), func(d fsapi.DriveID) bool { return slices.Contains(avoid, d) })
	ds, err := pi.o.Drives.Place(ctx, PlacementRequest{
		Tier: c.Tier, Desired: 1, Min: 1, BytesPerDrive: driveBytes(spec, seg.Size), SameCopy: others, OtherTiers: drivesOnOtherTiers(seg, c.Tier), Avoid: avoid,
		RoundRobin: len(pi.dispatch.workersFor(ctx)) > 0, Slow: pi.o.slowDrives(""),
	})
	if err != nil {
		return nil, err
	}
	return ds[0], nil
}

// PartName returns the blob name of the n-th replica or shard of a copy.
func PartName(id fsapi.SegmentID, c *fsapi.Placement, n int) string {
	return blobName(id, c.Sharded(), n)
}

// PartSize returns the blob size in bytes of the n-th replica or shard of a copy, for a segment of size bytes.
func PartSize(size int64, c *fsapi.Placement, n int) int64 {
	if !c.Sharded() {
		return size
	}
	return erasure.For(c.K, c.M, size).BlobSize(n)
}

// writeParts writes slots of a copy to drives. Shards are rebuilt from the copy's other shards if enough exist;
// anything else is written from an in-memory image whose frames have all been verified (verified reads, D8). The result
// has each part's outcome; an error means that no source was usable. The work is delegated to a node if possible,
// except for replacements: no grant allows them.
func (pi *partIO) writeParts(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, slots []int, drives []drive.Drive, replace bool) (writers []*partWriter, err error) {
	a := &copyAttempt{pi: pi, seg: seg, targets: drives}
	defer func() { a.end(ctx, writers, err) }()
	if !replace && pi.dispatch.delegate(ctx, seg, func(p *taskPlanner) *taskDraft { return p.planWrite(c, slots, drives) }) {
		return writtenTo(c, slots, drives), nil
	}
	if c.Sharded() && c.Readable() {
		writers, err := pi.rebuildShards(ctx, a, seg, c, slots, drives, replace)
		if err == nil {
			pi.adoptExistingParts(ctx, seg, c, writers)
		}
		if err == nil || ctx.Err() != nil {
			return writers, err
		}
		pi.o.Log.Warn("shards cannot be rebuilt from the others; trying other copies", "segment", seg.ID, "err", err)
	}
	writers, err = pi.copyImage(ctx, a, seg, c, slots, drives, replace)
	pi.adoptExistingParts(ctx, seg, c, writers)
	return writers, err
}

// writtenTo builds the result of a writeParts that fully succeeded.
func writtenTo(c *fsapi.Placement, slots []int, drives []drive.Drive) []*partWriter {
	writers := make([]*partWriter, max(len(drives), c.K+c.M))
	for i, d := range drives {
		if c.Sharded() {
			i = slots[i]
		}
		writers[i] = &partWriter{d: d}
	}
	return writers
}

// copyImage loads and verifies the whole segment, and writes the parts from it.
func (pi *partIO) copyImage(ctx context.Context, a *copyAttempt, seg *fsapi.Segment, c *fsapi.Placement, slots []int, drives []drive.Drive, replace bool) ([]*partWriter, error) {
	img, err := pi.loadImage(ctx, a, seg, c.Tier)
	if err != nil {
		return nil, err
	}
	defer img.free()
	if c.Sharded() {
		spec := fsapi.CopySpec{Tier: c.Tier, K: c.K, M: c.M}
		return pi.writeShards(ctx, seg.ID, img, spec, drives, slots, replace), nil
	}
	writers := make([]*partWriter, len(drives))
	var wg sync.WaitGroup
	for i, d := range drives {
		r := pi.newPartWriter(ctx, d, SegmentName(seg.ID), seg.Size, replace)
		writers[i] = r
		wg.Go(func() {
			if r.err == nil {
				r.err = img.writeTo(r.w)
			}
			r.finish(ctx, true)
		})
	}
	wg.Wait()
	return writers, nil
}

// adoptExistingParts counts a part as written if its blob already existed and verifies: an earlier attempt ended before
// recording it. Blobs that do not verify are left to the orphan sweep.
func (pi *partIO) adoptExistingParts(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, writers []*partWriter) {
	for n, r := range writers {
		if r == nil || r.err == nil || !errors.Is(r.err, fsapi.Exist) {
			continue
		}
		existing := fsapi.Placement{Tier: c.Tier, K: c.K, M: c.M, Drives: make([]fsapi.DriveID, max(len(writers), c.K+c.M))}
		existing.Drives[n] = r.d.Info().ID
		if pi.VerifyPart(ctx, seg, &existing, n) == nil {
			r.err = nil
		}
	}
}

// newPartWriter creates a blob on a drive. With replace, its commit atomically takes the place of the existing blob.
func (pi *partIO) newPartWriter(ctx context.Context, d drive.Drive, name string, size int64, replace bool) *partWriter {
	r := &partWriter{d: d}
	if replace {
		r.w, r.err = drive.Rewrite(ctx, d, name, size)
	} else {
		r.w, r.err = d.Create(ctx, name, size)
	}
	if r.err != nil {
		r.w = nil
	}
	return r
}

// rebuildShards reconstructs shards from the other shards of their copy.
func (pi *partIO) rebuildShards(ctx context.Context, a *copyAttempt, seg *fsapi.Segment, c *fsapi.Placement, slots []int, drives []drive.Drive, replace bool) ([]*partWriter, error) {
	src := pi.shardSource(seg.ID, seg.Size, c)
	if src.openErr != nil {
		return nil, src.openErr
	}
	if err := a.admit(src); err != nil {
		return nil, err
	}
	release, err := pi.dispatch.acquireLocalSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	writers := make([]*partWriter, c.K+c.M)
	out := make([]io.Writer, c.K+c.M)
	for i, n := range slots {
		writers[n] = pi.newPartWriter(ctx, drives[i], ShardName(seg.ID, n), PartSize(seg.Size, c, n), replace)
		out[n] = writers[n]
	}
	faults, err := src.r.Rebuild(ctx, out)
	if err == nil {
		src.recordFaults(faults)
		reportDamage(pi, src)
	}
	a.noteRead(src, err)
	finishAll(ctx, writers, err == nil)
	return writers, err
}

// finishAll commits or aborts all parts in parallel.
func finishAll(ctx context.Context, writers []*partWriter, commit bool) {
	var wg sync.WaitGroup
	for _, r := range writers {
		if r != nil {
			wg.Go(func() { r.finish(ctx, commit) })
		}
	}
	wg.Wait()
}

// ErrNoIntactCopy is the cause of a failure to copy or repair a segment whose reachable copies are damaged. Most of its
// frames may still be readable.
var ErrNoIntactCopy = errors.New("no reachable copy is intact")

// loadImage reads a whole segment from the first source that verifies completely, to write it to a tier.
func (pi *partIO) loadImage(ctx context.Context, a *copyAttempt, seg *fsapi.Segment, tier string) (*segmentImage, error) {
	img, err := pi.newImage(ctx, tier, seg.Size)
	if err != nil {
		return nil, err
	}
	var errs []error
	sources := pi.sources(seg.ID, locationOf(seg), 0)
	for _, src := range sources {
		err := a.admit(src)
		if err == nil {
			err = img.fill(seg.Size, func(off int64, p []byte) error { return src.readAt(ctx, off, p) })
		}
		if err == nil {
			err = pi.verifySource(ctx, seg, &imageSource{img, seg.ID})
		}
		if err == nil {
			reportDamage(pi, sources...)
			return img, nil
		}
		src.markBad(err)
		a.noteRead(src, err)
		errs = append(errs, fsapi.Wrap(fsapi.KindOf(err), err, src.String()))
		if ctx.Err() != nil {
			break
		}
	}
	img.free()
	if len(errs) == 0 {
		return nil, fsapi.Errorf(fsapi.Corrupt, "segment %v has no copies on record", seg.ID)
	}
	if err = errors.Join(errs...); slices.ContainsFunc(errs, fsapi.IsDamage) && !errors.Is(err, ErrNoKey) {
		err = fmt.Errorf("%w: %w", ErrNoIntactCopy, err)
	}
	return nil, fsapi.Wrap(fsapi.KindOf(errs[0]), err, "read segment "+seg.ID.String())
}

// reportDamage passes on the damage that a successful copy has met in its sources, so that they stop counting as intact.
func reportDamage(pi *partIO, sources ...segmentSource) {
	if pi.onDamage == nil {
		return
	}
	for _, src := range sources {
		pi.onDamage(slices.DeleteFunc(src.faults(), func(b BadPart) bool { return !fsapi.IsDamage(b.Err) }))
	}
}

// verifySource opens every frame of a segment. A small segment in a bucket is fetched with one request, instead of
// separate ones for header, footer, directory and frames.
func (pi *partIO) verifySource(ctx context.Context, seg *fsapi.Segment, src segmentSource) error {
	if src.cost().bucket && seg.Size <= pi.o.requestBytes() {
		img := &segmentImage{st: pi, onFree: func() {}}
		defer img.free()
		buf := pi.pool.Get(int(seg.Size))
		img.append(buf, len(buf.B))
		if size, err := src.size(ctx); err == nil && size == seg.Size && readLong(ctx, src, 0, buf.B) == nil {
			src = &bufferedSource{imageSource{img, seg.ID}, src}
		}
	}
	r, err := pi.openSegment(ctx, src, seg.ID)
	if err == nil {
		err = r.checkRecord(seg)
	}
	if err == nil {
		err = r.Verify(ctx)
	}
	return err
}

// imageSource is a segment in memory.
type imageSource struct {
	img *segmentImage
	id  fsapi.SegmentID
}

func (s *imageSource) readAt(_ context.Context, off int64, p []byte) error {
	if n, err := s.img.ReadAt(p, off); err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "it ends after %d of %d bytes at %d", n, len(p), off)
	}
	return nil
}

func (s *imageSource) stream(context.Context, int64, int64) (drive.Stream, error) {
	return nil, fsapi.NotSupported
}

func (s *imageSource) size(context.Context) (int64, error) { return s.img.size, nil }
func (s *imageSource) cost() readCost                      { return costOf(nil) }
func (s *imageSource) faults() []BadPart                   { return nil }
func (s *imageSource) markBad(error)                       {}
func (s *imageSource) String() string                      { return fmt.Sprintf("segment %v", s.id) }

// bufferedSource is an imageSource whose errors name the source that it was read from.
type bufferedSource struct {
	imageSource
	from segmentSource
}

func (s *bufferedSource) String() string { return s.from.String() }

// VerifyPart reads back the n-th part of a copy, bypassing caches, and verifies every frame of a replica or every block of a shard.
// It returns fsapi.Corrupt or fsapi.NotExist if the part is bad, which includes an unreadable sector. Any other error
// leaves its state unknown.
func (pi *partIO) VerifyPart(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, n int) error {
	if pi.dispatch.delegate(ctx, seg, func(p *taskPlanner) *taskDraft { return p.planCheck(c, n) }) {
		return nil
	}
	release, err := pi.dispatch.acquireLocalSlot(ctx)
	if err != nil {
		return err
	}
	defer release()
	ctx = drive.Uncached(ctx)
	d, err := pi.o.Drives.Drive(c.Drives[n])
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "verify segment "+seg.ID.String())
	}
	for range 2 { // a media error that does not recur is no bad sector
		if c.Sharded() {
			err = pi.verifyShard(ctx, seg, c, n, d)
		} else {
			err = pi.verifySource(ctx, seg, &replicaSource{id: seg.ID, driveID: d.Info().ID, d: d})
		}
		if !fsapi.IsMediaError(err) {
			return err
		}
	}
	return fsapi.Errorf(fsapi.Corrupt, "%w", err)
}

func (pi *partIO) verifyShard(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, n int, d drive.Drive) error {
	name := ShardName(seg.ID, n)
	wrap := func(err error) error {
		i := d.Info()
		return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("shard blob %s on drive %s (%v)", name, i.Name, i.ID))
	}
	st, err := d.Stat(ctx, name)
	if err != nil {
		return wrap(diagnose(ctx, d, err))
	}
	h := erasure.Header{Segment: seg.ID, Layout: erasure.For(c.K, c.M, seg.Size), Index: n}
	faults, err := pi.coder.Verify(ctx, h, st.Size, func(ctx context.Context, off int64, p []byte) error {
		return readFull(ctx, d, name, off, p)
	})
	for _, f := range faults {
		if err == nil || fsapi.IsDamage(err) { // an outage takes precedence
			err = f.Err
		}
	}
	if err != nil {
		return wrap(err)
	}
	return nil
}

// VerifyCopy reads back every replica of a copy, or every shard and the frames in them. It returns nil only if the copy
// is complete and intact (verify before evicting, D5). It returns fsapi.Busy for a copy in a bucket that has too often
// been found damaged.
func (pi *partIO) VerifyCopy(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement) (err error) {
	if pi.copyCost(c).bucket {
		if err := pi.wasted.bySource.Check(damagedSource{seg.ID, c.Tier}, pi.o.Clock.Now()); err != nil {
			return fsapi.Wrap(fsapi.Busy, err, "verify segment "+seg.ID.String())
		}
		defer func() { chargeDamage(pi, seg, c.Tier, err) }()
	}
	ctx = drive.Uncached(ctx)
	for n, id := range c.Drives {
		if id == 0 {
			return fsapi.Errorf(fsapi.NotExist, "segment %v lacks shard %d on tier %s", seg.ID, n, c.Tier)
		}
		if err := pi.VerifyPart(ctx, seg, c, n); err != nil {
			return err
		}
	}
	if !c.Sharded() || pi.dispatch.delegate(ctx, seg, func(p *taskPlanner) *taskDraft { return p.planCheckFrames(c) }) {
		return nil
	}
	return pi.verifyFrames(ctx, seg, c)
}

// verifyFrames opens every frame that a copy's shards hold.
func (pi *partIO) verifyFrames(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement) error {
	release, err := pi.dispatch.acquireLocalSlot(ctx)
	if err != nil {
		return err
	}
	defer release()
	return pi.verifySource(ctx, seg, pi.shardSource(seg.ID, seg.Size, c))
}
