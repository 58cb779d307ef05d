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

// Defragmentation writes ranges of files again as new chunks, where they consist of many small
// extents or keep partly dead chunks alive. Writers leave a meta.FragmentMark, which is looked at once
// its region has been quiet for a while. This file decides when; defragplan.go what is worth it;
// defragswap.go does it. Sweep, compaction and Collect then free the old chunks as they do any others.

// Defrag are the options of defragmentation. Zero fields take the defaults named.
type Defrag struct {
	// Volume is an open volume, or nil. Without it nothing is defragmented.
	Volume func(fsapi.VolumeID) Volume
	// Ship brings the copies of the metadata up to date; nil: there are none.
	Ship func(context.Context) error

	After      time.Duration // for which a region must be unchanged; 10 minutes; negative: only by hand
	MinDead    int64         // the least gain in bytes; 16 KiB
	MinExtents int64         // or in extents; 8
}

// Volume is what defragmentation needs of an open volume. Safe for concurrent use.
type Volume interface {
	Frozen() bool
	// SwapExtents commits meta.Tx.Swap, unless the volume is frozen.
	SwapExtents(*meta.Swap) (done []int, err error)
}

const (
	defragAfter   = 10 * time.Minute    // the default of Defrag.After
	defragOverdue = 24 * time.Hour      // after which a region that is never quiet gives back its dead bytes
	defragLatest  = 30 * 24 * time.Hour // the longest that a region is put off
	defragForRoom = time.Hour           // the same where it waits for room, which rewriting others makes

	// defragHeadroom is the room on a drive that is left to writers. The old chunks go only after
	// compaction and its delay, and until then old and new both take room.
	defragHeadroom = 4 << 30

	defragBytes   = 16 << 20 // of one swap, and so of memory
	defragExtents = 4096     // of one swap

	markPage    = 256  // marks that are listed at a time, and that are looked at without a job
	surveyPage  = 8192 // extents of one step of a survey
	surveyPages = 128  // steps in one pass of Run
)

// The arguments of JobDefrag.
const (
	defragAll  = "all"
	defragAuto = "auto"
)

func (o *Defrag) defaults() {
	o.After, o.MinDead, o.MinExtents = cmp.Or(o.After, defragAfter), cmp.Or(o.MinDead, 16<<10), cmp.Or(o.MinExtents, 8)
}

// DefragReport is what a pass of defragmentation did.
type DefragReport struct {
	Bytes   int64 // of files, written again
	Dead    int64 // bytes that no file used of the chunks that it released
	Extents int64 // fewer than before
	Waiting int   // regions left for later
	Why     error // of one of them
}

// defragPass is one walk over the marks.
type defragPass struct {
	*defragmenter
	now  bool // somebody asked for it: no region has to be quiet or due
	wake bool // drives that sleep may be woken
	dry  bool // it ends with errDefragDue instead of rewriting anything

	report DefragReport
	tight  int64            // bytes that it set out to write into defragHeadroom
	full   map[string]error // why there is no room, by the text of the policy

	shipped bool  // mayRewrite has asked
	shipErr error // and that was the answer
}

var (
	errDefragDue = errors.New("there is something to defragment")
	errSmallGain = errors.New("the drives are nearly full, and it would free too little")
	errShared    = errors.New("snapshots, clones or duplicates share the data")
	errHeadroom  = fsapi.Errorf(fsapi.NoSpace, "the drives are nearly full")
	errRewritten = errors.New("the file is still being changed")
)

func checkDefrag(args []string) ([]string, error) {
	if len(args) > 1 || len(args) == 1 && args[0] != defragAll && args[0] != defragAuto {
		return nil, fsapi.Errorf(fsapi.Invalid, "give no argument, or 'all' to search every file")
	}
	return args, nil
}

// defragDue is the step of Run. It drops the marks that promise no gain, which is short work, and
// starts a job for the others, at most one in Defrag.After.
func (u *scheduler) defragDue(ctx context.Context) error {
	d, now := u.defrag, u.o.Clock.Now()
	if age := now.Sub(d.started); u.o.Defrag.Volume == nil || u.o.Defrag.After < 0 || age >= 0 && age < u.o.Defrag.After {
		return nil
	}
	if err := d.survey(ctx, surveyPages, false); err != nil {
		return err
	}
	looked := 0
	p := &defragPass{defragmenter: d, dry: true}
	err := p.walk(ctx, meta.Region{}, func(meta.Region, int64) error {
		if looked++; looked >= markPage {
			return errDefragDue
		}
		return nil
	})
	if !errors.Is(err, errDefragDue) {
		return err
	}
	d.started = now
	_, err = u.Runner.Start(ctx, JobDefrag, []string{defragAuto}, false)
	return err
}

// survey continues the search of volumes that were written without marks, by some steps; negative:
// to the end. With again it begins anew.
func (u *defragmenter) survey(ctx context.Context, steps int, again bool) error {
	vols, err := u.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	give, err := u.surveying.take(ctx)
	if err != nil {
		return err
	}
	defer give()
	for _, v := range vols {
		if open := u.o.Defrag.Volume(v.ID); open == nil || open.Frozen() { // a replica is searched once it is promoted
			continue
		}
		if again {
			err = u.o.Meta.RestartSurvey(ctx, v.ID)
		}
		for more := true; more && steps != 0 && err == nil; {
			if more, err = u.o.Meta.SurveyFragments(ctx, v.ID, surveyPage); more {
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

// runDefrag is defragmentation as a job.
func (u *defragmenter) runDefrag(ctx context.Context, t *job.Task) error {
	if u.o.Defrag.Volume == nil {
		return nil
	}
	p := &defragPass{defragmenter: u, now: !slices.Contains(t.Args(), defragAuto)}
	from := cursorRegion(t.Cursor())
	if p.now {
		if err := u.survey(ctx, -1, len(t.Cursor()) == 0 && slices.Contains(t.Args(), defragAll)); err != nil {
			return err
		}
	}
	err := p.walk(ctx, from, func(r meta.Region, bytes int64) error { return t.Step(ctx, regionCursor(r), 1, bytes) })
	if err != nil {
		return err
	}
	note := fmt.Sprintf("%d extents fewer, %d dead bytes released", p.report.Extents, p.report.Dead)
	if p.report.Waiting > 0 {
		note += fmt.Sprintf("; %d regions are left for later: %v", p.report.Waiting, p.report.Why)
	}
	t.Note(note)
	return nil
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

// defragNow is a whole pass for an administrator who asks for space.
func (u *defragmenter) defragNow(ctx context.Context) (DefragReport, error) {
	if u.o.Defrag.Volume == nil || u.o.Defrag.After < 0 {
		return DefragReport{}, nil
	}
	p := &defragPass{defragmenter: u, now: true, wake: true}
	err := u.survey(ctx, -1, false)
	if err == nil {
		err = p.walk(ctx, meta.Region{}, func(meta.Region, int64) error { return ctx.Err() })
	}
	return p.report, err
}

// walk works on the marks after a region that are due, and calls done after each with the bytes
// that it wrote.
func (p *defragPass) walk(ctx context.Context, from meta.Region, done func(r meta.Region, bytes int64) error) error {
	p.full = map[string]error{}
	for {
		marks, err := p.o.Meta.FragmentMarks(ctx, from, markPage)
		if err != nil || len(marks) == 0 {
			return err
		}
		for _, m := range marks {
			from = m.Region
			due, busy := p.due(&m)
			if !due {
				continue
			}
			had := p.report.Bytes
			if err := p.region(ctx, m, busy); err != nil {
				return err
			}
			if err := done(m.Region, p.report.Bytes-had); err != nil {
				return err
			}
		}
	}
}

// due reports whether a mark is to be looked at, and whether its region is still being written.
func (p *defragPass) due(m *meta.FragmentMark) (due, busy bool) {
	now := p.o.Clock.Now()
	wait, quiet := m.Next.Sub(now), now.Sub(m.Last)
	switch {
	case p.now:
		return true, false
	case wait > 0 && wait <= defragLatest:
		return false, false
	case quiet >= p.o.Defrag.After || quiet < -defragOverdue: // or the clock was set back
		return true, false
	}
	return now.Sub(m.First) >= defragOverdue, true
}

// region works on one mark. If something has to stay for now, the mark is put off for as long as
// the region has been quiet: the looks at a region that snapshots hold for years become rare.
func (p *defragPass) region(ctx context.Context, m meta.FragmentMark, busy bool) error {
	var later error
	for off := m.Off; off < m.Off+meta.RegionBytes; {
		next, err := p.window(ctx, m.Region, off, busy)
		if errors.Is(err, errDefragDue) || errors.Is(err, fsapi.Fenced) || errors.Is(err, fsapi.Closed) || ctx.Err() != nil {
			return cmp.Or(ctx.Err(), err)
		}
		later, off = cmp.Or(later, err), next
	}
	var next time.Time
	if later != nil {
		p.report.Waiting, p.report.Why = p.report.Waiting+1, later
		latest := defragLatest
		if errors.Is(later, fsapi.NoSpace) {
			latest = defragForRoom
		}
		if now := p.o.Clock.Now(); !busy {
			next = now.Add(min(max(now.Sub(m.Last), p.o.Defrag.After), latest))
		}
	}
	return p.o.Meta.SettleMark(ctx, m, later != nil || busy, next)
}

// window works on the part of a region that begins at off, and says where the next begins. The
// error is why something that is worth rewriting stays.
func (p *defragPass) window(ctx context.Context, r meta.Region, off int64, busy bool) (next int64, err error) {
	end, vol := r.Off+meta.RegionBytes, p.o.Defrag.Volume(r.Volume)
	if vol != nil && vol.Frozen() {
		return end, fsapi.Errorf(fsapi.ReadOnly, "volume %d is read-only", r.Volume)
	}
	if !p.dry {
		// Re-encryption relies on this turn to know of all that upkeep is writing.
		give, err := p.compaction.turn.take(ctx)
		if err != nil {
			return end, err
		}
		defer give()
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
	list, later := p.choose(ctx, f, busy)
	switch {
	case len(list) == 0:
		return f.End, later
	case p.dry:
		return end, errDefragDue
	}
	if err := p.mayRewrite(ctx); err != nil {
		return end, err
	}
	err = p.rewrite(ctx, vol, r, f, list)
	if errors.Is(err, fsapi.NoSpace) {
		p.full[f.Policy.String()] = err
	}
	return f.End, cmp.Or(err, later)
}

// choose picks the clusters of a range to rewrite now. The error is why another has to wait.
func (p *defragPass) choose(ctx context.Context, f *meta.FileRange, busy bool) (list []*cluster, later error) {
	o, usual, cold := &p.o.Defrag, usualPrice(), coldPrice()
	if slices.ContainsFunc(clustersOf(f, true), func(c *cluster) bool { return c.shared() && o.pays(c, usual) }) {
		later = errShared
	}
	if busy { // the next writes would undo what is gained for reading
		usual.perExtent, cold.perExtent = 0, 0
	}
	all := slices.DeleteFunc(clustersOf(f, false), func(c *cluster) bool { return !o.pays(c, usual) })
	if len(all) == 0 {
		return nil, later
	}
	if err := p.full[f.Policy.String()]; err != nil {
		return nil, err
	}
	sources := map[fsapi.SegmentID]sourceState{}
	for _, c := range all {
		src := p.sourcesOf(ctx, c, sources)
		switch {
		case src.cold && !o.pays(c, cold):
		case src.err != nil:
			later = src.err
		default:
			list = append(list, c)
		}
	}
	if len(list) > 0 && p.compaction.lacksRoom(ctx, f.Policy.Copies, defragHeadroom, p.wake) {
		list, err := p.ration(list)
		return list, cmp.Or(err, later)
	}
	return list, later
}

// ration keeps the clusters that may be written into defragHeadroom: those that free at least what
// they take, and about a batch of them in a pass. GC has no such bound, as it frees the room at once.
func (p *defragPass) ration(all []*cluster) (list []*cluster, later error) {
	for _, c := range all {
		switch {
		case !p.o.Defrag.pays(c, price{perDeadByte: 1}):
			later = cmp.Or(later, errSmallGain)
		case p.tight >= p.o.BatchBytes && !p.wake:
			later = errHeadroom
		default:
			list, p.tight = append(list, c), p.tight+c.live
		}
	}
	return list, later
}

// sourceState is what speaks against rewriting the chunks of some segments.
type sourceState struct {
	cold bool  // reading them takes a bucket, or a drive that spins down
	err  error // why it cannot be done now
}

func (p *defragPass) sourcesOf(ctx context.Context, c *cluster, known map[fsapi.SegmentID]sourceState) (all sourceState) {
	for _, k := range c.chunks {
		id := k.Loc.Segment
		if id.IsJournal() {
			continue
		}
		s, ok := known[id]
		if !ok {
			s = p.source(ctx, id)
			known[id] = s
		}
		all.cold, all.err = all.cold || s.cold, cmp.Or(all.err, s.err)
	}
	return all
}

func (p *defragPass) source(ctx context.Context, id fsapi.SegmentID) sourceState {
	seg, err := p.o.Meta.Segment(ctx, id)
	if err != nil {
		return sourceState{err: err}
	}
	if len(p.copies.gone(&seg)) > 0 {
		return sourceState{err: fsapi.Errorf(fsapi.Busy, "segment %v has a part on a drive that cannot be read", id)}
	}
	near := func(on fsapi.DriveID) bool {
		d, err := p.o.Drives.Drive(on)
		return err == nil && d.Info().Kind != bucketKind && !d.Info().Spindown
	}
	return sourceState{
		cold: !slices.ContainsFunc(seg.Copies, func(c fsapi.CopyPlace) bool { return slices.ContainsFunc(c.Drives, near) }),
		err:  p.copies.movable(&seg, p.wake),
	}
}
