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
	JobRescue    = "rescue"    // rebuild segments that would not survive another drive failure
	JobHeal      = "heal"      // repair the parts in the damage register
	JobRepair    = "repair"    // DRIVE: rebuild all data of a lost drive
	JobEvacuate  = "evacuate"  // DRIVE: move all data off a drive
	JobReplace   = "replace"   // DRIVE BY: move all data of a drive to its replacement
	JobRebalance = "rebalance" // [TIER [auto]]: move parts from full drives to empty ones
	JobSpread    = "spread"    // separate parts that share a failure domain
	JobRelayout  = "relayout"  // VOLUME INODE: apply the current storage policy to existing data
	JobScrub     = "scrub"     // shallow|deep [DRIVE|auto]
	JobVerify    = "verify"    // DRIVE TIME: check what was written to a drive since a time
	JobOrphans   = "orphans"   // [awake]: adopt, quarantine or delete unrecorded blobs
	JobReencrypt = "reencrypt" // VOLUME [VERSION]: re-encrypt data that uses an old key
	JobGC        = "gc"        // sweep, compact and delete dead segments
	JobCompact   = "compact"   // move live frames out of segments that are mostly dead
	JobDefrag    = "defrag"    // [all|auto]: rewrite ranges of files that are fragmented or keep dead data
)

// jobKinds returns all kinds of jobs.
func (u *Upkeep) jobKinds() []job.Kind {
	return []job.Kind{
		{Name: JobRescue, Priority: topPriority, Run: u.runRescue, Help: "Rebuild missing parts of segments that would not survive another drive failure."},
		{Name: JobHeal, Retry: job.RetryFromStart, Lane: reservedLane, Priority: healPriority, Run: u.healer.runHeal, Help: "Repair the damaged copies that reads and scrubs have left."},
		{Name: JobRepair, Priority: passPriority, Usage: "DRIVE", CheckArgs: checkDriveArgs, Run: u.runRepair, Help: "Rebuild the data of a lost or retired drive."},
		{Name: JobEvacuate, Lane: reservedLane, Usage: "DRIVE", CheckArgs: checkDriveArgs, Run: u.runEvacuate, Help: "Move the data of a draining drive to other drives."},
		{Name: JobReplace, Priority: passPriority, Usage: "DRIVE BY", CheckArgs: checkReplaceArgs, Run: u.runReplace, Help: "Copy or rebuild the data of a drive on its replacement, then remove the old drive."},
		{Name: JobRebalance, Retry: job.RetryFromStart, Usage: "[TIER [auto]]", CheckArgs: checkRebalanceArgs, Run: u.runRebalance, Help: "Move parts from the fullest drives of a tier to the emptiest; with auto slowly, and without buckets."},
		{Name: JobSpread, Retry: job.RetryFromStart, Run: u.runSpread, Help: "Spread copies and shards that share a disk or machine over others, if there are any."},
		{Name: JobRelayout, Retry: job.RetryFromStart, Usage: "VOLUME INODE", CheckArgs: checkRelayoutArgs, Run: u.runRelayout, Help: "Give data the copies that its policy asks for now."},
		{Name: JobScrub, Retry: job.RetryAtCursor, Lane: scrubLane, Usage: "shallow|deep [DRIVE|auto]", CheckArgs: checkScrubArgs, Run: u.runScrub, Help: "Check that stored data is present (shallow) and correct (deep), and repair it if not; with auto it downloads only a sample of each bucket."},
		{Name: JobVerify, Retry: job.RetryAlways, Lane: reservedLane, Usage: "DRIVE TIME", CheckArgs: checkVerifyArgs, Run: u.runVerify, Help: "After an unclean detach, verify what a drive received since a given time, and check that the rest is present."},
		{Name: JobOrphans, Retry: job.RetryFromStart, Usage: "[awake]", CheckArgs: checkOrphanArgs, Run: u.runOrphans, Help: "Adopt or quarantine stored data that no record refers to, and delete what is recorded as dead; with awake not on drives that spin down."},
		{Name: JobReencrypt, Usage: "VOLUME", CheckArgs: u.checkReencryptArgs, Run: u.runReencrypt, Help: "Re-encrypt data that uses keys from before the last rotation, and drop those keys."},
		{Name: JobGC, Retry: job.RetryFromStart, Run: u.runGC, Help: "Release chunks without references, compact, delete dead segments."},
		{Name: JobCompact, Retry: job.RetryFromStart, Run: u.runCompact, Help: "Move live data out of segments that are mostly dead or small."},
		{Name: JobDefrag, Retry: job.RetryFromStart, Usage: "[all|auto]", CheckArgs: checkDefragArgs, Run: u.scheduler.defrag.runDefrag, Help: "Rewrite fragmented and partly dead ranges of files; with all after a search of every file; with auto only those that are no longer written."},
	}
}

// passPriority ranks the jobs that restore redundancy above all others, and among themselves by the pass in their
// cursor. So the least redundant segments of all lost drives come first.
func passPriority(cursor []byte) int {
	prefix, _ := parseSegmentCursor(cursor, 1)
	return passCount - min(int(prefix[0]), passRest)
}

func topPriority([]byte) int { return passPriority(nil) }

// reservedLane keeps a job from queueing behind scrubs and re-encryptions, which take weeks in a large store.
func reservedLane([]string) (name string, reserved bool) { return "", true }

// scrubLane lets the daily shallow scrub run during a deep one.
func scrubLane(args []string) (name string, reserved bool) { return args[0], args[0] == "shallow" }

// beginPass sets the cursor, and so the priority, of a job that has completed the passes before this one.
func beginPass(ctx context.Context, t *job.Task, pass int) error {
	return t.Advance(ctx, append([]byte{byte(pass)}, new(fsapi.SegmentID)[:]...), 0, 0)
}

func checkDriveArgs(args []string) ([]string, error) {
	if len(args) != 1 {
		return nil, fsapi.Errorf(fsapi.Invalid, "give one drive")
	}
	id, err := fsapi.ParseDriveID(args[0])
	return []string{id.String()}, err
}

// jobPage is the number of segments that a job processes between progress updates.
const jobPage = 64

// scanLimit bounds the records scanned for one page when few of them match. It grows with the number of drives so that one drive's
// segments still fill jobPage entries, which bounds a repair's concurrency. Larger pages may be partly filled.
func (ss *sharedState) scanLimit(size int) int {
	return max(64, len(ss.o.Drives.All())) * max(jobPage, size/16)
}

// nextPage returns the next jobPage segment records.
func (ss *sharedState) nextPage(ctx context.Context, after fsapi.SegmentID) (page []meta.SegmentUse, err error) {
	page, _, err = ss.nextMatching(ctx, after, jobPage, anySegment)
	return page, err
}

func anySegment(*meta.SegmentUse) bool { return true }

// nextMatching returns up to size matching segment records and the last ID scanned, which is zero at the end.
func (ss *sharedState) nextMatching(ctx context.Context, after fsapi.SegmentID, size int, match func(*meta.SegmentUse) bool) (page []meta.SegmentUse, last fsapi.SegmentID, err error) {
	scanned, limit := 0, ss.scanLimit(size)
	err = ss.o.Meta.Segments(ctx, after, func(s meta.SegmentUse) bool {
		last = s.ID
		if match(&s) {
			page = append(page, s)
		}
		scanned++
		return len(page) < size && scanned < limit
	})
	return page, last, err
}

// walkSegments calls fn for pages of matching segments after the given ID. After each page it reports progress, with
// prefix plus the last ID as the cursor. Filtering comes before paging because fn processes a page concurrently, and
// one drive among thousands appears in few segments.
func (ss *sharedState) walkSegments(ctx context.Context, t *job.Task, prefix []byte, after fsapi.SegmentID, match func(*meta.SegmentUse) bool, fn func(page []meta.SegmentUse) (items, bytes int64, err error)) error {
	return ss.walkPages(ctx, t, prefix, after, func() int { return jobPage }, match, fn)
}

// walkWide is like walkSegments, with pages large enough to keep all nodes busy. Jobs that restore redundancy use it.
func (ss *sharedState) walkWide(ctx context.Context, t *job.Task, prefix []byte, after fsapi.SegmentID, match func(*meta.SegmentUse) bool, fn func(page []meta.SegmentUse) (items, bytes int64, err error)) error {
	return ss.walkPages(ctx, t, prefix, after, func() int { return max(jobPage, pageWidthFactor*ss.extraWidth(false)) }, match, fn)
}

func (ss *sharedState) walkPages(ctx context.Context, t *job.Task, prefix []byte, after fsapi.SegmentID, size func() int, match func(*meta.SegmentUse) bool, fn func(page []meta.SegmentUse) (items, bytes int64, err error)) error {
	for {
		page, last, err := ss.nextMatching(ctx, after, size(), match)
		if err != nil || last.IsZero() {
			return err
		}
		items, bytes, err := fn(page)
		if err != nil {
			return err
		}
		after = last
		if err := t.Advance(ctx, append(slices.Clone(prefix), after[:]...), items, bytes); err != nil {
			return err
		}
	}
}

// parseSegmentCursor splits a cursor of walkSegments into its n-byte prefix and segment ID. Any other cursor restarts from
// the beginning.
func parseSegmentCursor(cursor []byte, n int) (prefix []byte, id fsapi.SegmentID) {
	if len(cursor) != n+len(id) {
		return make([]byte, n), id
	}
	copy(id[:], cursor[n:])
	return slices.Clone(cursor[:n]), id
}

// forEachParallel calls fn for each segment, at most width at a time, and returns the errors by index.
func forEachParallel[S any](segs []S, width int, fn func(s *S) error) []error {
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

// hasPartOn reports whether a segment has a replica or shard on a drive.
func hasPartOn(s *fsapi.Segment, id fsapi.DriveID) bool {
	return slices.ContainsFunc(s.Copies, func(c fsapi.Placement) bool { return slices.Contains(c.Drives, id) })
}

// partOn returns a filter for the uncondemned segments with a part on a drive.
func partOn(id fsapi.DriveID) func(*meta.SegmentUse) bool {
	return func(s *meta.SegmentUse) bool { return s.Condemned.IsZero() && hasPartOn(&s.Segment, id) }
}

// reportTotal sets a job's totals from the segments for which size is positive.
func (ss *sharedState) reportTotal(ctx context.Context, t *job.Task, size func(s *meta.SegmentUse) int64) error {
	var items, bytes int64
	err := ss.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if n := size(&s); n > 0 {
			items++
			bytes += n
		}
		return true
	})
	if err == nil {
		t.SetTotal(items, bytes)
	}
	return err
}
