package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/readonly"
)

// A bucket or NAS gets the metadata before the data. If the drives that had the newest data are gone, the newest metadata
// has late files: they refer to data that never arrived. This file finds them and the last complete point (D34), and
// completevolumes.go takes them back. Users, keys, drives and settings stay as the newest metadata has them.

// completion is one such correction of restored metadata.
type completion struct {
	engine  kv.Engine           // has the newest metadata, and is changed
	end     checkpoint.Restored // of its restore
	logs    []drive.Drive       // that it was read from
	drives  []drive.Drive       // that are left
	keys    *keyring.Keyring
	scratch *readonly.Scratch // for an earlier state
	// returns reports whether a drive that is not left will serve its data again. May be nil.
	returns func(meta.DriveRecord) bool
	// adopts is set if segments without a record will be searched for missing chunks.
	adopts bool

	incomplete meta.Incomplete
	late       map[fsapi.SegmentID]*fsapi.Segment
	tiers      map[string]bool    // that have drives left
	point      meta.CompletePoint // zero: there is none
	report     completionReport
}

// makeComplete applies a completion to the staged metadata. Call it after lookAround.
func (r *rebuild) makeComplete(ctx context.Context, s *staged) error {
	return r.completeFor(ctx, s, r.visible.drives())
}

// completeFor is makeComplete for the given drives.
func (r *rebuild) completeFor(ctx context.Context, s *staged, left []drive.Drive) error {
	scratch, err := r.scratch("point")
	if err != nil {
		return err
	}
	c := completion{engine: s.engine, end: s.end, logs: s.from, drives: left, keys: r.Keys, scratch: scratch, adopts: true}
	if !r.alone {
		c.returns = func(rec meta.DriveRecord) bool { return rec.Kind == drives.KindNode }
	}
	if err := c.run(ctx); err != nil {
		return err
	}
	if c.changed() {
		s.Unfinished = c.lines("connect it first, or later run 'strake meta restore --undo' with the server stopped")
		s.As = cmp.Or(c.point.Time, s.As.Add(-time.Millisecond)) // so that an undo finds something later
	}
	s.meta, err = meta.Open(ctx, s.engine, meta.Options{Clock: r.Clock}) // without what the other has cached
	return err
}

func (c *completion) run(ctx context.Context) (err error) {
	m, err := meta.Open(ctx, c.engine, meta.Options{})
	if err != nil {
		return err
	}
	if found, err := c.findLate(ctx, m); err != nil || !found {
		return err
	}
	defer func() { err = errors.Join(err, c.scratch.Close()) }()
	if c.end.Epoch == 0 { // the metadata is not from the log, which has its history all the same, or else none
		log, _ := checkpoint.Restore(ctx, c.logs, c.keys.StoreKey(), nil)
		c.end.Epoch, c.end.CheckpointSeq = log.Epoch, log.CheckpointSeq
	}
	earlier, lacking, err := c.loadPoint(ctx, m)
	if err != nil {
		return err
	}
	if earlier == nil {
		err = c.withoutPoint(ctx)
	} else {
		err = c.withPoint(ctx, earlier, lacking)
	}
	if err != nil {
		return err
	}
	for id := range c.late { // or status would count the emptied ones as lost until the first garbage collection
		if err := c.incomplete.Store.Condemn(ctx, id); err != nil && !errors.Is(err, fsapi.Busy) {
			return err
		}
	}
	return nil
}

// findLate sets c.incomplete, and reports whether any live segment is late: unreadable, while a tier with drives left has yet to
// get it.
func (c *completion) findLate(ctx context.Context, m *meta.Store) (bool, error) {
	recs, err := m.Drives(ctx)
	if err != nil {
		return false, err
	}
	left, trusted := map[fsapi.DriveID]bool{}, map[fsapi.DriveID]bool{} // the records are believed for the trusted ones
	c.tiers = map[string]bool{}
	for _, rec := range recs {
		left[rec.ID] = slices.ContainsFunc(c.drives, func(d drive.Drive) bool { return d.Info().ID == rec.ID })
		trusted[rec.ID] = !left[rec.ID] && c.returns != nil && c.returns(rec)
		c.tiers[rec.Tier] = c.tiers[rec.Tier] || left[rec.ID]
	}
	if !slices.ContainsFunc(recs, func(rec meta.DriveRecord) bool { return !left[rec.ID] }) {
		return false, nil
	}
	late := map[fsapi.SegmentID]*fsapi.Segment{}
	err = m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		awaited := slices.ContainsFunc(s.PendingCopies(), func(w fsapi.CopySpec) bool { return c.tiers[w.Tier] })
		if s.LiveBytes > 0 && awaited && !tolerance.Readable(s.Copies, func(id fsapi.DriveID) bool { return !left[id] && !trusted[id] }) {
			late[s.ID] = &s.Segment
		}
		return true
	})
	if err != nil || len(late) == 0 {
		return false, err
	}
	// The records lack the uploads of the last seconds, and know nothing of what a full drive has deleted since.
	listed, found := readonly.Drives{}, map[fsapi.SegmentID]adopt.Parts{}
	for _, d := range c.drives {
		segments, err := adopt.Find(ctx, []drive.Drive{d})
		if err != nil {
			return false, fsapi.Wrap(fsapi.KindOf(err), err, "look for the newest data on "+d.Info().Where)
		}
		listed[d.Info().ID] = d
		for id, parts := range segments {
			found[id] = append(found[id], parts...)
		}
	}
	readable := func(s *fsapi.Segment) bool {
		return suffice(found[s.ID], s) || tolerance.Readable(s.Copies, func(id fsapi.DriveID) bool { return !trusted[id] })
	}
	for id, s := range late {
		if readable(s) {
			delete(late, id)
		}
	}
	var adoptable map[fsapi.ChunkID]bool
	if c.adopts && len(late) > 0 {
		if adoptable, err = c.inUnrecorded(ctx, m, listed, found); err != nil {
			return false, err
		}
	}
	c.late, c.incomplete = late, meta.Incomplete{
		Store: m, Readable: readable, Adoptable: adoptable,
		Late: func(chunk *fsapi.Chunk) bool { return late[chunk.Loc.Segment] != nil && !adoptable[chunk.ID] },
	}
	return len(late) > 0, nil
}

// inUnrecorded returns the chunks that are in segments which are newer than the metadata, such as one that small segments
// were merged into.
func (c *completion) inUnrecorded(ctx context.Context, m *meta.Store, from readonly.Drives, found map[fsapi.SegmentID]adopt.Parts) (map[fsapi.ChunkID]bool, error) {
	newer := map[fsapi.SegmentID]adopt.Parts{}
	for id, parts := range found {
		_, err := m.Segment(ctx, id)
		if !errors.Is(err, fsapi.NotExist) {
			continue
		}
		if dead, err := m.HasTombstone(ctx, id); err == nil && !dead {
			newer[id] = parts
		}
	}
	return adoptableChunks(ctx, m, c.keys, from, newer, nil)
}

// loadPoint sets c.point to the newest recorded point that lacks the least data, and returns its state; nil if there is none.
// A point of one tier may lack what only another was to get. lacking is meta.Shortfall.Deleted.
func (c *completion) loadPoint(ctx context.Context, m *meta.Store) (state kv.Engine, lacking map[fsapi.VolumeID]bool, err error) {
	var points []meta.CompletePoint
	for tier, left := range c.tiers {
		list, err := m.CompletePoints(ctx, tier)
		if err != nil && !errors.Is(err, fsapi.Corrupt) {
			return nil, nil, err
		}
		if left {
			points = append(points, list...)
		}
	}
	slices.SortFunc(points, func(a, b meta.CompletePoint) int {
		return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Seq, a.Seq))
	})
	expected := func(s *fsapi.Segment) bool {
		return slices.ContainsFunc(s.Want, func(w fsapi.CopySpec) bool { return !w.Evictable && c.tiers[w.Tier] })
	}
	var best *meta.Shortfall
	points = slices.CompactFunc(points, func(a, b meta.CompletePoint) bool { return positionOf(a) == positionOf(b) })
	for i, p := range slices.Concat(points, c.earlierEnds(ctx)) {
		if state, err = c.load(ctx, positionOf(p)); err != nil {
			return nil, nil, err
		}
		if state == nil {
			continue
		}
		var lacks meta.Shortfall
		err = state.View(ctx, func(then kv.Reader) (err error) {
			lacks, err = c.incomplete.ShortfallOf(ctx, then, expected)
			return err
		})
		if err != nil || lacks.Bytes == 0 {
			c.point = p
			return state, nil, err
		}
		if recorded := i < len(points); recorded && (best == nil || lacks.Bytes < best.Bytes) {
			c.point, best = p, &lacks
		}
	}
	if best == nil {
		return nil, nil, nil
	}
	state, err = c.load(ctx, positionOf(c.point))
	return state, best.Deleted, err
}

// maxEarlierEnds bounds the states that are loaded on the chance that they are complete.
const maxEarlierEnds = 3

// earlierEnds returns the last states before the restored one at which the log breaks off. A drive on a slow line may have skipped
// its first point on the way to a later checkpoint. What it had before can be complete all the same.
func (c *completion) earlierEnds(ctx context.Context) (list []meta.CompletePoint) {
	for _, end := range checkpoint.Ends(ctx, c.logs, c.keys.StoreKey()) {
		if end.Stamp < c.end.Stamp && len(list) < maxEarlierEnds {
			list = append(list, meta.CompletePoint{Epoch: end.Epoch, Seq: end.Seq, Time: end.Stamp.Time()})
		}
	}
	return list
}

func positionOf(p meta.CompletePoint) checkpoint.Position {
	return checkpoint.Position{Epoch: p.Epoch, Seq: p.Seq}
}

// load replaces the content of c.scratch with the state at a position. It returns nil if the log does not have that.
func (c *completion) load(ctx context.Context, at checkpoint.Position) (kv.Engine, error) {
	e, err := c.scratch.Empty()
	if err != nil {
		return nil, err
	}
	var failed error
	reached, err := checkpoint.Replay(ctx, c.logs, c.keys.StoreKey(), at, func(b kv.Batch) error {
		if b.Seq > at.Seq {
			return checkpoint.ErrStop
		}
		failed = replayInto(ctx, e)(b)
		return failed
	})
	if gone := failed == nil && (errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Corrupt)); gone || err == nil && reached != at.Seq {
		return nil, nil
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "read the last complete state")
	}
	return e, nil
}

// after calls apply for the batches between a position and the restored metadata. gapless is false from the first gap on.
func (c *completion) after(ctx context.Context, at checkpoint.Position, apply func(b kv.Batch, gapless bool) error) error {
	next, gapless := at.Seq+1, true
	err := (&checkpoint.Gap{After: at}).Later(c.logs, c.keys.StoreKey())(ctx, func(b kv.Batch) error {
		if b.Stamp > c.end.Stamp {
			return checkpoint.ErrStop
		}
		next, gapless = b.Seq+1, gapless && b.Seq == next
		return apply(b, gapless)
	})
	if errors.Is(err, checkpoint.ErrStop) {
		return nil
	}
	return err
}

// completionReport says what a completion has changed.
type completionReport struct {
	volumes   []string // that went back, as a whole or in part
	rescued   int      // later files that were copied to lost+found
	stamp     string   // the time of the point, for names in lost+found
	displaced FileList // earlier files and directories that are in lost+found
	reverted  FileList // single files that went back
	dropped   FileList // later files, or later versions, that are left out
	snapshots FileList // later ones that are left out
}

func (r *completionReport) laterDir() string   { return "after-" + r.stamp }
func (r *completionReport) earlierDir() string { return "before-" + r.stamp }

func (c *completion) changed() bool {
	return len(c.report.volumes) > 0 || c.report.displaced.Count+c.report.reverted.Count+c.report.dropped.Count+c.report.snapshots.Count > 0
}

// lines describes the changes. remedy says how to get the newest state if the drive with its data still exists.
func (c *completion) lines(remedy string) []string {
	r, lines := &c.report, []string{"the newest data had not reached these drives yet. If you still have the drive that it was written to, " + remedy}
	if len(r.volumes) > 0 {
		at := "the last time at which they had all data"
		if !c.point.Time.IsZero() {
			at = c.point.Time.UTC().Format(time.RFC3339) + ", " + at
		}
		lines = append(lines, fmt.Sprintf("these volumes are as of %s: %s", at, strings.Join(r.volumes, ", ")))
	}
	if r.rescued > 0 {
		lines = append(lines, fmt.Sprintf("later files that are whole are in /lost+found/%s of their volume: %d", r.laterDir(), r.rescued))
	}
	return slices.Concat(lines,
		r.displaced.Lines("these files were deleted or replaced later, maybe by one that is not whole, and are in /lost+found/"+r.earlierDir()+":"),
		r.reverted.Lines("these files have their last content that is whole:"),
		r.dropped.Lines("these later files, or their later versions, are not whole, and are left out:"),
		r.snapshots.Lines("these later snapshots are left out:"))
}
