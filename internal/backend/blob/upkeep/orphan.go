package upkeep

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The orphan sweep compares the drives with the metadata. It first lists all drives, and then decides about each segment
// with all its parts in view: stray.go about those that have a record, and orphanfate.go about the others. Except after a
// rewind, its memory grows with the differences, not with the store.

// OrphanReport is the result of SweepOrphans. Its counts are of blobs, unless they say otherwise.
type OrphanReport struct {
	Blobs       int   // listed
	Deleted     int   // dead, or not listed in their segment's record
	Bytes       int64 // of the deleted
	Adopted     int   // recorded
	Quarantined int   // left in quarantine
	Waiting     int   // too young, needed by a copy of the metadata, or some drive is unreadable
	Skipped     []SkippedItem

	Unreadable int // deleted blobs whose directory was unreadable
	Restored   int // segments whose content went to lost+found
	// Unfinished means that an outage has kept the sweep from examining something. It will be repeated.
	Unfinished bool
}

// String summarizes the report in one line.
func (r *OrphanReport) String() string {
	text := fmt.Sprintf("%d blobs checked, %d deleted (%d bytes), %d adopted, %d wait, %d skipped", r.Blobs, r.Deleted, r.Bytes, r.Adopted, r.Waiting, len(r.Skipped))
	if r.Quarantined > 0 {
		text += fmt.Sprintf(", %d in quarantine", r.Quarantined)
	}
	return text
}

// Observer follows a Reconcile. Its fields may be nil.
type Observer struct {
	// Progress counts the blobs listed, with a total of 0, and then the segments without a record. Its error ends the pass.
	Progress func(done, total int64) error
	// Problem receives damage, and content that cannot be adopted. Nil: they are logged.
	Problem func(text string)
}

// orphanSweep is one pass over the drives. Not for concurrent use.
type orphanSweep struct {
	*collector
	request   GCOptions
	adoptOnly bool          // delete nothing
	awakeOnly bool          // leave out the drives that spin down
	evacuated fsapi.DriveID // counts as leaving, whatever its state; may be 0
	observer  Observer
	task      *job.Task
	report    OrphanReport

	timeline    meta.Timeline
	adopter     *adopt.Adopter
	rewound     bool            // a listed drive may be newer than the metadata
	fromImage   map[uint64]bool // the starts, by number, that went back in time unnoticed
	quarantined DriveBytes      // before this sweep

	// The result of the listing.
	listed   []fsapi.DriveID
	unlisted []fsapi.DriveID                 // drives of the store that may have more
	orphans  map[fsapi.SegmentID]adopt.Parts // of segments without a record
	strays   map[fsapi.SegmentID]adopt.Parts // that their segment's record does not list
	present  map[fsapi.SegmentID]bool        // all that were found; nil unless a drive may be newer than the metadata

	hadOtherOwner map[fsapi.DriveID]bool // answers of Options.HadOtherOwner
	unreadable    []adopt.Parts          // to be deleted if a full metadata scan allows it
	keptChanged   bool                   // the index must load its keptSet again
	copyErr       error                  // the last outage that has kept something on a leaving drive
}

func (gc *collector) newOrphanSweep(o GCOptions) *orphanSweep {
	s := &orphanSweep{
		collector: gc, request: o, task: job.Unrecorded(JobOrphans), hadOtherOwner: map[fsapi.DriveID]bool{},
		orphans: map[fsapi.SegmentID]adopt.Parts{}, strays: map[fsapi.SegmentID]adopt.Parts{}, quarantined: DriveBytes{},
	}
	s.adopter = adopt.New(adopt.Options{
		Meta: gc.o.Meta, Store: gc.o.Store, Drives: gc.o.Drives, AddLostFile: gc.o.AddLostFile,
		OnDamage: func(err error) { s.problem(err.Error()) },
	})
	return s
}

// SweepOrphans runs a JobOrphans in the caller's goroutine.
func (gc *collector) SweepOrphans(ctx context.Context, o GCOptions) (OrphanReport, error) {
	return gc.newOrphanSweep(o).run(ctx)
}

// Reconcile is a sweep that adopts and quarantines, but deletes nothing. It needs no running upkeep.
func (gc *collector) Reconcile(ctx context.Context, observer Observer) (OrphanReport, error) {
	s := gc.newOrphanSweep(GCOptions{})
	s.adoptOnly, s.observer = true, observer
	return s.run(ctx)
}

// ReexamineQuarantine adopts the quarantined chunks that files have come to lack, as after the loss of a drive.
func (gc *collector) ReexamineQuarantine(ctx context.Context) error {
	if use, err := gc.cachedQuarantine(ctx); err != nil || len(use.Groups) == 0 {
		return err
	}
	s := gc.newOrphanSweep(GCOptions{SkipDelay: true})
	s.adoptOnly = true
	_, err := s.run(ctx)
	return err
}

// runOrphans implements JobOrphans. An interrupted job starts over, because it needs all parts of a segment.
func (gc *collector) runOrphans(ctx context.Context, t *job.Task) error {
	s := gc.newOrphanSweep(GCOptions{})
	s.task, s.awakeOnly = t, slices.Contains(t.Args(), orphansAwake)
	r, err := s.run(ctx)
	t.SetNote(r.String())
	if err != nil {
		return err
	}
	return t.Advance(ctx, nil, 0, r.Bytes)
}

func (s *orphanSweep) run(ctx context.Context) (OrphanReport, error) {
	unlock, err := s.sweepMu.lock(ctx)
	if err != nil {
		return s.report, err
	}
	defer unlock()
	s.lag.updated.Store(0) // a drive may have returned
	err = s.listAndDecide(ctx)
	s.swept.Store(true)
	s.quarantineUse.rescan.Store(true)
	if s.keptChanged {
		s.index.tracker.NoteAll()
	}
	if err != nil || s.report.Waiting+len(s.report.Skipped) > 0 { // so that the next sweep runs even if the store is idle
		s.driveEvents.Add(1)
	}
	return s.report, err
}

func (s *orphanSweep) listAndDecide(ctx context.Context) (err error) {
	if s.timeline, err = s.o.Meta.Timeline(ctx); err != nil {
		return err
	}
	// The listing says nothing about the records that are made while it runs, so these are read first.
	tombstones, err := s.o.Meta.SegmentTombstones(ctx)
	if err != nil {
		return err
	}
	var quarantined []fsapi.SegmentID
	err = s.o.Meta.Quarantined(ctx, func(id fsapi.SegmentID, q meta.Quarantine) {
		quarantined = append(quarantined, id)
		s.quarantined.Add(1, q.Bytes)
	})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(s.o.Drives.All(), func(d drive.Drive) bool { return s.timeline.Awaits(d.Info().ID) }) {
		s.present = map[fsapi.SegmentID]bool{}
	}
	driveErr, err := s.listDrives(ctx)
	if err != nil {
		return err
	}
	s.rewound = s.present != nil && slices.ContainsFunc(s.listed, s.timeline.Awaits)
	for _, step := range []func(context.Context) error{
		s.endHoldIfDue,
		s.decideStrays, // first: whether a file lacks a chunk depends on them
		s.decideOrphans,
		s.adoptDeadFrames,
		func(ctx context.Context) error { return s.reviewQuarantined(ctx, quarantined) },
		s.boundCrashLeftovers,
		s.deleteUnreadable,
		s.copyOffLeavingDrives,
		func(ctx context.Context) error { return s.dropTombstones(ctx, tombstones) },
		s.recordExamined,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if !s.adoptOnly {
		s.skipped.forgetSwept(s.listed, s.report.Skipped)
	}
	return driveErr
}

// listDrives fills the result of the listing. driveErr has the failures of drives, other than outages. They do not keep
// the remaining drives from being swept.
func (s *orphanSweep) listDrives(ctx context.Context) (driveErr, err error) {
	records, err := s.o.Meta.Drives(ctx)
	if err != nil {
		return nil, err
	}
	for _, rec := range records {
		s.unlisted = append(s.unlisted, rec.ID)
	}
	for _, d := range s.o.Drives.All() {
		id := d.Info().ID
		if s.unlisted = append(s.unlisted, id); !s.mayList(d.Info()) {
			continue
		}
		var fatal error
		err := adopt.List(ctx, d, func(page []drive.Blob) error {
			fatal = s.comparePage(ctx, d, page)
			return fatal
		})
		switch {
		case ctx.Err() != nil:
			return nil, ctxErr(ctx)
		case fatal != nil:
			return nil, fatal
		case err == nil:
			s.listed = append(s.listed, id)
		case s.o.Drives.State(id) == drive.Retired: // it is expected to fail
		case fsapi.IsInaccessible(err) || s.adoptOnly:
			s.report.Skipped = append(s.report.Skipped, SkippedItem{Name: "the search for orphan data did not run", Err: err})
		default:
			driveErr = errors.Join(driveErr, err)
		}
	}
	s.unlisted = slices.DeleteFunc(s.unlisted, func(id fsapi.DriveID) bool { return slices.Contains(s.listed, id) })
	return driveErr, nil
}

func (s *orphanSweep) mayList(d drive.Info) bool {
	state := s.o.Drives.State(d.ID)
	switch {
	case s.o.Preserved(d.ID): // its segments belong to its own history
		return false
	case s.timeline.Awaits(d.ID): // even a retired drive may have the last copy of something newer
		return state != drive.Offline
	case d.Spindown && s.awakeOnly:
		return false
	case state == drive.Retired: // for copyOffLeavingDrives
		return s.quarantined[d.ID] > 0
	}
	return state.Readable()
}

// comparePage notes the blobs that the metadata does not list.
func (s *orphanSweep) comparePage(ctx context.Context, d drive.Drive, page []drive.Blob) error {
	for _, b := range page {
		p, err := adopt.ParsePart(d, b)
		if err != nil {
			if !s.adoptOnly {
				s.reportSkipped(&s.report.Skipped, SkippedItem{Name: b.Name, Drive: d.Info().ID, Err: err})
			}
			continue
		}
		if s.present != nil {
			s.present[p.Segment] = true
		}
		seg, err := s.o.Meta.Segment(ctx, p.Segment)
		switch {
		case errors.Is(err, fsapi.NotExist):
			s.orphans[p.Segment] = append(s.orphans[p.Segment], p)
		case err != nil:
			return err
		case s.o.Drives.State(p.Drive) == drive.Retired && !s.timeline.Awaits(p.Drive): // a rebuild leaves its parts there
		case !p.IsRecordedIn(&seg) && seg.Condemned.IsZero():
			s.strays[p.Segment] = append(s.strays[p.Segment], p)
		}
	}
	s.report.Blobs += len(page)
	if err := s.progress(int64(s.report.Blobs), 0); err != nil {
		return err
	}
	return s.task.Advance(ctx, nil, int64(len(page)), 0)
}

func (s *orphanSweep) progress(done, total int64) error {
	if s.observer.Progress == nil {
		return nil
	}
	return s.observer.Progress(done, total)
}

func (s *orphanSweep) problem(text string) {
	if s.observer.Problem == nil {
		s.o.Log.Warn("not all that the drives have could be adopted", "problem", text)
		return
	}
	s.observer.Problem(text)
}

func sortedIDs(m map[fsapi.SegmentID]adopt.Parts) []fsapi.SegmentID {
	return slices.SortedFunc(maps.Keys(m), compareIDs)
}

// maxTombstones bounds the tombstones that wait for a drive (D20). Without them, its dead segments are quarantined.
const maxTombstones = 1 << 20

// dropTombstones deletes the tombstones that every drive has confirmed. One that is unreachable may still have any of
// these segments, even if no record has listed it there for a long time.
func (s *orphanSweep) dropTombstones(ctx context.Context, ids []fsapi.SegmentID) error {
	if s.adoptOnly || len(s.unlisted) > 0 && len(ids) <= maxTombstones {
		return nil
	}
	return s.o.Meta.DeleteSegmentTombstones(ctx, slices.DeleteFunc(ids, func(id fsapi.SegmentID) bool { return s.orphans[id] != nil || s.abandoned[id] }))
}

// trimTombstones applies maxTombstones in a store whose periodic sweep is switched off.
func (gc *collector) trimTombstones(ctx context.Context) error {
	unlock, err := gc.sweepMu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	ids, err := gc.o.Meta.SegmentTombstones(ctx)
	if err != nil {
		return err
	}
	ids = slices.DeleteFunc(ids, func(id fsapi.SegmentID) bool { return gc.abandoned[id] })
	return gc.o.Meta.DeleteSegmentTombstones(ctx, ids[:max(0, len(ids)-maxTombstones)])
}

func (s *orphanSweep) recordExamined(ctx context.Context) error {
	if !s.rewound || s.report.Unfinished {
		return nil
	}
	return s.o.Meta.RecordExamined(ctx, s.timeline.Version, s.listed)
}

// keep reports that err keeps some parts where they are. It returns only the error of ctx.
func (s *orphanSweep) keep(ctx context.Context, parts adopt.Parts, err error) error {
	if ctx.Err() != nil {
		return ctxErr(ctx)
	}
	if s.adoptOnly || fsapi.FailureOf(err) == fsapi.FailureUnavailable { // nothing is wrong with them, as far as is known
		s.report.Waiting += len(parts)
		return nil
	}
	for _, item := range skippedItems(parts, err) {
		s.reportSkipped(&s.report.Skipped, item)
	}
	return nil
}

// skippedItems returns an item for each replica, or else one for all shards.
func skippedItems(parts adopt.Parts, err error) (items []SkippedItem) {
	named := parts.Replicas()
	if len(named) == 0 {
		named = parts[:1]
	}
	for _, p := range named {
		items = append(items, SkippedItem{Segment: p.Segment, Drive: p.Drive, Name: p.Blob.Name, Err: err})
	}
	return items
}

func (s *orphanSweep) countDeleted(out blob.Deletion) {
	for _, p := range out.Deleted {
		s.report.Deleted++
		s.report.Bytes += p.Size
		s.counters.orphans.Add(1)
	}
	s.report.Waiting += len(out.Needed)
}

// eachOwnOrphan opens each segment that has no record, except those of other stores and those of which too few shards are
// left. It changes nothing. progress receives the number of blobs listed so far.
func (gc *collector) eachOwnOrphan(ctx context.Context, progress func(blobs int), fn func(adopt.Parts, *blob.SegmentReader, error)) error {
	s := gc.newOrphanSweep(GCOptions{})
	s.adoptOnly = true
	s.observer.Progress = func(done, _ int64) error { progress(int(done)); return nil }
	if _, err := s.listDrives(ctx); err != nil {
		return err
	}
	for _, id := range sortedIDs(s.orphans) {
		o, err := s.loadOrphan(ctx, s.orphans[id])
		if err != nil {
			return err
		}
		if o.quarantine.Cause == meta.CauseForeign { // not worth the requests
			continue
		}
		r, err := o.parts.Open(ctx, gc.o.Store)
		switch {
		case ctx.Err() != nil:
			return ctxErr(ctx)
		case o.isForeign(err), s.isUndecodable(err):
		case fsapi.KindOf(err) == fsapi.NotExist: // deleted meanwhile
		default:
			fn(o.parts, r, err)
		}
	}
	if len(s.report.Skipped) > 0 {
		return s.report.Skipped[0].Err
	}
	return nil
}

// UnreadableOrphans reports the unrecorded replicas and shards whose directory is unreadable, which are deleted only on
// request. It changes nothing. progress receives the number of blobs examined so far.
func (gc *collector) UnreadableOrphans(ctx context.Context, progress func(blobs int), report func(SkippedItem)) error {
	return gc.eachOwnOrphan(ctx, progress, func(parts adopt.Parts, _ *blob.SegmentReader, err error) {
		if err == nil || errors.Is(err, adopt.ErrTooFewShards) || !gc.oldEnough(parts, true) {
			return
		}
		for _, item := range skippedItems(parts, withUnreadableHint(err)) {
			report(item)
		}
	})
}

func ctxErr(ctx context.Context) error {
	err := ctx.Err()
	return fsapi.Wrap(fsapi.KindOf(err), err, "upkeep")
}
