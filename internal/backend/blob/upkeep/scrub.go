package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// BadPart is a replica or shard that is missing or damaged.
type BadPart struct {
	Segment   fsapi.SegmentID
	Drive     fsapi.DriveID
	Err       error // what is wrong with it
	Repaired  bool
	RepairErr error // why it could not be repaired
}

// ScrubReport is the result of Scrub.
type ScrubReport struct {
	Segments int
	Replicas int
	Bytes    int64 // read
	Archived int   // parts in an archive storage class, which are neither read nor considered bad
	Bad      []BadPart
}

// Scrub runs a JobScrub of all drives in the caller's goroutine, and returns its findings. If it could not read
// something, the error has fsapi.CodeOutage.
func (scrub *scrubber) Scrub(ctx context.Context, deep bool) (r ScrubReport, err error) {
	depth := "shallow"
	if deep {
		depth = "deep"
	}
	err = scrub.scrub(ctx, job.Unrecorded(JobScrub, depth), &r)
	return r, err
}

// scrubScope selects the parts to check and the depth.
type scrubScope struct {
	onlyDrive fsapi.DriveID   // 0: all drives
	deep      bool            // verify every frame, not just presence and size
	since     time.Time       // if set, parts written since are verified deeply, and no drive is skipped
	listings  *bucketListings // spares a request for each part in a bucket
	sample    *bucketSample   // nil: a deep scrub reads buckets whole
	cursor    *scrubCursor
}

func (sc scrubScope) covers(segment fsapi.SegmentID, on fsapi.DriveID) bool {
	return cmp.Or(sc.onlyDrive, on) == on && sc.cursor.wants(segment, on)
}

// ScrubAuto is the last argument of a deep scrub of all drives that keeps to the ScrubBudget. The schedule starts those.
const ScrubAuto = "auto"

// scrubPage checks segments sequentially, or concurrently if other nodes do the reading.
func (scrub *scrubber) scrubPage(ctx context.Context, page []meta.SegmentUse, sc scrubScope, r *ScrubReport) error {
	if extra := scrub.extraWidth(true); extra > 0 {
		return scrub.scrubParallel(ctx, page, 1+extra, sc, r)
	}
	for _, s := range page {
		if err := scrub.scrubSegment(ctx, s.Segment, sc, r); err != nil {
			return err
		}
	}
	return nil
}

func (scrub *scrubber) scrubParallel(ctx context.Context, page []meta.SegmentUse, width int, sc scrubScope, r *ScrubReport) error {
	var mu sync.Mutex
	return cmp.Or(forEachParallel(page, width, func(s *meta.SegmentUse) error {
		var one ScrubReport
		err := scrub.scrubSegment(ctx, s.Segment, sc, &one)
		mu.Lock()
		defer mu.Unlock()
		r.Segments += one.Segments
		r.Replicas += one.Replicas
		r.Bytes += one.Bytes
		r.Archived += one.Archived
		r.Bad = append(r.Bad, one.Bad...)
		return err
	})...)
}

func checkScrubArgs(args []string) ([]string, error) {
	if len(args) == 0 || len(args) > 2 || args[0] != "shallow" && args[0] != "deep" {
		return nil, fsapi.Errorf(fsapi.Invalid, "give shallow or deep, and a drive or none")
	}
	if len(args) == 1 || args[0] == "deep" && args[1] == ScrubAuto {
		return args, nil
	}
	id, err := fsapi.ParseDriveID(args[1])
	return []string{args[0], id.String()}, err
}

// runScrub implements JobScrub.
func (scrub *scrubber) runScrub(ctx context.Context, t *job.Task) error {
	return scrub.scrub(ctx, t, &ScrubReport{})
}

// scrub checks the replicas and shards on all drives or one, and repairs bad ones from intact copies. A shallow scrub checks
// presence and size, and skips drives that spin down. A deep scrub verifies every frame.
func (scrub *scrubber) scrub(ctx context.Context, t *job.Task, r *ScrubReport) (err error) {
	args, resumed := t.Args(), len(t.Cursor()) > 0
	sc := scrubScope{deep: args[0] == "deep", cursor: parseScrubCursor(t.Cursor())}
	auto := len(args) == 2 && args[1] == ScrubAuto
	if len(args) == 2 && !auto {
		if sc.onlyDrive, err = fsapi.ParseDriveID(args[1]); err != nil {
			return err
		}
		return scrub.scrubAll(ctx, t, sc, nil, r)
	}
	log, err := scrub.openScrubLog(ctx, args, resumed)
	if auto {
		sc.sample = &bucketSample{log: log}
		if err == nil {
			err = sc.sample.loadBuckets(ctx)
		}
	}
	var metaErr error // of the metadata; it must not keep the data from being scrubbed
	if c := sc.cursor; scrub.o.ScrubMeta != nil && (!resumed || c.Only != nil && c.Only.Metadata && c.after.IsZero()) {
		r.Bad, metaErr = scrub.scrubMetadata(ctx, sc)
		if len(r.Bad) > 0 {
			t.SetNote(r.summary())
			if err == nil {
				err = log.addFindings(ctx, r)
			}
		}
	}
	if err == nil && auto && !resumed {
		err = sc.sample.plan(ctx)
	}
	if err == nil {
		err = scrub.scrubAll(ctx, t, sc, log, r)
	}
	if errors.Is(err, fsapi.CodeOutage) && metaErr != nil { // a successful retry must not hide this failure
		err = errors.Join(metaErr, err)
	}
	flushErr := scrub.o.Damage.Flush(ctx) // the damage found so far counts, even after a failure
	return cmp.Or(err, metaErr, flushErr)
}

// scrubMetadata calls Options.ScrubMeta, and notes in the cursor if that was incomplete.
func (scrub *scrubber) scrubMetadata(ctx context.Context, sc scrubScope) (bad []BadPart, err error) {
	mayRead := func(d drive.Info, bytes int64) bool {
		return sc.sample == nil || d.Kind != bucketKind || sc.sample.admitMetadata(ctx, d, bytes)
	}
	if sc.deep && sc.cursor.Only != nil { // a retry downloads nothing while the outage lasts
		bad, err = scrub.o.ScrubMeta(ctx, false, mayRead)
	}
	if err == nil {
		more, failure := scrub.o.ScrubMeta(ctx, sc.deep, mayRead)
		bad, err = append(bad, more...), failure
	}
	if !fsapi.IsInaccessible(err) {
		return bad, err
	}
	sc.cursor.Left.Metadata = true
	sc.cursor.Left.setCause(err)
	return bad, nil
}

// scrubAll checks all segments from the job's cursor. It adds the findings to r, and to log unless that is nil.
func (scrub *scrubber) scrubAll(ctx context.Context, t *job.Task, sc scrubScope, log *scrubLog, r *ScrubReport) error {
	sc.listings = &bucketListings{before: sc.since}
	counts := func(segment fsapi.SegmentID, on fsapi.DriveID) bool {
		_, sampled := sc.sample.bucket(on)
		return sc.covers(segment, on) && (!sampled || sc.sample.includes(segment, on))
	}
	size := func(s *meta.SegmentUse) int64 {
		return partBytes(&s.Segment, func(id fsapi.DriveID) bool { return counts(s.ID, id) })
	}
	if sc.cursor.after.IsZero() && sc.cursor.Only == nil {
		if err := scrub.reportTotal(ctx, t, size); err != nil {
			return err
		}
	}
	err := scrub.walkFrom(ctx, t, sc.cursor, func(page []meta.SegmentUse) (items, bytes int64, err error) {
		if sc.deep { // a page may take minutes, for which other checks must not wait
			unlock, err := scrub.mu.lock(ctx)
			if err != nil {
				return 0, 0, err
			}
			defer unlock()
		}
		err = scrub.scrubPage(ctx, page, sc, r)
		for i := range page { // what is left counts when a retry has checked it
			s := &page[i]
			left := partBytes(&s.Segment, func(id fsapi.DriveID) bool { return counts(s.ID, id) && sc.cursor.Left.includes(s.ID, id) })
			n := size(s) - left
			if bytes += n; n > 0 && left == 0 {
				items++
			}
		}
		if len(r.Bad) > 0 || r.Archived > 0 {
			t.SetNote(r.summary())
		}
		if log != nil {
			err = errors.Join(err, log.addFindings(ctx, r))
		}
		if sc.sample != nil && err == nil {
			err = sc.sample.endPage(ctx, page[len(page)-1].ID)
		}
		return items, bytes, err
	})
	if err != nil || log == nil {
		return err
	}
	bytes := t.Progress().DoneBytes
	if sc.sample != nil {
		unread, err := sc.sample.finish(ctx)
		if err != nil {
			return err
		}
		bytes = max(bytes-unread, 0)
	}
	return log.finish(ctx, bytes)
}

// walkFrom is walkSegments for a scrub. If that leaves something unchecked, it sets the cursor for the retry and fails.
func (scrub *scrubber) walkFrom(ctx context.Context, t *job.Task, c *scrubCursor, fn func([]meta.SegmentUse) (items, bytes int64, err error)) error {
	for {
		page, err := scrub.nextPage(ctx, c.after)
		if err != nil {
			return err
		}
		if len(page) == 0 {
			break
		}
		items, bytes, err := fn(page)
		if c.after = page[len(page)-1].ID; err == nil {
			err = t.Advance(ctx, c.encode(), items, bytes)
		}
		if err != nil {
			return err
		}
	}
	if err := c.Left.err(); err != nil {
		return cmp.Or(t.Advance(ctx, (&scrubCursor{Only: &c.Left}).encode(), 0, 0), err)
	}
	return nil
}

// partBytes returns the size of a segment's parts on the selected drives, or 0 if it is condemned.
func partBytes(s *fsapi.Segment, on func(fsapi.DriveID) bool) (n int64) {
	if !s.Condemned.IsZero() {
		return 0
	}
	for i := range s.Copies {
		c := &s.Copies[i]
		for part, id := range c.Drives {
			if id != 0 && on(id) {
				n += blob.PartSize(s.Size, c, part)
			}
		}
	}
	return n
}

// summary describes the findings since the job last started or resumed.
func (r *ScrubReport) summary() string {
	if r.Archived > 0 && len(r.Bad) == 0 {
		return r.archivedSummary()
	}
	repaired := 0
	for _, b := range r.Bad {
		if b.Repaired {
			repaired++
		}
	}
	text := fmt.Sprintf("%d parts were missing or damaged, %d of them are repaired", len(r.Bad), repaired)
	if r.Archived > 0 {
		text += "; " + r.archivedSummary()
	}
	return text
}

func (r *ScrubReport) archivedSummary() string {
	return fmt.Sprintf("%d parts are in an archive of their object store and cannot be read before it restores them", r.Archived)
}

// segmentPart is one replica or shard of a segment.
type segmentPart struct {
	segment *fsapi.Segment
	copy    *fsapi.Placement
	index   int
}

func (p segmentPart) drive() fsapi.DriveID { return p.copy.Drives[p.index] }
func (p segmentPart) name() string         { return blob.PartName(p.segment.ID, p.copy, p.index) }
func (p segmentPart) size() int64          { return blob.PartSize(p.segment.Size, p.copy, p.index) }

func (scrub *scrubber) scrubSegment(ctx context.Context, s fsapi.Segment, sc scrubScope, r *ScrubReport) error {
	if !s.Condemned.IsZero() {
		return nil
	}
	r.Segments++
	var sampled []segmentPart
	var verified fsapi.DriveID // has an intact replica, and is no bucket
	for i := range s.Copies {
		for index, id := range s.Copies[i].Drives {
			p := segmentPart{&s, &s.Copies[i], index}
			if id == 0 || !sc.covers(s.ID, id) {
				continue
			}
			if _, ok := sc.sample.bucket(id); ok {
				sampled = append(sampled, p)
				continue
			}
			outcome, err := scrub.scrubPart(ctx, p, sc, r)
			if err != nil {
				return err
			}
			if outcome == partIntact && !p.copy.Sharded() {
				verified = id
			}
		}
	}
	for _, p := range sampled {
		if err := sc.sample.check(ctx, p, verified, sc, r); err != nil {
			return err
		}
	}
	return nil
}

// partOutcome is what the check of a part has shown.
type partOutcome int

const (
	partUnchecked partOutcome = iota // its drive is unreachable or asleep
	partIntact                       // as far as the depth of the check tells
	partBad
	partArchived
)

// scrubPart checks a part, and repairs it if it is bad. An error ends the scrub.
func (scrub *scrubber) scrubPart(ctx context.Context, p segmentPart, sc scrubScope, r *ScrubReport) (partOutcome, error) {
	s, id := p.segment, p.drive()
	switch st := scrub.o.Drives.State(id); {
	case st == drive.Retired, !sc.deep && sc.since.IsZero() && scrub.spinsDown(id):
		return partUnchecked, nil
	case !st.Readable() || sc.cursor.hasGivenUp(p):
		sc.cursor.skip(p, true, fmt.Errorf("drive %v is unreachable: see 'strake drive list'", id))
		return partUnchecked, nil
	}
	r.Replicas++
	sc.deep = sc.deep || scrub.o.Damage.Has(s.ID, id) // only a deep check clears known damage
	if !sc.deep {
		if _, listed := sc.listings.find(ctx, scrub.sharedState, p); listed {
			return partIntact, nil
		}
	}
	n, err := scrub.copies.checkPart(ctx, s, p.copy, p.index, sc)
	outcome := partIntact
	switch {
	case errors.Is(err, fsapi.Archived):
		r.Archived++
		outcome = partArchived
	case err != nil && ctx.Err() != nil:
		return partUnchecked, err
	case err != nil && (!fsapi.IsDamage(err) || !scrub.o.Drives.State(id).Readable()): // that says nothing about the part
		if !sc.cursor.failedBefore(p) || !scrub.compactor.vacateUndelivered(ctx, p, err) {
			sc.cursor.skip(p, fsapi.KindOf(err) == fsapi.NoDevice, err)
		}
		return partUnchecked, nil
	case err != nil:
		outcome = partBad
	}
	r.Bytes += n
	scrub.counters.bytesScrubbed.Add(uint64(n))
	if outcome != partBad && sc.deep {
		scrub.o.Damage.Clear(ctx, s.ID, id)
	} else if outcome == partBad && scrub.stillExpected(ctx, p) {
		scrub.repairPart(ctx, s, BadPart{Segment: s.ID, Drive: id, Err: err}, r)
	}
	return outcome, scrub.limiter.Wait(ctx, n)
}

// stillExpected reports whether a part should be on its drive now. The scrub's record of it may be older than an eviction,
// a move or a deletion.
func (scrub *scrubber) stillExpected(ctx context.Context, p segmentPart) bool {
	s, err := scrub.o.Meta.Segment(ctx, p.segment.ID)
	return err == nil && s.Condemned.IsZero() && s.HasPartOn(p.copy.Sharded(), p.index, p.drive())
}

func (scrub *scrubber) spinsDown(id fsapi.DriveID) bool {
	d, err := scrub.o.Drives.Drive(id)
	return err == nil && d.Info().Spindown
}

// stillExists reports whether a segment has been neither condemned nor deleted.
func (m *copyManager) stillExists(ctx context.Context, id fsapi.SegmentID) bool {
	s, err := m.o.Meta.Segment(ctx, id)
	return err == nil && s.Condemned.IsZero()
}

// checkPart checks one replica or shard and returns the number of bytes read.
func (m *copyManager) checkPart(ctx context.Context, s *fsapi.Segment, c *fsapi.Placement, part int, sc scrubScope) (int64, error) {
	size := blob.PartSize(s.Size, c, part)
	if !sc.deep {
		b, err := m.statPart(ctx, blob.PartName(s.ID, c, part), size, c.Drives[part])
		// Only VerifyPart tells a damaged inode from a dead disk.
		if !fsapi.IsMediaError(err) && (err != nil || sc.since.IsZero() || b.Created.Before(sc.since)) {
			return 0, err
		}
	}
	return size, m.o.Store.VerifyPart(ctx, s, c, part)
}

// statPart returns fsapi.Corrupt if a part has the wrong size.
func (m *copyManager) statPart(ctx context.Context, name string, size int64, on fsapi.DriveID) (drive.Blob, error) {
	d, err := m.o.Drives.Drive(on)
	if err != nil {
		return drive.Blob{}, err
	}
	b, err := d.Stat(ctx, name)
	if err == nil && b.Size != size {
		err = fsapi.Errorf(fsapi.Corrupt, "blob %s on drive %s has %d bytes, want %d", name, d.Info().Name, b.Size, size)
	}
	return b, err
}

func (scrub *scrubber) repairPart(ctx context.Context, s *fsapi.Segment, b BadPart, r *ScrubReport) {
	scrub.counters.bad.Add(1)
	b.RepairErr = scrub.compactor.repairOrVacate(ctx, s, b.Drive)
	b.Repaired = b.RepairErr == nil
	if b.Repaired {
		scrub.o.Damage.Clear(ctx, b.Segment, b.Drive)
		scrub.counters.repaired.Add(1)
		scrub.o.Log.Warn("repaired a replica", "segment", b.Segment, "drive", b.Drive, "was", b.Err)
	} else if scrub.o.Damage.Add(ctx, b.Segment, b.Drive, damage.ByScrub, b.Err) {
		scrub.o.Log.Error("a replica is bad and cannot be repaired", "segment", b.Segment, "drive", b.Drive, "was", b.Err, "err", b.RepairErr)
	}
	r.Bad = append(r.Bad, b)
}
