package upkeep

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A relayout applies the current storage policies to the data below an inode. It has up to three phases:
//
//   - volume: if no inode has its own policy, every segment gets the volume's copies. No file is read.
//   - count: otherwise, references are counted by segment. A segment used only by these files, all with the same
//     policy, gets their copies in place.
//   - rewrite: in the remaining segments, a chunk used by one file is rewritten with that file's copies. A shared chunk is
//     rewritten only if its copies are insufficient, and then gets the union. So it satisfies its most demanding file, in any
//     order.
//
// A job also removes the copies of shared chunks that no file wants any more: see release.go.
//
// Dirty data is flushed before a walk, and journal frames are retargeted in place. A file that is moved during the walk
// gets its own meta.Recheck if the root has one; otherwise the job walks again. A file whose chunks may have been
// relocated concurrently also gets one: see meta.CopyGuard.
//
// Data held only by snapshots or the trash gets the volume's copies in the volume phase. Otherwise a job ends by adding
// the copies that it lacks: see rewriteRetained.
//
// A snapshot holds no reference to data that the live file still has. So before such data loses a copy, the
// policies at the file's paths in the snapshots are asked, too: see exclusiveCopies.
//
// Copies that a change of policy drops stay for a while: see grace.go.
//
// Changing a segment in place only sets its Want. The pending queue then writes the new copies before it removes the old ones.

// The phases, as the first byte of a cursor.
const (
	layoutVolume  = 'w'
	layoutCount   = 'c'
	layoutRewrite = 'r'
)

// countWindow bounds the segments counted in one walk of the files, at about 100 bytes of memory each. That is a volume of
// some 60 TB: each further window costs another walk.
const countWindow = 1 << 20

func checkRelayoutArgs(args []string) ([]string, error) {
	if len(args) != 2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "give the numbers of a volume and an inode")
	}
	_, _, err := parseRelayoutArgs(args)
	return args, err
}

func parseRelayoutArgs(args []string) (fsapi.VolumeID, fsapi.Ino, error) {
	vol, err := strconv.ParseUint(args[0], 10, 32)
	if err == nil {
		var ino uint64
		if ino, err = strconv.ParseUint(args[1], 10, 64); err == nil && vol > 0 && ino > 0 {
			return fsapi.VolumeID(vol), fsapi.Ino(ino), nil
		}
	}
	return 0, 0, fsapi.Errorf(fsapi.Invalid, "%q is not the number of a volume and of an inode", args)
}

func relayoutArgs(vol fsapi.VolumeID, root fsapi.Ino) []string {
	return []string{strconv.FormatUint(uint64(vol), 10), strconv.FormatUint(uint64(root), 10)}
}

// Relayout starts the job that applies an inode's changed policy, or restarts it if it is running. Earlier work is
// undone only if the new policy requires it. A job for the whole volume replaces the jobs for its subtrees.
func (sched *scheduler) Relayout(ctx context.Context, vol fsapi.VolumeID, root fsapi.Ino) (job.Job, error) {
	all := strconv.FormatUint(uint64(fsapi.RootIno), 10)
	args := relayoutArgs(vol, root)
	jobs, err := sched.Runner.Jobs(ctx)
	if err != nil {
		return job.Job{}, err
	}
	for _, j := range jobs {
		if j.Kind != JobRelayout || j.State.Ended() || j.Args[0] != args[0] {
			continue
		}
		if j.Args[1] == all {
			return sched.Runner.Start(ctx, JobRelayout, j.Args, true)
		}
		if args[1] == all {
			if _, err := sched.Runner.Cancel(ctx, j.ID); err != nil && !errors.Is(err, fsapi.Invalid) {
				return job.Job{}, err
			}
		}
	}
	return sched.Runner.Start(ctx, JobRelayout, args, true)
}

// relayoutRun is the state of one relayout.
type relayoutRun struct {
	migrator *migrator
	progress *job.Task
	vol      fsapi.VolumeID
	roots    []fsapi.Ino // exactly one if a cursor is used
	pass     int         // walks before this one
	cursor   []byte      // of the last step
	stats    struct{ changed, moved, kept int }

	withRetained  bool // include the trash and snapshots; too costly for each moved file
	policyChanged bool // a change of policy may be the reason for this run

	guard   *meta.CopyGuard    // opened before reading anything that is acted on
	recheck map[fsapi.Ino]bool // files to check again later
	raced   bool               // recheckLater was called

	snapshotsOf fsapi.Ino        // the last file that guard was asked about
	inSnapshots []fsapi.CopySpec // its answer

	spared fsapi.Segment // the last one that withGrace left unchanged, with the Want asked for: its chunks come in a row

	scansLeft int // for releaseSurplus
	surplus   map[fsapi.ChunkID]chunkUse
	pins      []Pin
}

// maxPasses bounds the walks that are repeated because files moved.
const maxPasses = 5

func (mg *migrator) runRelayout(ctx context.Context, t *job.Task) error {
	vol, root, err := parseRelayoutArgs(t.Args())
	if err != nil {
		return err
	}
	c := t.Cursor()
	l := &relayoutRun{migrator: mg, progress: t, vol: vol, roots: []fsapi.Ino{root}, cursor: c, scansLeft: releaseScans, withRetained: true}
	resumed := len(c) > 0
	own := []meta.Recheck{{Volume: vol, Ino: root}, {Volume: vol, Ino: root, IsTree: true}}
	tracked := resumed // the metadata records moved files
	if l.policyChanged = resumed; !resumed {
		if own, err = mg.o.Meta.ClaimRechecks(ctx, vol, own, meta.ClaimedByJob); err != nil {
			return ignoreDeleted(err)
		}
		tracked = slices.ContainsFunc(own, func(r meta.Recheck) bool { return r.IsTree })
		l.policyChanged = slices.ContainsFunc(own, func(r meta.Recheck) bool { return r.PolicyChanged })
	}
	for l.pass < maxPasses {
		if err := mg.o.FlushVolume(ctx, vol); err != nil && ctx.Err() == nil { // data flushed later is checked then
			mg.o.Log.Warn("a relayout begins although not all that was written could be stored", "volume", vol, "err", err)
		}
		moves := mg.o.RenameCount(vol)
		volumeWide, err := l.runPhases(ctx, t, c)
		if isPostponed(err) { // as if it had been paused
			if err := mg.postponeJob(ctx, t, err); err != nil {
				return err
			}
			c = l.cursor
			continue
		}
		if err != nil {
			if gone, _ := mg.volumeGone(ctx, vol); gone {
				return nil
			}
			return err
		}
		if volumeWide || tracked || mg.o.RenameCount(vol) == moves {
			break
		}
		c, l.pass = nil, l.pass+1
	}
	if l.stats.moved > 0 { // status counts the emptied segments, with their old copies, until they are condemned
		if _, err := mg.collector.Collect(ctx, GCOptions{}); err != nil && ctx.Err() == nil {
			mg.o.Log.Warn("the segments that a relayout emptied are collected later", "volume", vol, "err", err)
		}
	}
	err = mg.clearRechecks(ctx, vol, own, meta.ClaimedByJob)
	if l.stats.changed+l.stats.moved > 0 {
		mg.copier.drives.retryFailedJobs() // a drive that could not be emptied may have less to move now
	}
	return ignoreDeleted(err)
}

// exclusiveCopies returns the copies for data that only one file references. That is want, unless this would take a
// copy from a snapshot that has the file at another path.
func (r *relayoutRun) exclusiveCopies(ctx context.Context, ino fsapi.Ino, have, want []fsapi.CopySpec) ([]fsapi.CopySpec, error) {
	if !tolerance.Lowers(have, want) {
		return want, nil
	}
	if r.snapshotsOf != ino {
		copies, err := r.guard.SnapshotCopies(ctx, ino)
		if err != nil {
			return nil, err
		}
		r.snapshotsOf, r.inSnapshots = ino, copies
	}
	return withSnapshots(r.inSnapshots, want), nil
}

// withSnapshots returns the copies for data of which snapshots want inSnapshots, and live files want.
func withSnapshots(inSnapshots, want []fsapi.CopySpec) []fsapi.CopySpec {
	if tolerance.Lowers(inSnapshots, want) {
		return retainedCopies(inSnapshots, want)
	}
	return want
}

// volumeGone reports whether a volume was deleted.
func (ss *sharedState) volumeGone(ctx context.Context, id fsapi.VolumeID) (bool, error) {
	vols, err := ss.o.Meta.Volumes(ctx)
	return err == nil && !slices.ContainsFunc(vols, func(v meta.Volume) bool { return v.ID == id && !v.Deleting }), err
}

// runPhases runs the remaining phases from cursor c. volumeWide means that no file had to be read.
func (r *relayoutRun) runPhases(ctx context.Context, t *job.Task, c []byte) (volumeWide bool, err error) {
	if len(c) == 0 {
		if c, err = r.firstPhase(ctx, t); err != nil {
			return false, ignoreDeleted(err)
		}
	}
	if c[0] == layoutVolume {
		return true, r.relayoutVolume(ctx, t, c)
	}
	return false, r.relayoutFiles(ctx, c)
}

// relayoutFiles runs the count and rewrite phases from cursor c.
func (r *relayoutRun) relayoutFiles(ctx context.Context, c []byte) error {
	defer r.closeGuard()
	if c[0] == layoutCount {
		if err := r.countPhase(ctx, c); err != nil {
			return err
		}
		c = []byte{layoutRewrite}
	}
	return r.rewritePhase(ctx, c[1:])
}

// eachFile calls fn for the files at and below the roots that still exist.
func (r *relayoutRun) eachFile(ctx context.Context, after []byte, fn func(meta.WalkedFile) error) error {
	for _, root := range r.roots {
		var failed error // from fn, whose NotExist does not mean that the root is gone
		err := r.migrator.o.Meta.FilesBelow(ctx, r.vol, root, after, func(f meta.WalkedFile) error {
			failed = fn(f)
			return failed
		})
		if failed != nil || ignoreDeleted(err) != nil {
			return err
		}
	}
	return nil
}

// renewGuard opens a new guard. Nothing that was read before may be acted on after it.
func (r *relayoutRun) renewGuard(ctx context.Context) (err error) {
	r.closeGuard()
	r.guard, err = r.migrator.o.Meta.GuardCopies(ctx, r.vol)
	return err
}

func (r *relayoutRun) closeGuard() {
	if r.guard != nil {
		r.guard.Close()
		r.guard, r.snapshotsOf = nil, 0
	}
}

func (r *relayoutRun) recheckLater(ino fsapi.Ino) {
	if r.recheck == nil {
		r.recheck = map[fsapi.Ino]bool{}
	}
	r.recheck[ino], r.raced = true, true
}

// reportProgress calls Advance, without counting repeated walks twice.
func (r *relayoutRun) reportProgress(ctx context.Context, cursor []byte, files, bytes int64) error {
	if r.pass > 0 {
		files, bytes = 0, 0
	}
	r.cursor = cursor
	return r.progress.Advance(ctx, cursor, files, bytes)
}

// ignoreDeleted drops the errors that mean that the volume or root was deleted, which leaves nothing to do.
func ignoreDeleted(err error) error {
	if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// firstPhase returns the initial cursor.
func (r *relayoutRun) firstPhase(ctx context.Context, t *job.Task) ([]byte, error) {
	_, uniform, err := r.migrator.o.Meta.UniformCopies(ctx, r.vol)
	if err != nil {
		return nil, err
	}
	if uniform && r.roots[0] == fsapi.RootIno {
		return []byte{layoutVolume}, r.migrator.reportTotal(ctx, t, func(s *meta.SegmentUse) int64 {
			if s.Volume == r.vol {
				return s.Size
			}
			return 0
		})
	}
	return []byte{layoutCount}, nil
}

// relayoutVolume sets the wanted copies of all segments of the volume. If an inode gets its own policy meanwhile, that
// change restarts the job.
func (r *relayoutRun) relayoutVolume(ctx context.Context, t *job.Task, c []byte) error {
	defer r.closeGuard()
	_, after := parseSegmentCursor(c, 1)
	want, uniform, err := r.migrator.o.Meta.UniformCopies(ctx, r.vol)
	if err == nil && uniform { // otherwise the walk reports it
		err = r.migrator.copier.packer.setJournalCopies(ctx, r.vol, want)
	}
	if err != nil {
		return ignoreDeleted(err)
	}
	return r.migrator.walkSegments(ctx, t, []byte{layoutVolume}, after, anySegment, func(page []meta.SegmentUse) (items, bytes int64, err error) {
		if err := r.renewGuard(ctx); err != nil {
			return 0, 0, ignoreDeleted(err)
		}
		want, uniform, err := r.migrator.o.Meta.UniformCopies(ctx, r.vol)
		if err != nil || !uniform {
			if err == nil {
				err = fsapi.Errorf(fsapi.Conflict, "a policy was set within volume %d meanwhile: start the job again", r.vol)
			}
			return 0, 0, ignoreDeleted(err)
		}
		for _, s := range page {
			if s.Volume != r.vol {
				continue
			}
			items++
			bytes += s.Size
			if err := r.setWant(ctx, s.Segment, want); err != nil {
				return items, bytes, err
			}
		}
		return items, bytes, nil
	})
}

// setWant changes the wanted copies of a segment.
func (r *relayoutRun) setWant(ctx context.Context, s fsapi.Segment, want []fsapi.CopySpec) error {
	want, err := r.withGrace(ctx, &s, want)
	if err != nil || !s.Condemned.IsZero() || slices.Equal(s.Want, want) {
		return err
	}
	unlock, err := r.migrator.copies.wantMu.lock(ctx)
	if err != nil {
		return err
	}
	want = r.guard.AnnounceChange(fsapi.Location{Segment: s.ID}, want)
	_, err = r.migrator.o.Meta.ChangeSegment(ctx, s.ID, func(seg *fsapi.Segment) error {
		if slices.Equal(seg.Want, s.Want) {
			seg.Want = slices.Clone(want)
		} else { // changed by a concurrent relayout
			seg.Want = fsapi.JoinCopies(want, seg.Want)
		}
		return nil
	})
	unlock()
	if err == nil {
		r.migrator.o.Store.InvalidateLocation(s.ID)
		r.stats.changed++
		r.updateNote()
	}
	return ignoreNotExist(err)
}

func (r *relayoutRun) updateNote() {
	text := fmt.Sprintf("%d segments changed, %d chunks moved", r.stats.changed, r.stats.moved)
	if r.stats.kept > 0 {
		text += fmt.Sprintf(", %d chunks stay since others need them as they are", r.stats.kept)
	}
	r.progress.SetNote(text)
}

// refSum is an order-independent checksum of chunk references. Two sums match if they cover the same references and saw
// the same reference counts.
type refSum struct{ unweighted, weighted uint64 }

// add counts n references to a chunk.
func (s *refSum) add(c *meta.ChunkRefs, n int64) {
	mark := (binary.BigEndian.Uint64(c.ID[:]) | 1) * uint64(n)
	s.unweighted += mark
	s.weighted += mark * uint64(c.Refs)
}

// segmentRefs sums up the references to one segment.
type segmentRefs struct {
	sum   refSum
	bytes int64            // of the frames referred to, once for each file
	have  []fsapi.CopySpec // its Want when it was first met
	want  []fsapi.CopySpec // of the first file
	mixed bool             // the files want different copies, or one may have been counted twice
}

// refCounter counts references to the segments of a window.
type refCounter struct {
	after, until fsapi.SegmentID // the window, which shrinks when it holds too many
	segs         map[fsapi.SegmentID]*segmentRefs
	wants        map[string][]fsapi.CopySpec // interned by text
	// sharing holds the counted files with shared chunks or hard links. Counting one twice could hide a reference from
	// outside the tree.
	sharing map[fsapi.Ino]bool
}

// refsFor returns the entry of a segment, or nil if it is outside the window.
func (c *refCounter) refsFor(id fsapi.SegmentID) *segmentRefs {
	if id.IsJournal() || compareIDs(id, c.after) <= 0 || compareIDs(id, c.until) > 0 {
		return nil
	}
	if t := c.segs[id]; t != nil {
		return t
	}
	if len(c.segs) == countWindow {
		ids := slices.SortedFunc(maps.Keys(c.segs), compareIDs)
		const keep = countWindow / 8 * 7
		c.until = ids[keep]
		for _, id := range ids[keep+1:] {
			delete(c.segs, id)
		}
		return c.refsFor(id)
	}
	c.segs[id] = new(segmentRefs)
	return c.segs[id]
}

func (c *refCounter) intern(want []fsapi.CopySpec) []fsapi.CopySpec {
	key := policy.Copies(want).String()
	if c.wants[key] == nil {
		c.wants[key] = want
	}
	return c.wants[key]
}

func compareIDs(a, b fsapi.SegmentID) int { return slices.Compare(a[:], b[:]) }

// countPhase runs the count phase, one window of segments at a time.
func (r *relayoutRun) countPhase(ctx context.Context, c []byte) error {
	for _, after := parseSegmentCursor(c, 1); after != maxSegmentID(); {
		if err := r.renewGuard(ctx); err != nil {
			return ignoreDeleted(err)
		}
		n := &refCounter{
			after: after, until: maxSegmentID(),
			segs: map[fsapi.SegmentID]*segmentRefs{}, wants: map[string][]fsapi.CopySpec{}, sharing: map[fsapi.Ino]bool{},
		}
		var bytes, files int64
		err := r.eachFile(ctx, nil, func(f meta.WalkedFile) error {
			files++
			bytes += f.Bytes
			return r.countFile(ctx, n, f)
		})
		if err != nil {
			return err
		}
		if r.pass == 0 {
			r.progress.SetTotal(2*files, 2*bytes) // the rewrite phase visits them again
		}
		if err := r.retargetSegments(ctx, n); err != nil {
			return err
		}
		if after = n.until; after != maxSegmentID() { // the next window visits them again
			files, bytes = 0, 0
		}
		if err := r.reportProgress(ctx, append([]byte{layoutCount}, after[:]...), files, bytes); err != nil {
			return err
		}
	}
	return nil
}

// countFile counts a file's references.
func (r *relayoutRun) countFile(ctx context.Context, n *refCounter, f meta.WalkedFile) error {
	if n.sharing[f.Ino] {
		return ctx.Err()
	}
	return r.migrator.o.Meta.FileChunks(ctx, r.vol, f.Ino, func(p *meta.FileChunks) error {
		for id, refs := range refsIn(p) {
			c := p.Chunks[id]
			t := n.refsFor(c.Loc.Segment)
			if t == nil {
				continue
			}
			if t.want == nil {
				s, err := r.migrator.o.Meta.Segment(ctx, c.Loc.Segment)
				if ignoreNotExist(err) != nil {
					return err
				}
				t.have = n.intern(s.Want)
			}
			want, err := r.exclusiveCopies(ctx, f.Ino, t.have, p.Copies)
			if err != nil {
				return err
			}
			if t.want == nil {
				t.want = n.intern(want)
			}
			t.sum.add(&c, refs)
			t.bytes += int64(c.Loc.Length)
			t.mixed = t.mixed || !slices.Equal(t.want, want)
			switch {
			case refs == c.Refs && !f.HardLinked:
			case len(n.sharing) < countWindow:
				n.sharing[f.Ino] = true
			default:
				t.mixed = true
			}
		}
		return ctx.Err()
	})
}

// refsIn counts a page's references by chunk.
func refsIn(p *meta.FileChunks) map[fsapi.ChunkID]int64 {
	refs := make(map[fsapi.ChunkID]int64, len(p.Chunks))
	for i := range p.Extents {
		refs[p.Extents[i].Chunk]++
	}
	return refs
}

// retargetSegments sets the wanted copies of the segments that only the counted files reference. A segment that they
// use entirely but share with other files only gains copies.
func (r *relayoutRun) retargetSegments(ctx context.Context, n *refCounter) error {
	for id, t := range n.segs {
		if t.mixed || slices.Equal(t.have, t.want) {
			continue
		}
		s, err := r.migrator.o.Meta.Segment(ctx, id)
		if err != nil {
			if ignoreNotExist(err) == nil {
				continue
			}
			return err
		}
		if !slices.Equal(s.Want, t.have) {
			continue // changed meanwhile: left to the rewrite phase
		}
		live, err := r.recordedRefs(ctx, s)
		switch {
		case errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.IO):
			continue // left to the rewrite phase
		case err != nil:
		case live.sum == t.sum:
			err = r.setWant(ctx, s, t.want)
		case live.bytes <= t.bytes:
			err = r.setWant(ctx, s, fsapi.CoverCopies(s.Want, t.want))
			r.noteSurplus(true)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// recordedRefs sums all references to the chunks in a segment, from the chunk records.
func (r *relayoutRun) recordedRefs(ctx context.Context, s fsapi.Segment) (all segmentRefs, err error) {
	dir, err := r.migrator.copies.readDirectory(ctx, s)
	if err != nil {
		return all, err
	}
	ids := make([]fsapi.ChunkID, len(dir))
	for i, e := range dir {
		ids[i] = e.Chunk
	}
	list, err := r.migrator.o.Meta.ChunkRefs(ctx, s.Volume, ids)
	for i := range list {
		if c := &list[i]; c.Loc.Segment == s.ID && c.Refs > 0 {
			all.sum.add(c, c.Refs)
			all.bytes += int64(c.Loc.Length)
		}
	}
	return all, err
}

// rewritePhase runs the rewrite phase. The cursor advances only past files whose rewritten chunks are committed.
func (r *relayoutRun) rewritePhase(ctx context.Context, after []byte) error {
	class, err := r.migrator.classOf(ctx, r.vol)
	if err == nil {
		err = r.renewGuard(ctx)
	}
	if err != nil {
		return ignoreDeleted(err)
	}
	h := &rewriterSet{migrator: r.migrator, vol: r.vol, class: class, m: make(map[string]*rewriter), buffered: make(map[fsapi.ChunkID]fsapi.Ino)}
	defer h.abort()
	var files, bytes int64
	last := after
	step := func(end bool) error {
		err := r.flush(ctx, h)
		if err == nil && (end || len(r.surplus) >= releaseWindow) {
			err = r.releaseSurplus(ctx, h)
		}
		if err != nil {
			return err
		}
		r.updateNote()
		err = r.reportProgress(ctx, append([]byte{layoutRewrite}, last...), files, bytes)
		files, bytes = 0, 0
		if err != nil || end {
			return err
		}
		return r.renewGuard(ctx)
	}
	err = r.eachFile(ctx, after, func(f meta.WalkedFile) error {
		r.noteSurplus(f.HardLinked) // the removal of a name queues no meta.Recheck
		if err := r.rewriteFile(ctx, h, f.Ino); err != nil {
			return err
		}
		files, bytes, last = files+1, bytes+f.Bytes, f.Cursor
		if h.bufferedBytes() >= r.migrator.o.BatchBytes || files >= filesStep {
			return step(false)
		}
		return ctx.Err()
	})
	for pass, again := 0, r.withRetained; err == nil && again && pass < maxPasses; pass++ { // a meta.Recheck finds only linked files
		r.raced = false
		if err = r.rewriteRetained(ctx, h, func() error { return step(false) }); err == nil {
			err = r.flush(ctx, h)
		}
		again = r.raced
	}
	if err != nil {
		return err
	}
	return step(true)
}

// flush commits the buffered chunks, and writes a meta.Recheck for each file that may still lack its copies.
func (r *relayoutRun) flush(ctx context.Context, h *rewriterSet) error {
	moved, missed, err := h.flush(ctx)
	if r.stats.moved += moved; err != nil {
		return err
	}
	if missed {
		for _, ino := range h.buffered {
			r.recheckLater(ino)
		}
	}
	clear(h.buffered)
	if moved > 0 {
		r.migrator.copier.WakeQueue()
	}
	if len(r.recheck) == 0 {
		return nil
	}
	if err := r.migrator.o.Meta.QueueRechecks(ctx, r.vol, slices.Collect(maps.Keys(r.recheck))...); err != nil {
		return err
	}
	clear(r.recheck)
	return nil
}

// filesStep is the number of files between progress updates.
const filesStep = 512

// rewriteFile rewrites the chunks of a file that are in segments with the wrong layout.
func (r *relayoutRun) rewriteFile(ctx context.Context, h *rewriterSet, ino fsapi.Ino) error {
	return r.migrator.o.Meta.FileChunks(ctx, r.vol, ino, func(p *meta.FileChunks) error {
		refs := refsIn(p)
		for i := range p.Extents {
			e := &p.Extents[i]
			c, first := p.Chunks[e.Chunk]
			if !first {
				continue
			}
			delete(p.Chunks, c.ID)
			use := chunkUse{ino: ino, off: max(0, e.Off-int64(e.ChunkOff)), want: p.Copies}
			if err := r.rewriteChunk(ctx, h, use, c.Chunk, refs[c.ID] == c.Refs); err != nil {
				return cmp.Or(r.moveChunks(ctx, h), err)
			}
		}
		return r.moveChunks(ctx, h)
	})
}

// chunkUse is a chunk's position in a file, and the copies that the file wants.
type chunkUse struct {
	ino  fsapi.Ino
	off  int64
	want []fsapi.CopySpec
}

// rewriteChunk queues a chunk for rewriting if it needs other copies. exclusive means that only this file references it.
func (r *relayoutRun) rewriteChunk(ctx context.Context, h *rewriterSet, use chunkUse, c fsapi.Chunk, exclusive bool) error {
	if c.Loc.Segment.IsZero() { // deleted
		return nil
	}
	if c.Loc.Segment.IsJournal() {
		return r.retargetFrame(ctx, use, c, exclusive)
	}
	have, err := h.segmentWant(ctx, c.Loc.Segment)
	if errors.Is(err, fsapi.NotExist) {
		return r.followChunk(ctx, h, use, c)
	}
	if err != nil {
		return err
	}
	want := fsapi.CoverCopies(have, use.want)
	if exclusive {
		if want, err = r.exclusiveCopies(ctx, use.ino, have, use.want); err != nil {
			return err
		}
	}
	if want, err = r.withGrace(ctx, &h.record, want); err != nil {
		return err
	}
	r.noteSurplus(!slices.Equal(use.want, want) || !exclusive && !slices.Equal(have, want))
	if slices.Equal(have, want) {
		if !r.guard.RelyOnCopies(c.Loc, use.want) {
			r.recheckLater(use.ino)
		}
		if !exclusive && !fsapi.Covers(use.want, have) {
			r.markSurplus(c.ID, use)
		}
		return nil
	}
	if _, ok := h.buffered[c.ID]; ok { // already buffered for another file, and about to move
		if err := r.flush(ctx, h); err != nil {
			return err
		}
		return r.followChunk(ctx, h, use, c)
	}
	if h.unmovable != nil {
		return h.unmovable
	}
	h.queued = append(h.queued, chunkMove{c, use, want})
	return nil
}

// followChunk calls rewriteChunk again for a chunk whose location and references may have changed.
func (r *relayoutRun) followChunk(ctx context.Context, h *rewriterSet, use chunkUse, c fsapi.Chunk) error {
	current, err := r.migrator.o.Meta.ChunkRefs(ctx, r.vol, []fsapi.ChunkID{c.ID})
	if err != nil || current[0].Loc == c.Loc { // its segment has no record, which fsck reports
		return err
	}
	return r.rewriteChunk(ctx, h, use, current[0].Chunk, false)
}

// retargetFrame changes the wanted copies of a chunk in the journal.
func (r *relayoutRun) retargetFrame(ctx context.Context, use chunkUse, c fsapi.Chunk, exclusive bool) error {
	inSnapshots, err := r.guard.SnapshotCopies(ctx, use.ino) // the callback runs in a transaction
	if err != nil {
		return err
	}
	inJournal, err := r.migrator.copier.packer.setFrameCopies(ctx, r.vol, c.Loc, func(have []fsapi.CopySpec) []fsapi.CopySpec {
		want := use.want
		if !exclusive {
			want = fsapi.CoverCopies(have, want)
		} else if tolerance.Lowers(have, want) {
			want = withSnapshots(inSnapshots, want)
		}
		r.noteSurplus(!slices.Equal(use.want, want) || !exclusive && !slices.Equal(have, want))
		if !r.guard.RelyOnCopies(c.Loc, use.want) {
			r.recheckLater(use.ino)
		}
		if slices.Equal(have, want) {
			return have
		}
		return r.guard.AnnounceChange(c.Loc, want)
	})
	if err != nil || inJournal {
		return err
	}
	r.recheckLater(use.ino) // packed concurrently
	return nil
}

// chunkMove is a chunk that is queued for rewriting.
type chunkMove struct {
	chunk fsapi.Chunk
	use   chunkUse
	want  []fsapi.CopySpec
}

// moveChunks reads the queued chunks in one batch and passes them to their rewriters.
func (r *relayoutRun) moveChunks(ctx context.Context, h *rewriterSet) error {
	moving := h.queued
	h.queued = nil
	if err := r.migrator.copier.queue.admitRewrite(); err != nil && len(moving) > 0 {
		return err
	}
	chunks := make([]fsapi.Chunk, len(moving))
	for i := range moving {
		chunks[i] = moving[i].chunk
	}
	return r.migrator.o.Store.ReadChunks(ctx, r.vol, chunks, func(i int, data []byte, err error) error {
		return r.moveChunk(ctx, h, moving[i], data, err)
	})
}

// moveChunk passes one chunk to its rewriter. err is the result of reading it.
func (r *relayoutRun) moveChunk(ctx context.Context, h *rewriterSet, m chunkMove, data []byte, err error) error {
	c, use, want := m.chunk, m.use, m.want
	if errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.NotExist) {
		// Make the copies pending on its segment, in case it becomes readable again.
		r.migrator.o.Log.Warn("a chunk that cannot be read stays in its segment", "chunk", c.ID, "err", err)
		s, err := r.migrator.o.Meta.Segment(ctx, c.Loc.Segment)
		if err != nil {
			r.recheckLater(use.ino)
			return ignoreNotExist(err)
		}
		h.seg = fsapi.SegmentID{}
		return r.setWant(ctx, s, fsapi.CoverCopies(s.Want, want))
	}
	if err == nil {
		h.buffered[c.ID] = use.ino
		err = h.rewriterFor(r.guard.AnnounceChange(c.Loc, want)).add(ctx, c.ID, c.Loc, use.ino, use.off, data)
	}
	if err == nil {
		err = r.migrator.limiter.Wait(ctx, int64(c.Loc.Length))
	}
	return err
}

// rewriterSet holds one rewriter per layout.
type rewriterSet struct {
	migrator *migrator
	vol      fsapi.VolumeID
	class    blob.Class // except for Copies
	m        map[string]*rewriter

	queued   []chunkMove                 // not read yet
	buffered map[fsapi.ChunkID]fsapi.Ino // since the last flush, and for which file

	seg       fsapi.SegmentID // cached by segmentWant, like the next two fields
	record    fsapi.Segment
	unmovable error // why its data cannot move now
}

// segmentWant returns a segment's wanted copies. It caches one result, since consecutive chunks usually share a segment.
func (rs *rewriterSet) segmentWant(ctx context.Context, id fsapi.SegmentID) ([]fsapi.CopySpec, error) {
	if rs.seg != id {
		s, err := rs.migrator.o.Meta.Segment(ctx, id)
		if err != nil {
			return nil, err
		}
		rs.seg, rs.record, rs.unmovable = id, s, rs.migrator.copies.checkMovable(&s, true)
	}
	return rs.record.Want, nil
}

func (rs *rewriterSet) rewriterFor(want []fsapi.CopySpec) *rewriter {
	key := policy.Copies(want).String()
	w := rs.m[key]
	if w == nil {
		class := rs.class
		class.Copies = want
		w = rs.migrator.copies.newRewriter(rs.vol, class)
		rs.m[key] = w
	}
	return w
}

func (rs *rewriterSet) bufferedBytes() (n int64) {
	for _, w := range rs.m {
		n += w.bytes
	}
	return n
}

// flush commits all rewriters. It returns the number of chunks moved, and whether any lost a race and did not move.
func (rs *rewriterSet) flush(ctx context.Context) (moved int, missed bool, err error) {
	for key, w := range rs.m {
		if err := w.flush(ctx); err != nil {
			return moved, missed, err
		}
		moved, missed = moved+w.moved, missed || w.missed
		delete(rs.m, key)
	}
	rs.seg = fsapi.SegmentID{}
	return moved, missed, nil
}

func (rs *rewriterSet) abort() {
	for _, w := range rs.m {
		w.abort()
	}
}
