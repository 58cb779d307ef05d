package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Checker checks the layers of an open store, which may be serving.
type Checker struct {
	Meta    *meta.Store
	Drives  *drives.Table
	Blob    *blob.Store
	Upkeep  *upkeep.Upkeep
	Volumes *volumes.Table
	// SkipDrives leaves drives that cannot be opened out of the problems: the caller reports them.
	SkipDrives bool
	// MetaScrub checks the copies of the metadata and the small objects. It is nil in a recovery, which replaces them.
	MetaScrub *metascrub.Scrubber

	offline bool
}

func checkerOf(n *store.Store) *Checker {
	return &Checker{Meta: n.Meta, Drives: n.Drives, Blob: n.Blob, Upkeep: n.Upkeep, Volumes: n.Volumes}
}

// checkRun is one check of everything, online or offline.
type checkRun struct {
	layers *Checker
	req    api.Fsck
	emit   func(api.FsckEvent) error
	found  fsckFindings

	mu       sync.Mutex // held during emit
	problems int64      // guarded by mu
	repaired int64      // guarded by mu
	err      error      // from emit: the reader is gone; guarded by mu
	// lost maps each unreadable segment to its unreadable chunks, or to nil if those are unknown; guarded by mu.
	lost map[fsapi.SegmentID]map[fsapi.ChunkID]bool
	// unchecked has the drives that were inaccessible; guarded by mu.
	unchecked map[fsapi.DriveID]uncheckedParts
}

// uncheckedParts are the replicas and shards on one drive whose state stays unknown (D28).
type uncheckedParts struct {
	count int
	bytes int64
	cause error // the first; nil for a drive that is not open
}

// FsckFailed returns the last event of a check that was aborted.
func FsckFailed(err error) api.FsckEvent { return api.FsckEvent{End: true, Error: err.Error()} }

// Fsck checks a data directory that no server has open.
func Fsck(ctx context.Context, open Opener, cfg config.Config, req api.Fsck, emit func(api.FsckEvent) error) error {
	log, err := telemetry.NewLogger(os.Stderr, "error", cfg.Log.Format)
	if err != nil {
		return err
	}
	n, closeStore, err := open(ctx, cfg, log, nil)
	if err != nil {
		return err
	}
	err = checkOffline(ctx, n, req, emit)
	return errors.Join(err, closeStore(ctx))
}

func checkOffline(ctx context.Context, n *store.Store, req api.Fsck, emit func(api.FsckEvent) error) error {
	check, clean := checkerOf(n), false
	check.MetaScrub, check.offline = n.MetaScrub, true
	err := check.Fsck(ctx, req, func(e api.FsckEvent) error { clean = e.Clean; return emit(e) })
	if err == nil && clean { // else the copies on the drives may be the better metadata
		if err := n.Backups.CopyAfterTool(ctx, false); err != nil {
			n.Log.Error("the metadata was not copied to the drives: the next start of the server does that", "err", err)
		}
	}
	return err
}

// Fsck checks drives, metadata, segments, orphans and the journal, and repairs them if req says so. Findings
// and the verdict go to emit, which is never called concurrently. An error means that the check was aborted.
func (n *Checker) Fsck(ctx context.Context, req api.Fsck, emit func(api.FsckEvent) error) error {
	c := &checkRun{layers: n, req: req, emit: emit, unchecked: map[fsapi.DriveID]uncheckedParts{}}
	phases := []func(context.Context) error{
		c.drives, c.metadata, c.oldFrames, c.segments, c.reportUnchecked, c.files, c.orphans, c.journal, c.copies, c.recordFindings,
	}
	for _, phase := range phases {
		if err := phase(drive.Uncached(ctx)); err != nil {
			return err
		}
		if err := c.emitErr(); err != nil {
			return err
		}
	}
	end := api.FsckEvent{End: true, Clean: c.problems == c.repaired, Problems: c.problems - c.repaired}
	for _, u := range c.unchecked {
		end.UncheckedBytes += u.bytes
	}
	return emit(end)
}

func (c *checkRun) send(e api.FsckEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sendLocked(e)
}

func (c *checkRun) sendLocked(e api.FsckEvent) {
	if c.err == nil {
		c.err = c.emit(e)
	}
}

// emitErr returns the first error of emit.
func (c *checkRun) emitErr() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

func (c *checkRun) progress(phase string, done, total int64) {
	c.send(api.FsckEvent{Phase: phase, Done: done, Total: total})
}

func (c *checkRun) problem(repaired bool, format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.problems++
	if repaired {
		c.repaired++
	}
	c.sendLocked(api.FsckEvent{Problem: fmt.Sprintf(format, args...), Repaired: repaired})
}

// drives checks that every recorded drive is open.
func (c *checkRun) drives(ctx context.Context) error {
	recs, err := c.layers.Meta.Drives(ctx)
	if err != nil || c.layers.SkipDrives {
		return err
	}
	for i, rec := range recs {
		c.progress("drives", int64(i), int64(len(recs)))
		if _, err := c.layers.Drives.Set.Drive(rec.ID); err != nil {
			c.problem(false, "drive %s (%v) at %s cannot be opened: %v", rec.Name, rec.ID, rec.Where, c.layers.Drives.OpenError(rec.ID))
		}
	}
	return nil
}

// copies checks the metadata backups and the small files that a start or a recovery needs. A server rewrites
// damaged backups even without Repair, because status would otherwise count on them (D16). An offline check
// replaces them only with metadata that it has found sound.
func (c *checkRun) copies(ctx context.Context) error {
	if c.layers.MetaScrub == nil {
		return nil
	}
	keep := c.layers.offline && (!c.req.Repair || c.problems != c.repaired) // no lock: its writers have ended
	found, err := c.layers.MetaScrub.Scrub(ctx, metascrub.Scope{Deep: c.req.Deep, Repair: c.req.Repair, KeepCopies: keep, Wake: true})
	for _, f := range found {
		c.problem(f.Repaired, "%v", f.Err)
	}
	if errors.Is(err, fsapi.CodeOutage) {
		c.problem(false, "a copy of the metadata was not checked: %v", err)
	} else if err != nil && ctx.Err() == nil {
		c.problem(false, "the metadata or a copy of it cannot be repaired: %v", err)
	}
	return ctx.Err()
}

// metadata checks the records of every volume against each other.
func (c *checkRun) metadata(ctx context.Context) error {
	recs, err := c.layers.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	check := c.layers.Meta.Checker()
	for _, rec := range recs {
		if rec.Deleting {
			continue
		}
		progress := func(stage string, done int64) { c.progress(rec.Name+": "+stage, done, 0) }
		found := 0
		report := func(p meta.Problem) {
			found++
			c.finding(&c.found.Present, c.req.Repair && p.Repairable, "volume %s: %s: %s", rec.Name, p.Kind, p.Text)
		}
		if !c.req.Repair {
			if err := check.Check(ctx, rec.ID, progress, report); err != nil {
				return err
			}
			if err := c.snapshots(ctx, rec); err != nil {
				return err
			}
			continue
		}
		left, err := check.Repair(ctx, rec.ID, progress, report)
		if err != nil {
			return err
		}
		if err := c.snapshots(ctx, rec); err != nil {
			return err
		}
		if left > 0 {
			c.finding(&c.found.Present, false, "volume %s: %d of %d problems could not be repaired", rec.Name, left, found)
		}
	}
	return nil
}

// snapshots checks the tree of each snapshot, with Deep only.
func (c *checkRun) snapshots(ctx context.Context, rec meta.Volume) error {
	if !c.req.Deep {
		return nil
	}
	list, err := c.layers.Meta.Snapshots(ctx, rec.ID)
	if err != nil {
		return err
	}
	for _, s := range slices.Backward(list) { // each check relies on that of the next newer one, which may be deleted meanwhile
		if s.Deleting {
			continue
		}
		err := c.layers.Meta.CheckSnapshot(ctx, rec.ID, s.ID,
			func(stage string, done int64) { c.progress(rec.Name+" at "+s.Name+": "+stage, done, 0) },
			func(p meta.Problem) {
				c.finding(&c.found.Snapshots, false, "volume %s at snapshot %s: %s: %s", rec.Name, s.Name, p.Kind, p.Text)
			})
		if err != nil && !errors.Is(err, fsapi.NotExist) { // deleted while we check
			return err
		}
	}
	return nil
}

// oldFrames, with Repair, recovers unreadable chunks from older segments that still contain them. It runs
// before the segment check, which would report them as lost.
func (c *checkRun) oldFrames(ctx context.Context) error {
	if !c.req.Repair {
		return nil
	}
	if err := upkeep.RestoreFromOldFrames(ctx, c.layers.Upkeep); err != nil && ctx.Err() == nil {
		c.problem(false, "the search for older copies of unreadable data failed: %v", err)
	}
	return ctx.Err()
}

// Numbers of segments checked concurrently. A shallow check is a few requests, bound by the latency of buckets
// and spinning disks. A deep check reads the whole segment, which keeps a drive busy by itself.
const (
	shallowChecks = 32
	deepChecks    = 4
)

// segments checks each recorded segment on each of its drives; with Deep, every frame.
func (c *checkRun) segments(ctx context.Context) error {
	var total int64
	var uses []fsapi.SegmentID
	err := c.layers.Meta.Segments(ctx, fsapi.SegmentID{}, func(u meta.SegmentUse) bool {
		uses = append(uses, u.ID)
		total += u.Size
		return true
	})
	if err != nil {
		return err
	}
	done := int64(0) // guarded by c.mu
	checks, ctx := errgroup.WithContext(ctx)
	checks.SetLimit(shallowChecks)
	if c.req.Deep {
		checks.SetLimit(deepChecks)
	}
	for _, id := range uses {
		checks.Go(func() error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			seg, err := c.layers.Meta.Segment(ctx, id)
			if errors.Is(err, fsapi.NotExist) { // deleted while we check online
				return nil
			}
			if err != nil {
				return err
			}
			if err := c.segment(ctx, &seg); err != nil {
				return err
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			done += seg.Size
			c.sendLocked(api.FsckEvent{Phase: "segments", Done: done, Total: total, Unit: api.UnitBytes})
			return c.err
		})
	}
	return checks.Wait()
}

// badPart is a replica or shard that failed its check.
type badPart struct {
	drive    fsapi.DriveID
	err      error
	repaired bool
}

// segment checks one segment, and reports its problems unless nothing lives in it.
func (c *checkRun) segment(ctx context.Context, seg *fsapi.Segment) error {
	bad, state, err := c.parts(ctx, seg)
	if err != nil {
		return err
	}
	readable := state == copyReadable
	if readable && len(bad) == 0 {
		return nil
	}
	if !c.needed(ctx, seg.ID) {
		return nil
	}
	vacated := false
	damaged := slices.ContainsFunc(bad, func(b badPart) bool { return fsapi.IsDamage(b.err) })
	if c.req.Repair && state == copyUnreadable && damaged {
		// No copy is intact, but together they may still have every frame.
		vacated = c.vacate(ctx, seg)
	}
	for _, b := range bad {
		c.problem(b.repaired || vacated, "segment %v on drive %s: %v", seg.ID, c.layers.Drives.Label(b.drive), b.err)
	}
	if readable || vacated {
		return nil
	}
	if state == copyUnknown {
		c.noteUnreadable(seg.ID, nil)
		return nil
	}
	where, chunks := c.damaged(ctx, seg)
	if chunks != nil && len(chunks) == 0 {
		c.problem(false, "segment %v has no intact copy, but each of its chunks can be read: run this again with --repair", seg.ID)
		return nil
	}
	c.problem(false, "segment %v cannot be read whole from its remaining copies: the damaged data is lost unless a drive comes back%s", seg.ID, where)
	c.noteUnreadable(seg.ID, chunks)
	return nil
}

func (c *checkRun) noteUnreadable(id fsapi.SegmentID, chunks map[fsapi.ChunkID]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lost == nil {
		c.lost = map[fsapi.SegmentID]map[fsapi.ChunkID]bool{}
	}
	c.lost[id] = chunks
}

func (c *checkRun) noteUnchecked(id fsapi.DriveID, bytes int64, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u := c.unchecked[id]
	c.unchecked[id] = uncheckedParts{u.count + 1, u.bytes + bytes, cmp.Or(u.cause, cause)}
}

// reportUnchecked reports how much data could not be checked on each open drive. A server also starts a scrub
// of that drive, which waits until it responds.
func (c *checkRun) reportUnchecked(ctx context.Context) error {
	depth := "shallow"
	if c.req.Deep {
		depth = "deep"
	}
	for _, id := range slices.Sorted(maps.Keys(c.unchecked)) { // no lock: its writers have ended
		u, next := c.unchecked[id], "run this again when the drive responds"
		if u.cause == nil { // reported as a drive that cannot be opened
			continue
		}
		if c.layers.MetaScrub != nil && !c.layers.offline {
			if _, err := c.layers.Upkeep.Runner.Start(ctx, upkeep.JobScrub, []string{depth, id.String()}, false); err == nil {
				next = "a scrub checks the drive when it responds"
			}
		}
		c.problem(false, "%s in %d replicas or shards on drive %s were not checked (%s): %v",
			units.FormatSize(u.bytes), u.count, c.layers.Drives.Label(id), next, u.cause)
	}
	return ctx.Err()
}

// copyState is the state of a segment's best copy.
type copyState int

const (
	copyUnreadable copyState = iota
	copyUnknown              // it is readable if the parts that could not be checked are intact
	copyReadable
)

// parts checks each replica and shard, with Repair rewrites a bad one from the others, and updates the register
// that status shows. It counts the parts on inaccessible drives as unchecked.
func (c *checkRun) parts(ctx context.Context, seg *fsapi.Segment) (bad []badPart, state copyState, err error) {
	known := c.layers.Upkeep.Damage()
	for i := range seg.Copies {
		cp := &seg.Copies[i]
		good, unknown := 0, 0
		for part, id := range cp.Drives {
			if id == 0 {
				continue
			}
			if _, err := c.layers.Drives.Set.Drive(id); err != nil {
				if c.noteUnchecked(id, blob.PartSize(seg.Size, cp, part), nil); c.expectsBack(id) {
					unknown++
				}
				continue
			}
			deep := c.req.Deep || known.Has(seg.ID, id) // only a full read can clear known damage
			err := c.part(ctx, seg, cp, part, deep)
			if fsapi.IsMediaError(err) { // the deep check tells a bad sector from a dead disk
				err = c.part(ctx, seg, cp, part, true)
			}
			if err != nil && ctx.Err() != nil {
				return nil, state, ctx.Err()
			}
			if fsapi.IsInaccessible(err) && !errors.Is(err, blob.ErrNoKey) {
				if unknown++; c.needed(ctx, seg.ID) {
					c.noteUnchecked(id, blob.PartSize(seg.Size, cp, part), err)
				}
				continue
			}
			repaired := err != nil && c.repair(ctx, seg, id)
			if err != nil {
				bad = append(bad, badPart{id, err, repaired})
			}
			switch {
			case err == nil || repaired:
				if good++; deep {
					known.Clear(ctx, seg.ID, id)
				}
			case fsapi.IsDamage(err) && c.layers.Drives.Get(id).Readable:
				known.Add(ctx, seg.ID, id, damage.ByFsck, err)
			}
		}
		if need := max(1, cp.K); good >= need {
			state = copyReadable
		} else if good+unknown >= need {
			state = max(state, copyUnknown)
		}
	}
	return bad, state, nil
}

// expectsBack reports whether a drive is on record, and nobody has given it up.
func (c *checkRun) expectsBack(id fsapi.DriveID) bool {
	rec, ok := c.layers.Drives.Record(id)
	return ok && !c.layers.Drives.GivenUp(rec.Name)
}

// vacate moves the intact data out of a damaged segment, and reports whether that was all of its live data.
func (c *checkRun) vacate(ctx context.Context, seg *fsapi.Segment) bool {
	done, err := c.layers.Upkeep.Vacate(ctx, seg.ID)
	if err != nil {
		c.problem(false, "the intact data of segment %v cannot be moved out of it: %v", seg.ID, err)
	}
	return done
}

// files names every file that has data in the segments that were found unreadable.
func (c *checkRun) files(ctx context.Context) error {
	if len(c.lost) == 0 { // no lock: its writers have ended
		return nil
	}
	while := ""
	if len(c.unchecked) > 0 {
		while = " from the drives that respond"
	}
	lost := func(chunk fsapi.ChunkID, in fsapi.SegmentID) bool {
		chunks, ok := c.lost[in]
		return ok && (chunks == nil || chunks[chunk])
	}
	return c.layers.Meta.FilesWithChunks(ctx, lost, func(f meta.AffectedFile) bool {
		c.problem(false, "file %v has %s in segments that cannot be read%s", f, units.FormatSize(f.Bytes), while)
		return c.emitErr() == nil
	})
}

// maxDamaged bounds the files that are named for one segment.
const maxDamaged = 100

// damaged lists the file ranges whose frames are intact in no copy, and returns their chunks. It reads every
// frame, and so needs Deep and the segment's directory. Without these chunks is nil.
func (c *checkRun) damaged(ctx context.Context, seg *fsapi.Segment) (where string, chunks map[fsapi.ChunkID]bool) {
	if !c.req.Deep {
		return "", nil
	}
	v := c.layers.Volumes.ByID(seg.Volume)
	r, err := c.layers.Blob.Open(ctx, seg)
	if err != nil || v == nil {
		return "; its own directory cannot be read", nil
	}
	chunks = map[fsapi.ChunkID]bool{}
	var list []string
	dir := r.Directory()
	all := make([]fsapi.Chunk, len(dir))
	for i, e := range dir {
		all[i] = fsapi.Chunk{ID: e.Chunk, Len: e.Len, Loc: r.Location(e)}
	}
	err = c.layers.Blob.ScanChunks(ctx, seg.Volume, all, func(i int, _ []byte, err error) error {
		if err == nil {
			return nil
		}
		e := dir[i]
		chunks[e.Chunk] = true
		if len(list) < maxDamaged {
			list = append(list, fmt.Sprintf("%s (%d bytes at %d)", v.PathOf(ctx, e.Ino), e.Len, e.FileOff))
		}
		return nil
	})
	if err != nil {
		return "", nil
	}
	if len(chunks) > len(list) {
		list = append(list, "and more")
	}
	return ": " + strings.Join(list, ", "), chunks
}

// needed reports whether a segment may have live data. It may have been deleted while we check online.
func (c *checkRun) needed(ctx context.Context, id fsapi.SegmentID) bool {
	_, live, err := c.layers.Meta.SegmentState(ctx, id)
	return live != 0 || err != nil && !errors.Is(err, fsapi.NotExist)
}

func (c *checkRun) repair(ctx context.Context, seg *fsapi.Segment, id fsapi.DriveID) bool {
	return c.req.Repair && c.layers.Blob.Repair(ctx, seg.ID, id) == nil
}

// part checks the presence, identity and size of one replica or shard; if deep, all its bytes.
func (c *checkRun) part(ctx context.Context, seg *fsapi.Segment, cp *fsapi.Placement, n int, deep bool) error {
	if deep {
		return c.layers.Blob.VerifyPart(ctx, seg, cp, n)
	}
	d, err := c.layers.Drives.Set.Drive(cp.Drives[n])
	if err != nil {
		return err
	}
	if !cp.Sharded() {
		r, err := c.layers.Blob.OpenSegment(ctx, d, seg.ID)
		if err == nil && r.Size() != seg.Size {
			err = fsapi.Errorf(fsapi.Corrupt, "it has %d bytes, its record says %d", r.Size(), seg.Size)
		}
		return err
	}
	b, err := d.Stat(ctx, blob.PartName(seg.ID, cp, n))
	if err != nil {
		return err
	}
	h, err := c.layers.Blob.IdentifyShard(ctx, d, b)
	if err != nil {
		return err
	}
	if l := erasure.For(cp.K, cp.M, seg.Size); h.Layout != l || b.Size != l.BlobSize(n) {
		return fsapi.Errorf(fsapi.Corrupt, "it is a shard of %d bytes of %d+%d of a segment of %d, its record says %d+%d of %d",
			b.Size, h.Layout.K, h.Layout.M, h.Layout.SegmentSize, cp.K, cp.M, seg.Size)
	}
	return nil
}

// orphans reports unreadable blobs that have no record. No file needs them, but upkeep keeps them, and the
// keys that they may need.
func (c *checkRun) orphans(ctx context.Context) error {
	err := c.layers.Upkeep.UnreadableOrphans(ctx,
		func(blobs int) { c.progress("orphans", int64(blobs), 0) },
		func(d upkeep.SkippedItem) {
			c.problem(false, "segment %v on drive %s, which no record knows: %v", d.Segment, c.layers.Drives.Label(d.Drive), d.Err)
		})
	if err != nil && ctx.Err() == nil {
		c.problem(false, "the search for orphans is incomplete: %v", err)
		return nil
	}
	return err
}

// journal checks that each frame still in the log can be read.
func (c *checkRun) journal(ctx context.Context) error {
	for _, v := range c.layers.Volumes.All() {
		frames, err := c.layers.Meta.JournalFrames(ctx, v.ID, 1<<30, 1<<50)
		if err != nil {
			return err
		}
		for i := range frames {
			f := &frames[i]
			rec, err := c.layers.Meta.Chunk(ctx, v.ID, f.Chunk)
			if errors.Is(err, fsapi.NotExist) || (err == nil && rec.Loc != f.Loc) {
				continue // packed or released while we check
			}
			if err != nil {
				return err
			}
			ext := fsapi.Extent{Kind: fsapi.ExtentData, Chunk: f.Chunk, ChunkLen: rec.Len, Len: int64(rec.Len), Loc: rec.Loc}
			if err := c.layers.Blob.ReadExtent(ctx, v.ID, &ext, 0, make([]byte, rec.Len)); err != nil {
				c.finding(&c.found.Present, false, "journal frame of chunk %v: %v", f.Chunk, err)
			}
			c.progress("journal", int64(i), int64(len(frames)))
		}
	}
	return c.emitErr()
}
