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
)

// A relayout gives the data of files below an inode the copies that their
// policies ask for now. It has up to three phases:
//
//	whole     a volume in which no inode has a policy of its own: each of its
//	          segments shall have the volume's copies. No file is looked at.
//	count     else: the extents of all files are counted by segment. A segment
//	          to which just these files refer, all of them wanting the same,
//	          shall have that.
//	rewrite   of the segments that are left, the chunks of which a file has all
//	          references are written anew in segments as that file wants them;
//	          one that is shared is written anew only where what it has does not
//	          cover what is asked, and then has what both ask for. So it ends up
//	          as the most careful of its files asks, whichever comes last.
//
// A job also takes from shared chunks what nobody asks for any more: see release.go.
//
// Before a walk everything that was written is stored. What is in the journal is packed
// with the copies that it shall have. A file that moves during the walk gets a
// meta.Recheck of its own if the top has one; else the job walks again. So does a file
// whose chunks something else moved meanwhile, or may: see meta.CopyGuard.
//
// What only a snapshot or the trash has gets the volume's copies in the first phase. Otherwise a
// job ends by adding the copies that it lacks: see rewriteKept.
//
// A snapshot holds no reference to data that its file still has. So while the volume has
// snapshots, only a changed policy makes data less redundant: see layouter.sole.
//
// What a segment shall have is its Want: the queue of pending copies does the
// rest, new copies before old ones go.

// The phases, as the first byte of a cursor.
const (
	layoutWhole   = 'w'
	layoutCount   = 'c'
	layoutRewrite = 'r'
)

// countWindow bounds the segments whose references are counted in one walk of
// the files: what bounds memory, some 100 bytes each.
const countWindow = 1 << 18

func checkTop(args []string) ([]string, error) {
	if len(args) != 2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "give the numbers of a volume and an inode")
	}
	_, _, err := parseTop(args)
	return args, err
}

func parseTop(args []string) (fsapi.VolumeID, fsapi.Ino, error) {
	vol, err := strconv.ParseUint(args[0], 10, 32)
	if err == nil {
		var ino uint64
		if ino, err = strconv.ParseUint(args[1], 10, 64); err == nil && vol > 0 && ino > 0 {
			return fsapi.VolumeID(vol), fsapi.Ino(ino), nil
		}
	}
	return 0, 0, fsapi.Errorf(fsapi.Invalid, "%q is not the number of a volume and of an inode", args)
}

func topArgs(vol fsapi.VolumeID, top fsapi.Ino) []string {
	return []string{strconv.FormatUint(uint64(vol), 10), strconv.FormatUint(uint64(top), 10)}
}

// Relayout starts the job that follows a changed policy of an inode, or begins it
// anew where it is under way: what it did for the policy before is not undone
// unless the new one asks for it. A job for the whole volume does the work of
// others in it.
func (u *scheduler) Relayout(ctx context.Context, vol fsapi.VolumeID, top fsapi.Ino) (job.Job, error) {
	all := strconv.FormatUint(uint64(fsapi.RootIno), 10)
	args := topArgs(vol, top)
	jobs, err := u.Runner.Jobs(ctx)
	if err != nil {
		return job.Job{}, err
	}
	for _, j := range jobs {
		if j.Kind != JobRelayout || j.State.Ended() || j.Args[0] != args[0] {
			continue
		}
		if j.Args[1] == all {
			return u.Runner.Start(ctx, JobRelayout, j.Args, true)
		}
		if args[1] == all {
			if _, err := u.Runner.Cancel(ctx, j.ID); err != nil && !errors.Is(err, fsapi.Invalid) {
				return job.Job{}, err
			}
		}
	}
	return u.Runner.Start(ctx, JobRelayout, args, true)
}

// progress is told how far a relayout is; *job.Task is one.
type progress interface {
	Total(items, bytes int64)
	Note(text string)
	Step(ctx context.Context, cursor []byte, items, bytes int64) error
}

// unrecorded is the progress of a relayout that is no job.
type unrecorded struct{}

func (unrecorded) Total(_, _ int64) {}
func (unrecorded) Note(string)      {}

func (unrecorded) Step(ctx context.Context, _ []byte, _, _ int64) error { return ctx.Err() }

// layouter is one relayout.
type layouter struct {
	moves *moves
	t     progress
	vol   fsapi.VolumeID
	tops  []fsapi.Ino // one, where there is a cursor
	pass  int         // walks before this one
	at    []byte      // the cursor of the last step
	note  struct{ changed, moved, kept int }

	withKept bool // also the trash and snapshots; not for each moved file, since all of them are read
	ordered  bool // a policy was changed: that also holds for the snapshots of its files
	shielded bool // snapshots may have the files under other policies; set by files

	guard  *meta.CopyGuard    // opened before all that is acted on was read
	unsure map[fsapi.Ino]bool // files that need another look

	scans   int // that release may still make
	surplus map[fsapi.ChunkID]chunkUse
	pins    []Pin
}

// maxPasses is how often a relayout walks while files move.
const maxPasses = 5

func (u *moves) runRelayout(ctx context.Context, t *job.Task) error {
	vol, top, err := parseTop(t.Args())
	if err != nil {
		return err
	}
	c := t.Cursor()
	l := &layouter{moves: u, t: t, vol: vol, tops: []fsapi.Ino{top}, at: c, scans: releaseScans, withKept: true}
	resumed := len(c) > 0
	own := []meta.Recheck{{Volume: vol, Ino: top}, {Volume: vol, Ino: top, Tree: true}}
	tracked := resumed // what moves is noted by the metadata
	if !resumed {
		claimed, err := u.o.Meta.ClaimRechecks(ctx, vol, own, meta.ByJob)
		if err != nil {
			return notHere(err)
		}
		tracked = slices.ContainsFunc(claimed, func(r meta.Recheck) bool { return r.Tree })
	}
	if l.ordered, err = u.policyChanged(ctx, own); err != nil {
		return err
	}
	for l.pass < maxPasses {
		if err := u.o.Settle(ctx, vol); err != nil && ctx.Err() == nil { // what is stored later is checked then
			u.o.Log.Warn("a relayout begins although not all that was written could be stored", "volume", vol, "err", err)
		}
		moves := u.o.Moves(vol)
		whole, err := l.walk(ctx, t, c)
		if isPostponed(err) { // as if it had been paused
			if err := u.postpone(ctx, t, err); err != nil {
				return err
			}
			c = l.at
			continue
		}
		if err != nil {
			if gone, _ := u.volumeGone(ctx, vol); gone {
				return nil
			}
			return err
		}
		if whole || tracked || u.o.Moves(vol) == moves {
			break
		}
		c, l.pass = nil, l.pass+1
	}
	if l.note.moved > 0 { // status counts the emptied segments, with their old copies, until they are condemned
		if _, err := u.collector.Collect(ctx, GCOptions{}); err != nil && ctx.Err() == nil {
			u.o.Log.Warn("the segments that a relayout emptied are collected later", "volume", vol, "err", err)
		}
	}
	err = u.o.Meta.ClearRechecks(ctx, vol, own, meta.ByJob)
	u.copying.Kick()
	return notHere(err)
}

// policyChanged reports whether one of some records is stored, and is of a changed policy.
func (u *moves) policyChanged(ctx context.Context, recs []meta.Recheck) (bool, error) {
	for _, r := range recs {
		next, err := u.o.Meta.Rechecks(ctx, meta.Recheck{Volume: r.Volume, Ino: r.Ino - 1, Tree: r.Tree}, 1)
		if err != nil || len(next) > 0 && next[0].Volume == r.Volume && next[0].Ino == r.Ino && next[0].Policy {
			return err == nil, err
		}
	}
	return false, nil
}

// sole are the copies for data that has the copies have, and that only files which want the
// copies want refer to. A move must not take redundancy from a snapshot that has the file at its
// old path.
func (l *layouter) sole(have, want []fsapi.CopySpec) []fsapi.CopySpec {
	if l.shielded && drivesToLose(want) < drivesToLose(have) {
		return keptFor(have, want)
	}
	return want
}

// drivesToLose is how many drives must fail before data with some copies is lost.
func drivesToLose(copies []fsapi.CopySpec) (n int) {
	for _, c := range copies {
		if !c.Evictable {
			n += c.Tolerates() + 1
		}
	}
	return n
}

// volumeGone reports whether a volume was deleted.
func (u *means) volumeGone(ctx context.Context, id fsapi.VolumeID) (bool, error) {
	vols, err := u.o.Meta.Volumes(ctx)
	return err == nil && !slices.ContainsFunc(vols, func(v meta.Volume) bool { return v.ID == id && !v.Deleting }), err
}

// walk is all phases from a cursor on. whole: no file was looked at.
func (l *layouter) walk(ctx context.Context, t *job.Task, c []byte) (whole bool, err error) {
	if len(c) == 0 {
		if c, err = l.begin(ctx, t); err != nil {
			return false, notHere(err)
		}
	}
	if c[0] == layoutWhole {
		return true, l.whole(ctx, t, c)
	}
	return false, l.files(ctx, c)
}

// files is the phases that look at files, from a cursor on.
func (l *layouter) files(ctx context.Context, c []byte) error {
	defer l.unguard()
	if !l.ordered {
		snaps, err := l.moves.o.Meta.Snapshots(ctx, l.vol)
		if err != nil {
			return notHere(err)
		}
		l.shielded = len(snaps) > 0
	}
	if c[0] == layoutCount {
		if err := l.count(ctx, c); err != nil {
			return err
		}
		c = []byte{layoutRewrite}
	}
	return l.rewrite(ctx, c[1:])
}

// eachFile calls fn for the files at and below the tops that are still there.
func (l *layouter) eachFile(ctx context.Context, after []byte, fn func(meta.FileWant) error) error {
	for _, top := range l.tops {
		var failed error // of fn, where NotExist does not mean that the top is gone
		err := l.moves.o.Meta.FilesBelow(ctx, l.vol, top, after, func(f meta.FileWant) error {
			failed = fn(f)
			return failed
		})
		if failed != nil || notHere(err) != nil {
			return err
		}
	}
	return nil
}

// reguard opens a new guard. Nothing that was read before may be acted on after it.
func (l *layouter) reguard(ctx context.Context) (err error) {
	l.unguard()
	l.guard, err = l.moves.o.Meta.GuardCopies(ctx, l.vol)
	return err
}

func (l *layouter) unguard() {
	if l.guard != nil {
		l.guard.Close()
		l.guard = nil
	}
}

// doubtFile has a file looked at again later.
func (l *layouter) doubtFile(ino fsapi.Ino) {
	if l.unsure == nil {
		l.unsure = map[fsapi.Ino]bool{}
	}
	l.unsure[ino] = true
}

// step is Task.Step. What is walked again is not counted again.
func (l *layouter) step(ctx context.Context, cursor []byte, files, bytes int64) error {
	if l.pass > 0 {
		files, bytes = 0, 0
	}
	l.at = cursor
	return l.t.Step(ctx, cursor, files, bytes)
}

// notHere is the error of a walk, where that is not that its top is gone: then
// nothing is left to do.
func notHere(err error) error {
	if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// begin chooses the first phase.
func (l *layouter) begin(ctx context.Context, t *job.Task) ([]byte, error) {
	_, uniform, err := l.moves.o.Meta.UniformCopies(ctx, l.vol)
	if err != nil {
		return nil, err
	}
	if uniform && l.tops[0] == fsapi.RootIno {
		return []byte{layoutWhole}, l.moves.total(ctx, t, func(s *meta.SegmentUse) int64 {
			if s.Volume == l.vol {
				return s.Size
			}
			return 0
		})
	}
	return []byte{layoutCount}, nil
}

// whole changes what all segments of the volume shall have. Where a policy
// comes to be meanwhile, the job is begun anew by whoever set it.
func (l *layouter) whole(ctx context.Context, t *job.Task, c []byte) error {
	defer l.unguard()
	_, after := cursorSegment(c, 1)
	want, uniform, err := l.moves.o.Meta.UniformCopies(ctx, l.vol)
	if err == nil && uniform { // else the walk finds that out
		err = l.moves.copying.packing.renew(ctx, l.vol, want)
	}
	if err != nil {
		return notHere(err)
	}
	return l.moves.walk(ctx, t, []byte{layoutWhole}, after, anySegment, func(page []meta.SegmentUse) (items, bytes int64, err error) {
		if err := l.reguard(ctx); err != nil {
			return 0, 0, notHere(err)
		}
		want, uniform, err := l.moves.o.Meta.UniformCopies(ctx, l.vol)
		if err != nil || !uniform {
			if err == nil {
				err = fsapi.Errorf(fsapi.Conflict, "a policy was set within volume %d meanwhile: start the job again", l.vol)
			}
			return 0, 0, notHere(err)
		}
		for _, s := range page {
			if s.Volume != l.vol {
				continue
			}
			items++
			bytes += s.Size
			if err := l.want(ctx, s.Segment, want); err != nil {
				return items, bytes, err
			}
		}
		return items, bytes, nil
	})
}

// want changes what a segment shall have.
func (l *layouter) want(ctx context.Context, s fsapi.Segment, want []fsapi.CopySpec) error {
	if !s.Condemned.IsZero() || sameCopies(s.Want, want) {
		return nil
	}
	give, err := l.moves.copies.wants.take(ctx)
	if err != nil {
		return err
	}
	want = l.guard.Change(fsapi.Location{Segment: s.ID}, want)
	_, err = l.moves.o.Meta.ChangeSegment(ctx, s.ID, func(seg *fsapi.Segment) error {
		if sameCopies(seg.Want, s.Want) {
			seg.Want = slices.Clone(want)
		} else { // another relayout came between
			seg.Want = fsapi.JoinCopies(want, seg.Want)
		}
		return nil
	})
	give()
	if err == nil {
		l.moves.o.Store.Forget(s.ID)
		l.note.changed++
		l.say()
		l.moves.copying.Kick()
	}
	return notGone(err)
}

func sameCopies(a, b []fsapi.CopySpec) bool { return slices.Equal(a, b) }

func (l *layouter) say() {
	text := fmt.Sprintf("%d segments changed, %d chunks moved", l.note.changed, l.note.moved)
	if l.note.kept > 0 {
		text += fmt.Sprintf(", %d chunks stay since others need them as they are", l.note.kept)
	}
	l.t.Note(text)
}

// refSum sums up references to chunks. Two sums agree when they are of the same references,
// to chunks that had as many each time.
type refSum struct{ marks, weighted uint64 }

// add counts n references to a chunk.
func (s *refSum) add(c *meta.ChunkRefs, n int64) {
	mark := (binary.BigEndian.Uint64(c.ID[:]) | 1) * uint64(n)
	s.marks += mark
	s.weighted += mark * uint64(c.Refs)
}

// tally is what a walk of files found of one segment.
type tally struct {
	sum   refSum
	bytes int64            // of the frames referred to, once for each file
	want  []fsapi.CopySpec // of the first of them
	mixed bool             // they want different copies, or a file may have been counted twice
}

// counter counts references to the segments of a window.
type counter struct {
	after, until fsapi.SegmentID // the window, which shrinks when it holds too many
	segs         map[fsapi.SegmentID]*tally
	wants        map[string][]fsapi.CopySpec // by text, so that tallies share them
	// sharing are the files with shared chunks or several names. Were one counted twice, it
	// could stand in for a file elsewhere.
	sharing map[fsapi.Ino]bool
}

// of is the tally of a segment; nil where it is outside the window.
func (n *counter) of(id fsapi.SegmentID, want []fsapi.CopySpec) *tally {
	if id.IsJournal() || compareIDs(id, n.after) <= 0 || compareIDs(id, n.until) > 0 {
		return nil
	}
	if t := n.segs[id]; t != nil {
		return t
	}
	if len(n.segs) == countWindow {
		ids := slices.SortedFunc(maps.Keys(n.segs), compareIDs)
		n.until = ids[countWindow/2]
		for _, id := range ids[countWindow/2+1:] {
			delete(n.segs, id)
		}
		return n.of(id, want)
	}
	key := policy.Copies(want).String()
	if n.wants[key] == nil {
		n.wants[key] = want
	}
	n.segs[id] = &tally{want: n.wants[key]}
	return n.segs[id]
}

func compareIDs(a, b fsapi.SegmentID) int { return slices.Compare(a[:], b[:]) }

// count is the phase of that name, a window of segments at a time.
func (l *layouter) count(ctx context.Context, c []byte) error {
	for _, after := cursorSegment(c, 1); after != newest(); {
		if err := l.reguard(ctx); err != nil {
			return notHere(err)
		}
		n := &counter{
			after: after, until: newest(),
			segs: map[fsapi.SegmentID]*tally{}, wants: map[string][]fsapi.CopySpec{}, sharing: map[fsapi.Ino]bool{},
		}
		var bytes, files int64
		err := l.eachFile(ctx, nil, func(f meta.FileWant) error {
			files++
			bytes += f.Bytes
			return l.countFile(ctx, n, f)
		})
		if err != nil {
			return err
		}
		if l.pass == 0 {
			l.t.Total(2*files, 2*bytes) // they are looked at again
		}
		if err := l.decide(ctx, n); err != nil {
			return err
		}
		after = n.until
		if err := l.step(ctx, append([]byte{layoutCount}, after[:]...), files, bytes); err != nil {
			return err
		}
	}
	return nil
}

// countFile counts a file's references.
func (l *layouter) countFile(ctx context.Context, n *counter, f meta.FileWant) error {
	if n.sharing[f.Ino] {
		return ctx.Err()
	}
	return l.moves.o.Meta.FileChunks(ctx, l.vol, f.Ino, func(p *meta.FileChunks) error {
		for id, refs := range refsIn(p) {
			c := p.Chunks[id]
			t := n.of(c.Loc.Segment, p.Copies)
			if t == nil {
				continue
			}
			t.sum.add(&c, refs)
			t.bytes += int64(c.Loc.Length)
			t.mixed = t.mixed || !sameCopies(t.want, p.Copies)
			switch {
			case refs == c.Refs && !f.Linked:
			case len(n.sharing) < 4*countWindow:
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

// decide changes the segments to which only the counted files refer. One of which they use all,
// together with other files, gets what it lacks.
func (l *layouter) decide(ctx context.Context, n *counter) error {
	for id, t := range n.segs {
		if t.mixed {
			continue
		}
		s, err := l.moves.o.Meta.Segment(ctx, id)
		if err != nil {
			if notGone(err) == nil {
				continue
			}
			return err
		}
		if sameCopies(s.Want, t.want) {
			continue
		}
		live, err := l.references(ctx, s)
		switch {
		case errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.IO):
			continue // the next phase meets it chunk by chunk
		case err != nil:
		case live.sum == t.sum:
			err = l.want(ctx, s, l.sole(s.Want, t.want))
		case live.bytes <= t.bytes:
			err = l.want(ctx, s, fsapi.CoverCopies(s.Want, t.want))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// references is the tally of all references to what lies in a segment.
func (l *layouter) references(ctx context.Context, s fsapi.Segment) (all tally, err error) {
	dir, err := l.moves.copies.directory(ctx, s)
	if err != nil {
		return all, err
	}
	ids := make([]fsapi.ChunkID, len(dir))
	for i, e := range dir {
		ids[i] = e.Chunk
	}
	list, err := l.moves.o.Meta.ChunkRefs(ctx, s.Volume, ids)
	for i := range list {
		if c := &list[i]; c.Loc.Segment == s.ID && c.Refs > 0 {
			all.sum.add(c, c.Refs)
			all.bytes += int64(c.Loc.Length)
		}
	}
	return all, err
}

// rewrite is the phase of that name. The cursor is that of the walk, at a file
// before which nothing waits to be written.
func (l *layouter) rewrite(ctx context.Context, after []byte) error {
	class, err := l.moves.classOf(ctx, l.vol)
	if err == nil {
		err = l.reguard(ctx)
	}
	if err != nil {
		return notHere(err)
	}
	h := &homes{moves: l.moves, vol: l.vol, class: class, m: make(map[string]*rewriter), gathered: make(map[fsapi.ChunkID]fsapi.Ino)}
	defer h.abort()
	var files, bytes int64
	last := after
	step := func(end bool) error {
		err := l.flush(ctx, h)
		if err == nil && (end || len(l.surplus) >= releaseWindow) {
			err = l.release(ctx, h)
		}
		if err != nil {
			return err
		}
		l.say()
		err = l.step(ctx, append([]byte{layoutRewrite}, last...), files, bytes)
		files, bytes = 0, 0
		if err != nil || end {
			return err
		}
		return l.reguard(ctx)
	}
	err = l.eachFile(ctx, after, func(f meta.FileWant) error {
		if err := l.rewriteFile(ctx, h, f.Ino); err != nil {
			return err
		}
		files, bytes, last = files+1, bytes+f.Bytes, f.Next
		if h.waiting() >= l.moves.o.BatchBytes || files >= filesStep {
			return step(false)
		}
		return ctx.Err()
	})
	if err == nil && l.withKept {
		err = l.rewriteKept(ctx, h, func() error { return step(false) })
	}
	if err != nil {
		return err
	}
	return step(true)
}

// flush makes what was gathered durable, and has the files checked again of which it is not
// certain that they have their copies now.
func (l *layouter) flush(ctx context.Context, h *homes) error {
	moved, missed, err := h.flush(ctx)
	if l.note.moved += moved; err != nil {
		return err
	}
	if missed {
		for _, ino := range h.gathered {
			l.doubtFile(ino)
		}
	}
	clear(h.gathered)
	if moved > 0 {
		l.moves.copying.Kick()
	}
	if len(l.unsure) == 0 {
		return nil
	}
	if err := l.moves.o.Meta.Recheck(ctx, l.vol, slices.Collect(maps.Keys(l.unsure))...); err != nil {
		return err
	}
	clear(l.unsure)
	return nil
}

// filesStep is after how many files a relayout says where it is.
const filesStep = 512

// rewriteFile hands on the chunks of a file that lie in segments of another
// layout.
func (l *layouter) rewriteFile(ctx context.Context, h *homes, ino fsapi.Ino) error {
	return l.moves.o.Meta.FileChunks(ctx, l.vol, ino, func(p *meta.FileChunks) error {
		refs := refsIn(p)
		for i := range p.Extents {
			e := &p.Extents[i]
			c, first := p.Chunks[e.Chunk]
			if !first {
				continue
			}
			delete(p.Chunks, c.ID)
			use := chunkUse{ino: ino, off: max(0, e.Off-int64(e.ChunkOff)), want: p.Copies}
			if err := l.rewriteChunk(ctx, h, use, c.Chunk, refs[c.ID] == c.Refs); err != nil {
				return cmp.Or(l.moveChunks(ctx, h), err)
			}
		}
		return l.moveChunks(ctx, h)
	})
}

// chunkUse is a chunk's place in a file, and the copies that the file wants.
type chunkUse struct {
	ino  fsapi.Ino
	off  int64
	want []fsapi.CopySpec
}

// rewriteChunk hands on one chunk, if it is to have other copies. alone: just
// this file refers to it.
func (l *layouter) rewriteChunk(ctx context.Context, h *homes, use chunkUse, c fsapi.Chunk, alone bool) error {
	if c.Loc.Segment.IsZero() { // it is gone
		return nil
	}
	if c.Loc.Segment.IsJournal() {
		return l.renewFrame(ctx, use, c, alone)
	}
	have, err := h.wants(ctx, c.Loc.Segment)
	if errors.Is(err, fsapi.NotExist) {
		return l.followChunk(ctx, h, use, c)
	}
	if err != nil {
		return err
	}
	want := l.sole(have, use.want)
	if !alone {
		want = fsapi.CoverCopies(have, use.want)
	}
	if sameCopies(have, want) {
		if !l.guard.Rely(c.Loc, use.want) {
			l.doubtFile(use.ino)
		}
		if !alone && !fsapi.Covers(use.want, have) {
			l.spare(c.ID, use)
		}
		return nil
	}
	if _, ok := h.gathered[c.ID]; ok { // for another file: it lies elsewhere in a moment
		if err := l.flush(ctx, h); err != nil {
			return err
		}
		return l.followChunk(ctx, h, use, c)
	}
	if h.stays != nil {
		return h.stays
	}
	h.moving = append(h.moving, chunkMove{c, use, want})
	return nil
}

// followChunk is rewriteChunk of one that may lie elsewhere by now, and have other references.
func (l *layouter) followChunk(ctx context.Context, h *homes, use chunkUse, c fsapi.Chunk) error {
	now, err := l.moves.o.Meta.ChunkRefs(ctx, l.vol, []fsapi.ChunkID{c.ID})
	if err != nil || now[0].Loc == c.Loc { // where it lay is not on record: fsck reports that
		return err
	}
	return l.rewriteChunk(ctx, h, use, now[0].Chunk, false)
}

// renewFrame is rewriteChunk of one in the journal.
func (l *layouter) renewFrame(ctx context.Context, use chunkUse, c fsapi.Chunk, alone bool) error {
	there, err := l.moves.copying.packing.renewFrame(ctx, l.vol, c.Loc, func(have []fsapi.CopySpec) []fsapi.CopySpec {
		want := l.sole(have, use.want)
		if !alone {
			want = fsapi.CoverCopies(have, use.want)
		}
		if !l.guard.Rely(c.Loc, use.want) {
			l.doubtFile(use.ino)
		}
		if sameCopies(have, want) {
			return have
		}
		return l.guard.Change(c.Loc, want)
	})
	if err != nil || there {
		return err
	}
	l.doubtFile(use.ino) // it was packed this moment
	return nil
}

// chunkMove is a chunk that is to have other copies.
type chunkMove struct {
	chunk fsapi.Chunk
	use   chunkUse
	want  []fsapi.CopySpec
}

// moveChunks reads the chunks that are to move, together, and hands them on.
func (l *layouter) moveChunks(ctx context.Context, h *homes) error {
	moving := h.moving
	h.moving = nil
	chunks := make([]fsapi.Chunk, len(moving))
	for i := range moving {
		chunks[i] = moving[i].chunk
	}
	return l.moves.o.Store.ReadChunks(ctx, l.vol, chunks, func(i int, data []byte, err error) error {
		return l.moveChunk(ctx, h, moving[i], data, err)
	})
}

// moveChunk has a chunk written again with other copies. err is that of reading it.
func (l *layouter) moveChunk(ctx context.Context, h *homes, m chunkMove, data []byte, err error) error {
	c, use, want := m.chunk, m.use, m.want
	if errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.NotExist) {
		// Its segment is owed the copies, and gets them should it be readable again.
		l.moves.o.Log.Warn("a chunk that cannot be read stays in its segment", "chunk", c.ID, "err", err)
		s, err := l.moves.o.Meta.Segment(ctx, c.Loc.Segment)
		if err != nil {
			l.doubtFile(use.ino)
			return notGone(err)
		}
		h.seg = fsapi.SegmentID{}
		return l.want(ctx, s, fsapi.CoverCopies(s.Want, want))
	}
	if err == nil {
		h.gathered[c.ID] = use.ino
		err = h.home(l.guard.Change(c.Loc, want)).add(ctx, c.ID, c.Loc, use.ino, use.off, data)
	}
	if err == nil {
		err = l.moves.pace.wait(ctx, int64(c.Loc.Length))
	}
	return err
}

// homes are rewriters by the copies they write.
type homes struct {
	moves *moves
	vol   fsapi.VolumeID
	class blob.Class // all of it but the copies
	m     map[string]*rewriter

	moving   []chunkMove                 // decided on, and not read yet
	gathered map[fsapi.ChunkID]fsapi.Ino // since the last flush, and for which file

	seg   fsapi.SegmentID // the last one asked for
	want  []fsapi.CopySpec
	stays error // why what is in it cannot move now
}

// wants is what a segment should have. Chunks of one segment mostly come
// together.
func (h *homes) wants(ctx context.Context, id fsapi.SegmentID) ([]fsapi.CopySpec, error) {
	if h.seg != id {
		s, err := h.moves.o.Meta.Segment(ctx, id)
		if err != nil {
			return nil, err
		}
		h.seg, h.want, h.stays = id, s.Want, h.moves.copies.movable(&s, true)
	}
	return h.want, nil
}

func (h *homes) home(want []fsapi.CopySpec) *rewriter {
	key := policy.Copies(want).String()
	w := h.m[key]
	if w == nil {
		class := h.class
		class.Copies = want
		w = h.moves.copies.rewriter(h.vol, class)
		h.m[key] = w
	}
	return w
}

// waiting is how much plaintext is gathered.
func (h *homes) waiting() (n int64) {
	for _, w := range h.m {
		n += w.bytes
	}
	return n
}

// flush makes what was gathered durable and says how many chunks moved, and whether some
// did not.
func (h *homes) flush(ctx context.Context) (moved int, missed bool, err error) {
	for key, w := range h.m {
		if err := w.flush(ctx); err != nil {
			return moved, missed, err
		}
		moved, missed = moved+w.moved, missed || w.missed
		delete(h.m, key)
	}
	h.seg = fsapi.SegmentID{}
	return moved, missed, nil
}

func (h *homes) abort() {
	for _, w := range h.m {
		w.abort()
	}
}
