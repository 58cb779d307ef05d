package upkeep

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The kinds of jobs.
const (
	JobRescue    = "rescue"    // make anew what would not outlive another lost drive
	JobRepair    = "repair"    // DRIVE: make anew all that a lost drive held
	JobEvacuate  = "evacuate"  // DRIVE: move all that a drive holds elsewhere
	JobReplace   = "replace"   // DRIVE BY: move all that a drive holds to the one that takes its place
	JobRebalance = "rebalance" // [TIER [auto]]: move parts from full drives to empty ones
	JobSpread    = "spread"    // move parts apart that would be lost together
	JobRelayout  = "relayout"  // VOLUME INODE: give data the copies its policy asks for now
	JobScrub     = "scrub"     // shallow|deep [DRIVE]
	JobVerify    = "verify"    // DRIVE TIME: check what was written to a drive since a time
	JobOrphans   = "orphans"   // delete what no record knows
	JobReencrypt = "reencrypt" // VOLUME [VERSION]: encrypt anew what has an old data key
	JobGC        = "gc"        // sweep, compact, delete what is dead
	JobCompact   = "compact"   // move live frames out of segments that are mostly dead
	JobDefrag    = "defrag"    // [all|auto]: rewrite ranges of files that are fragmented or keep dead data
)

// kinds is the registry of jobs: all there are.
func (u *Upkeep) kinds() []job.Kind {
	repairs := []string{JobRescue, JobRepair, JobReplace} // what is lost comes before what could lie better
	return []job.Kind{
		{Name: JobRescue, Urgent: true, Run: u.runRescue, Help: "Rebuild missing parts of segments that would not survive another drive failure."},
		{Name: JobRepair, Usage: "DRIVE", Check: checkDrive, Run: u.runRepair, Help: "Rebuild the data of a lost or retired drive."},
		{Name: JobEvacuate, Usage: "DRIVE", Check: checkDrive, Run: u.runEvacuate, Help: "Move the data of a draining drive to other drives."},
		{Name: JobReplace, Usage: "DRIVE BY", Check: checkReplace, Run: u.runReplace, Help: "Copy or rebuild the data of a drive on its replacement, then remove the old drive."},
		{Name: JobRebalance, After: repairs, Usage: "[TIER [auto]]", Check: checkTier, Run: u.runRebalance, Help: "Move parts from the fullest drives of a tier to the emptiest; with auto slowly, and without buckets."},
		{Name: JobSpread, After: repairs, Run: u.runSpread, Help: "Spread copies and shards that share a disk or machine over others, if there are any."},
		{Name: JobRelayout, Usage: "VOLUME INODE", Check: checkTop, Run: u.runRelayout, Help: "Give data the copies that its policy asks for now."},
		{Name: JobScrub, Usage: "shallow|deep [DRIVE]", Check: checkScrub, Run: u.runScrub, Help: "Check that stored data is present (shallow) and correct (deep), and repair it if not."},
		{Name: JobVerify, Usage: "DRIVE TIME", Check: checkVerify, Run: u.runVerify, Help: "After an unclean detach, verify what a drive received since a given time, and check that the rest is present."},
		{Name: JobOrphans, Run: u.runOrphans, Help: "Delete stored data that no record refers to, once it is proven unused."},
		{Name: JobReencrypt, Usage: "VOLUME", Check: u.checkReencrypt, Run: u.runReencrypt, Help: "Re-encrypt data that uses keys from before the last rotation, and drop those keys."},
		{Name: JobGC, Run: u.runGC, Help: "Release chunks without references, compact, delete dead segments."},
		{Name: JobCompact, Run: u.runCompact, Help: "Move live data out of segments that are mostly dead or small."},
		{Name: JobDefrag, After: repairs, Usage: "[all|auto]", Check: checkDefrag, Run: u.scheduler.defrag.runDefrag, Help: "Rewrite fragmented and partly dead ranges of files; with all after a search of every file; with auto only those that are no longer written."},
	}
}

func checkDrive(args []string) ([]string, error) {
	if len(args) != 1 {
		return nil, fsapi.Errorf(fsapi.Invalid, "give one drive")
	}
	id, err := fsapi.ParseDriveID(args[0])
	return []string{id.String()}, err
}

// jobPage is how many segments a job looks at before it says where it is.
const jobPage = 64

// jobLook is how many it looks at before it does, where few are its business. That is enough for a whole page of one drive,
// however many drives there are: a repair copies no more at a time than a page has. Of a large page it is enough for a part.
func (u *means) jobLook(size int) int { return max(64, len(u.o.Drives.All())) * max(jobPage, size/16) }

// page reads the next segment records after one.
func (u *means) page(ctx context.Context, after fsapi.SegmentID) (page []meta.SegmentUse, err error) {
	page, _, err = u.pageOf(ctx, after, jobPage, anySegment)
	return page, err
}

func anySegment(*meta.SegmentUse) bool { return true }

// pageOf reads up to size next segment records that are wanted, and says which was the last that it looked at;
// zero: there are no more.
func (u *means) pageOf(ctx context.Context, after fsapi.SegmentID, size int, wanted func(*meta.SegmentUse) bool) (page []meta.SegmentUse, last fsapi.SegmentID, err error) {
	looked, most := 0, u.jobLook(size)
	err = u.o.Meta.Segments(ctx, after, func(s meta.SegmentUse) bool {
		last = s.ID
		if wanted(&s) {
			page = append(page, s)
		}
		looked++
		return len(page) < size && looked < most && ctx.Err() == nil
	})
	return page, last, err
}

// walk calls fn for the segments after the cursor that are wanted, a page at a time, and notes
// after each how far it is, with what fn says was done. prefix stands before the
// segment's id in the cursor. Pages are full of what is wanted, since what fn does for one of them it does
// at the same time: one drive of thousands has a part of few segments.
func (u *means) walk(ctx context.Context, t *job.Task, prefix []byte, after fsapi.SegmentID, wanted func(*meta.SegmentUse) bool, fn func(page []meta.SegmentUse) (items, bytes int64, err error)) error {
	return u.walkPages(ctx, t, prefix, after, func() int { return jobPage }, wanted, fn)
}

// walkWide is walk for jobs that restore redundancy: their pages keep all nodes busy.
func (u *means) walkWide(ctx context.Context, t *job.Task, prefix []byte, after fsapi.SegmentID, wanted func(*meta.SegmentUse) bool, fn func(page []meta.SegmentUse) (items, bytes int64, err error)) error {
	return u.walkPages(ctx, t, prefix, after, func() int { return max(jobPage, pagesOfWidth*u.extraWidth(false)) }, wanted, fn)
}

func (u *means) walkPages(ctx context.Context, t *job.Task, prefix []byte, after fsapi.SegmentID, size func() int, wanted func(*meta.SegmentUse) bool, fn func(page []meta.SegmentUse) (items, bytes int64, err error)) error {
	for {
		page, last, err := u.pageOf(ctx, after, size(), wanted)
		if err != nil || last.IsZero() {
			return err
		}
		items, bytes, err := fn(page)
		if err != nil {
			return err
		}
		after = last
		if err := t.Step(ctx, append(slices.Clone(prefix), after[:]...), items, bytes); err != nil {
			return err
		}
	}
}

// cursorSegment is the id at the end of a cursor that walk made with a prefix of
// n bytes; another one is from elsewhere: begin anew.
func cursorSegment(cursor []byte, n int) (prefix []byte, id fsapi.SegmentID) {
	if len(cursor) != n+len(id) {
		return make([]byte, n), id
	}
	copy(id[:], cursor[n:])
	return slices.Clone(cursor[:n]), id
}

// together does fn for segments, up to width at a time, and returns their
// errors by index.
func together(segs []meta.SegmentUse, width int, fn func(s *meta.SegmentUse) error) []error {
	errs := make([]error, len(segs))
	tokens := make(chan struct{}, width)
	var wg sync.WaitGroup
	for i := range segs {
		tokens <- struct{}{}
		wg.Go(func() {
			errs[i] = fn(&segs[i])
			<-tokens
		})
	}
	wg.Wait()
	return errs
}

// holds is which drives of a segment's record are id.
func holds(s *fsapi.Segment, id fsapi.DriveID) bool {
	return slices.ContainsFunc(s.Copies, func(c fsapi.CopyPlace) bool { return slices.Contains(c.Drives, id) })
}

// partOn is what a drive holds a part of, for walk.
func partOn(id fsapi.DriveID) func(*meta.SegmentUse) bool {
	return func(s *meta.SegmentUse) bool { return s.Condemned.IsZero() && holds(&s.Segment, id) }
}

// total says how many segments and bytes match, before work on them begins.
func (u *means) total(ctx context.Context, t *job.Task, size func(s *meta.SegmentUse) int64) error {
	var items, bytes int64
	err := u.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if n := size(&s); n > 0 {
			items++
			bytes += n
		}
		return ctx.Err() == nil
	})
	if err == nil {
		t.Total(items, bytes)
	}
	return err
}
