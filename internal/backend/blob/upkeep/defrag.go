package upkeep

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Defragmentation rewrites file ranges that consist of many small extents or keep partly dead chunks alive. Writers leave a
// meta.FragmentMark, which is examined once its region has been idle for a while. This file schedules the work, defragplan.go
// selects the ranges and defragswap.go rewrites them. Ordinary garbage collection then frees the old chunks.

// Defrag configures defragmentation. Zero fields take the defaults shown.
type Defrag struct {
	// Volume returns an open volume, or nil. If the field is nil, nothing is defragmented.
	Volume func(fsapi.VolumeID) Volume

	IdleTime     time.Duration // idle time before a region is rewritten; 10 minutes; negative: only on request
	MinDeadBytes int64         // minimum gain in bytes; 16 KiB
	MinExtents   int64         // or in extents; 8
}

// Volume is what defragmentation needs of an open volume. Safe for concurrent use.
type Volume interface {
	Frozen() bool
	// SwapExtents commits a swap, unless the volume is frozen. done has the indexes of the parts that were applied.
	SwapExtents(*meta.Swap) (done []int, err error)
}

const (
	defragAfter      = 10 * time.Minute    // the default of Defrag.IdleTime
	defragOverdue    = 24 * time.Hour      // after this, even a busy region is rewritten to free dead bytes
	defragMaxDelay   = 30 * 24 * time.Hour // longest postponement of a region
	defragSpaceDelay = time.Hour           // the same, if it waits for free space

	// defragHeadroom is the free space per drive that is reserved for writers. Old and new chunks coexist until
	// compaction and the deletion delay have passed.
	defragHeadroom = 4 << 30

	defragBytes   = 16 << 20 // per swap; bounds memory
	defragExtents = 4096     // per swap

	markPage    = 256  // marks listed at a time, and examined without starting a job
	surveyPage  = 8192 // extents of one step of a survey
	surveyPages = 128  // steps in one pass of Run
)

// The arguments of JobDefrag.
const (
	defragAll  = "all"
	defragAuto = "auto"
)

func (d *Defrag) defaults() {
	d.IdleTime, d.MinDeadBytes, d.MinExtents = cmp.Or(d.IdleTime, defragAfter), cmp.Or(d.MinDeadBytes, 16<<10), cmp.Or(d.MinExtents, 8)
}

// DefragReport is the result of a defragmentation pass.
type DefragReport struct {
	Bytes        int64 // file bytes rewritten
	DeadBytes    int64 // unreferenced bytes in the released chunks
	ExtentsSaved int64
	Waiting      int   // regions left for later
	WaitCause    error // the reason for one of them
}

// defragPass is one walk over the marks.
type defragPass struct {
	*defragmenter
	nextDue time.Time // lowered to when the first of the skipped marks is due
	manual  bool      // requested by a user: regions need not be idle or due
	wake    bool      // drives that sleep may be woken
	dryRun  bool      // stop with errDefragDue instead of rewriting

	report       DefragReport
	headroomUsed int64            // bytes planned into defragHeadroom
	full         map[string]error // out-of-space errors, by policy text
}

var (
	errDefragDue = errors.New("there is something to defragment")
	errSmallGain = errors.New("the drives are nearly full, and it would free too little")
	errShared    = errors.New("snapshots, clones or duplicates share the data")
	errHeadroom  = fsapi.Errorf(fsapi.NoSpace, "the drives are nearly full")
	errRewritten = errors.New("the file is still being changed")
)

func checkDefragArgs(args []string) ([]string, error) {
	if len(args) > 1 || len(args) == 1 && args[0] != defragAll && args[0] != defragAuto {
		return nil, fsapi.Errorf(fsapi.Invalid, "give no argument, or 'all' to search every file")
	}
	return args, nil
}

// startDueDefrag runs periodically. It drops the marks that promise no gain, which is cheap, and starts a job for the
// others, at most once per Defrag.IdleTime.
func (sched *scheduler) startDueDefrag(ctx context.Context) error {
	d, now := sched.defrag, sched.o.Clock.Now()
	if sched.o.Defrag.Volume == nil || sched.o.Defrag.IdleTime < 0 || isRecent(now, d.lastJob, sched.o.Defrag.IdleTime) {
		return nil
	}
	if err := d.surveyVolumes(ctx, surveyPages, false); err != nil {
		return err
	}
	writes := sched.o.Meta.Trackers().FragmentMarkWrites()
	if d.lastLook.stands(now, writes) {
		return nil
	}
	examined := 0
	p := &defragPass{defragmenter: d, dryRun: true, nextDue: now.Add(idleRecheck)}
	err := p.processMarks(ctx, meta.Region{}, func(meta.Region, int64) error {
		if examined++; examined >= markPage {
			return errDefragDue
		}
		return nil
	})
	if err == nil {
		d.lastLook = markLook{at: now, nextDue: p.nextDue, writes: writes}
	}
	if !errors.Is(err, errDefragDue) {
		return err
	}
	d.lastJob = now
	_, err = sched.Runner.Start(ctx, JobDefrag, []string{defragAuto}, false)
	return err
}

// surveyVolumes continues the search for fragments in volumes that were written without marks. It scans at most steps
// pages, or all if steps is negative.
func (d *defragmenter) surveyVolumes(ctx context.Context, steps int, restart bool) error {
	vols, err := d.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	unlock, err := d.surveyMu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	for _, v := range vols {
		if open := d.o.Defrag.Volume(v.ID); open == nil || open.Frozen() { // a replica is searched once it is promoted
			continue
		}
		if restart {
			err = d.o.Meta.RestartFragmentSurvey(ctx, v.ID)
		}
		for more := true; more && steps != 0 && err == nil; {
			if more, err = d.o.Meta.SurveyFragments(ctx, v.ID, surveyPage); more {
				steps--
			}
			err = cmp.Or(err, ctx.Err())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// runDefrag implements JobDefrag.
func (d *defragmenter) runDefrag(ctx context.Context, t *job.Task) error {
	_, err := d.defragment(ctx, t, false)
	return err
}

// defragment runs one pass with the arguments of a JobDefrag. With wake it also wakes drives that are spun down.
func (d *defragmenter) defragment(ctx context.Context, t *job.Task, wake bool) (DefragReport, error) {
	if d.o.Defrag.Volume == nil {
		return DefragReport{}, nil
	}
	p := &defragPass{defragmenter: d, manual: !slices.Contains(t.Args(), defragAuto), wake: wake}
	from := cursorRegion(t.Cursor())
	if p.manual {
		if err := d.surveyVolumes(ctx, -1, len(t.Cursor()) == 0 && slices.Contains(t.Args(), defragAll)); err != nil {
			return p.report, err
		}
	}
	err := p.processMarks(ctx, from, func(r meta.Region, bytes int64) error { return t.Advance(ctx, regionCursor(r), 1, bytes) })
	if err != nil {
		return p.report, err
	}
	note := fmt.Sprintf("%d extents fewer, %d dead bytes released", p.report.ExtentsSaved, p.report.DeadBytes)
	if p.report.Waiting > 0 {
		note += fmt.Sprintf("; %d regions are left for later: %v", p.report.Waiting, p.report.WaitCause)
	}
	t.SetNote(note)
	return p.report, nil
}

func regionCursor(r meta.Region) []byte {
	be := binary.BigEndian
	return be.AppendUint64(be.AppendUint64(be.AppendUint32(nil, uint32(r.Volume)), uint64(r.Ino)), uint64(r.Off))
}

// cursorRegion undoes regionCursor. Any other cursor starts from the beginning.
func cursorRegion(b []byte) meta.Region {
	if len(b) != 4+8+8 {
		return meta.Region{}
	}
	be := binary.BigEndian
	return meta.Region{Volume: fsapi.VolumeID(be.Uint32(b)), Ino: fsapi.Ino(be.Uint64(b[4:])), Off: int64(be.Uint64(b[12:]))}
}

// processMarks processes the due marks after from, and calls done after each with the number of bytes rewritten.
func (p *defragPass) processMarks(ctx context.Context, from meta.Region, done func(r meta.Region, bytes int64) error) error {
	p.full = map[string]error{}
	for {
		marks, err := p.o.Meta.FragmentMarks(ctx, from, markPage)
		if err != nil || len(marks) == 0 {
			return err
		}
		for _, m := range marks {
			from = m.Region
			due, busy := p.isDue(&m)
			if !due {
				continue
			}
			had := p.report.Bytes
			if err := p.processRegion(ctx, m, busy); err != nil {
				return err
			}
			if err := done(m.Region, p.report.Bytes-had); err != nil {
				return err
			}
		}
	}
}

// isDue reports whether a mark should be examined, and whether its region is still being written.
func (p *defragPass) isDue(m *meta.FragmentMark) (due, busy bool) {
	now := p.o.Clock.Now()
	wait, idle := m.PostponedUntil.Sub(now), now.Sub(m.LastChange)
	switch {
	case p.manual:
		return true, false
	case wait > 0 && wait <= defragMaxDelay:
		p.noteDue(m.PostponedUntil)
		return false, false
	case idle >= p.o.Defrag.IdleTime || idle < -defragOverdue: // or the clock was set back
		return true, false
	}
	p.noteDue(m.LastChange.Add(p.o.Defrag.IdleTime))
	p.noteDue(m.FirstChange.Add(defragOverdue))
	return now.Sub(m.FirstChange) >= defragOverdue, true
}

func (p *defragPass) noteDue(at time.Time) {
	if at.Before(p.nextDue) {
		p.nextDue = at
	}
}

// processRegion processes one mark. If work remains, it postpones the mark for as long as the region has been idle, so
// that a region which snapshots pin for years is rarely examined.
func (p *defragPass) processRegion(ctx context.Context, m meta.FragmentMark, busy bool) error {
	var postponed error
	for off := m.Off; off < m.Off+meta.RegionBytes; {
		next, err := p.processRange(ctx, m.Region, off, busy)
		if errors.Is(err, errDefragDue) || errors.Is(err, fsapi.Fenced) || errors.Is(err, fsapi.Closed) || ctx.Err() != nil {
			return cmp.Or(ctx.Err(), err)
		}
		postponed, off = cmp.Or(postponed, err), next
	}
	var next time.Time
	if postponed != nil {
		p.report.Waiting, p.report.WaitCause = p.report.Waiting+1, postponed
		maxDelay := defragMaxDelay
		if errors.Is(postponed, fsapi.NoSpace) {
			maxDelay = defragSpaceDelay
		}
		if now := p.o.Clock.Now(); !busy {
			next = now.Add(min(max(now.Sub(m.LastChange), p.o.Defrag.IdleTime), maxDelay))
		}
	}
	return p.o.Meta.FinishFragmentMark(ctx, m, postponed != nil || busy, next)
}

// processRange processes one batch of a region from off and returns the next offset. The error explains why a
// worthwhile rewrite was postponed.
func (p *defragPass) processRange(ctx context.Context, r meta.Region, off int64, busy bool) (next int64, err error) {
	end, vol := r.Off+meta.RegionBytes, p.o.Defrag.Volume(r.Volume)
	if vol != nil && vol.Frozen() {
		return end, fsapi.Errorf(fsapi.ReadOnly, "volume %d is read-only", r.Volume)
	}
	if !p.dryRun {
		// Re-encryption relies on this lock to exclude all rewrites by upkeep.
		unlock, err := p.compactor.mu.lock(ctx)
		if err != nil {
			return end, err
		}
		defer unlock()
	}
	f, err := p.o.Meta.FileRange(ctx, r, off, min(p.o.BatchBytes, defragBytes), defragExtents)
	switch {
	case errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist):
		return end, nil
	case err != nil:
		return end, err
	case vol == nil:
		return end, fsapi.Errorf(fsapi.Busy, "volume %d is not open", r.Volume)
	}
	list, postponed := p.chooseClusters(ctx, f, busy)
	switch {
	case len(list) == 0:
		return f.End, postponed
	case p.dryRun:
		return end, errDefragDue
	}
	err = p.rewriteClusters(ctx, vol, r, f, list)
	if errors.Is(err, fsapi.NoSpace) {
		p.full[f.Policy.String()] = err
	}
	return f.End, cmp.Or(err, postponed)
}

// chooseClusters returns the clusters to rewrite now, and the reason why any other must wait.
func (p *defragPass) chooseClusters(ctx context.Context, f *meta.FileRange, busy bool) (list []*extentCluster, postponed error) {
	o, usual, cold := &p.o.Defrag, defaultBudget(), coldBudget()
	if slices.ContainsFunc(clustersOf(f, true), func(c *extentCluster) bool { return c.isShared() && o.worthRewriting(c, usual) }) {
		postponed = errShared
	}
	if busy { // further writes would fragment it again
		usual.perExtent, cold.perExtent = 0, 0
	}
	all := slices.DeleteFunc(clustersOf(f, false), func(c *extentCluster) bool { return !o.worthRewriting(c, usual) })
	if len(all) == 0 {
		return nil, postponed
	}
	if err := p.full[f.Policy.String()]; err != nil {
		return nil, err
	}
	sources := map[fsapi.SegmentID]sourceState{}
	for _, c := range all {
		src := p.checkSources(ctx, c, sources)
		switch {
		case src.cold && !o.worthRewriting(c, cold):
		case src.err != nil:
			postponed = src.err
		default:
			list = append(list, c)
		}
	}
	if len(list) > 0 && p.compactor.lacksSpace(ctx, f.Policy.Copies, defragHeadroom, p.wake) {
		list, err := p.limitToHeadroom(list)
		return list, cmp.Or(err, postponed)
	}
	return list, postponed
}

// limitToHeadroom returns the clusters that may use defragHeadroom: those that free at least as much as they take, up
// to about one batch per pass. GC has no batch limit, because it frees the space at once.
func (p *defragPass) limitToHeadroom(all []*extentCluster) (list []*extentCluster, postponed error) {
	for _, c := range all {
		switch {
		case !p.o.Defrag.worthRewriting(c, writeBudget{perDeadByte: 1}):
			postponed = cmp.Or(postponed, errSmallGain)
		case p.headroomUsed >= p.o.BatchBytes && !p.wake:
			postponed = errHeadroom
		default:
			list, p.headroomUsed = append(list, c), p.headroomUsed+c.liveBytes
		}
	}
	return list, postponed
}

// sourceState describes the obstacles to rewriting the chunks of some segments.
type sourceState struct {
	cold bool  // stored only in buckets or on drives that spin down
	err  error // why it cannot be done now
}

func (p *defragPass) checkSources(ctx context.Context, c *extentCluster, known map[fsapi.SegmentID]sourceState) (all sourceState) {
	for _, k := range c.chunks {
		id := k.Loc.Segment
		if id.IsJournal() {
			continue
		}
		s, ok := known[id]
		if !ok {
			s = p.checkSource(ctx, id)
			known[id] = s
		}
		all.cold, all.err = all.cold || s.cold, cmp.Or(all.err, s.err)
	}
	return all
}

func (p *defragPass) checkSource(ctx context.Context, id fsapi.SegmentID) sourceState {
	seg, err := p.o.Meta.Segment(ctx, id)
	if err != nil {
		return sourceState{err: err}
	}
	if len(p.copies.unreadableDrives(&seg)) > 0 {
		return sourceState{err: fsapi.Errorf(fsapi.Busy, "segment %v has a part on a drive that cannot be read", id)}
	}
	isLocal := func(on fsapi.DriveID) bool {
		d, err := p.o.Drives.Drive(on)
		return err == nil && d.Info().Kind != bucketKind && !d.Info().Spindown
	}
	return sourceState{
		cold: !slices.ContainsFunc(seg.Copies, func(c fsapi.Placement) bool { return slices.ContainsFunc(c.Drives, isLocal) }),
		err:  p.copies.checkMovable(&seg, p.wake),
	}
}
