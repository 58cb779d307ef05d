package drill

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/readonly"
)

// Bounds of reading.
const (
	queuedReads = 64
	// requestBytes is the minimum that a read is charged to the sample's budget, since each request has a cost.
	requestBytes = 64 << 10
	// maxSegments bounds the cache in reader.reaches.
	maxSegments = 1 << 16
	// maxSuspects bounds the segments that later drills read again.
	maxSuspects = 1000
)

// reach classifies a chunk by whether the metadata records a readable copy on the surviving drives.
type reach int

const (
	reachNone   reach = iota
	reachAsleep       // only with drives that this drill does not wake
	reachAwake
)

// segmentReach is the reach of a segment's chunks.
type segmentReach struct {
	reach   reach
	allLive bool // chunk records point to all its frames
}

// read is one extent that waits to be read.
type read struct {
	file   *file
	extent *fsapi.Extent
	err    error
}

// reader checks that every extent has a surviving copy on record, and reads a sample of the extents, or all. The
// server keeps running meanwhile, so an apparent loss is checked against its current metadata. Not for
// concurrent use.
type reader struct {
	w                *walker
	surviving, awake readonly.Drives
	local            readonly.Drives // awake without the buckets
	blobs            *blob.Store     // finds chunks by the surviving metadata
	current          *blob.Store     // finds them by the server's
	reaches          map[fsapi.SegmentID]segmentReach
	queue            []read
	queuedBytes      int64 // of the chunks in queue
	unreadBytes      int64 // were chosen, but not read because of Options.Download
	uncopied         *read // the first extent whose records leave no copy

	share      float64 // fraction of the extents to read
	budget     int64   // bytes that the sample may still take
	unreadable int64   // files
	outage     error   // why some bytes are unchecked
}

func newReader(w *walker) (r *reader, err error) {
	r = &reader{w: w, surviving: readonly.Drives{}, awake: readonly.Drives{}, local: readonly.Drives{}, reaches: map[fsapi.SegmentID]segmentReach{}}
	for _, at := range w.plan.surviving() {
		if at.Kind != KindDrive {
			continue
		}
		d := w.metered(at)
		r.surviving[d.Info().ID] = d
		if !w.out.Scheduled || !at.sleeps() {
			r.awake[d.Info().ID] = d
			if !at.bucket() {
				r.local[d.Info().ID] = d
			}
		}
	}
	// The usage excludes snapshots and the trash. The budget keeps them from enlarging the sample much.
	r.share = float64(w.req.SampleBytes) / float64(max(1, w.stored.Bytes+w.stored.Inodes*requestBytes))
	r.budget = 2 * w.req.SampleBytes
	keys := blob.Keys(w.o.Keys)
	if w.surviving != w.o.Meta {
		keys = w.keys
	}
	if r.blobs, err = r.open(w.surviving, keys); err != nil {
		return nil, err
	}
	r.current, err = r.open(w.o.Meta, w.o.Keys)
	return r, err
}

func (r *reader) open(index blob.Index, keys blob.Keys) (*blob.Store, error) {
	s, err := r.awake.Blobs(index, keys, r.w.o.OnBadPart)
	if err == nil {
		r.w.closers = append(r.w.closers, s.Close)
	}
	return s, err
}

// reachOf classifies a segment by its record in s.
func (r *reader) reachOf(ctx context.Context, s *meta.Store, id fsapi.SegmentID) (segmentReach, error) {
	if id.IsJournal() { // never allLive, since its frames may have been packed
		return segmentReach{reach: reachAwake}, nil
	}
	// The live metadata changes, so a cached reachNone is not trusted for it.
	if known, ok := r.reaches[id]; ok && s == r.w.surviving && (known.reach != reachNone || s != r.w.o.Meta) {
		return known, nil
	}
	var found segmentReach
	seg, live, err := s.SegmentState(ctx, id)
	switch {
	case gone(err):
	case err != nil:
		return found, err
	case r.awake.Holds(&seg.Segment):
		found = segmentReach{reachAwake, live >= seg.Payload}
	case r.surviving.Holds(&seg.Segment):
		found = segmentReach{reachAsleep, live >= seg.Payload}
	}
	if s == r.w.surviving {
		if len(r.reaches) >= maxSegments {
			clear(r.reaches)
		}
		r.reaches[id] = found
	}
	return found, nil
}

// locate finds a chunk by its record, as status and the list of lost files do. The extent's location hint may name an
// old frame, which GC can delete at any time. So the hint saves the lookup only if its segment has no such frames.
func (r *reader) locate(ctx context.Context, s *meta.Store, f *file, x *fsapi.Extent) (fsapi.Location, reach, error) {
	if x.Kind == fsapi.ExtentInline {
		return x.Loc, reachAwake, nil
	}
	hinted, err := r.reachOf(ctx, s, x.Loc.Segment)
	if err != nil || hinted.allLive {
		return x.Loc, hinted.reach, err
	}
	c, err := s.Chunk(ctx, f.volume.ID, x.Chunk)
	switch {
	case gone(err) && !x.Loc.Segment.IsJournal(): // a read has only the hint, too
		return x.Loc, hinted.reach, nil
	case gone(err):
		return x.Loc, reachNone, nil
	case err != nil:
		return x.Loc, reachNone, err
	}
	found, err := r.reachOf(ctx, s, c.Loc.Segment)
	return c.Loc, found.reach, err
}

// check verifies the records of one extent, and queues a read if the extent is in the sample.
func (r *reader) check(ctx context.Context, f *file, x *fsapi.Extent) error {
	w := r.w
	if f.lost || x.Kind != fsapi.ExtentData && x.Kind != fsapi.ExtentInline {
		return nil
	}
	w.out.Bytes += x.Len
	loc, found, err := r.locate(ctx, w.surviving, f, x)
	id := loc.Segment
	switch {
	case err != nil:
		return err
	case found == reachNone:
		return r.noCopy(ctx, f, x)
	case !r.chosen(id, x):
		return nil
	case found == reachAsleep:
		w.out.SkippedBytes += x.Len
		return nil
	}
	if w.overLimit(r.queuedBytes+int64(x.ChunkLen)) && r.needsBucket(ctx, id, x) {
		r.unreadBytes += x.Len
		return nil
	}
	x = new(*x)
	x.Loc = loc // or an intact old frame would hide damage to the current one
	r.queuedBytes += int64(x.ChunkLen)
	if r.queue = append(r.queue, read{file: f, extent: x}); len(r.queue) < queuedReads {
		return nil
	}
	return r.drain(ctx)
}

// needsBucket reports whether an extent in a segment can only be read by a download.
func (r *reader) needsBucket(ctx context.Context, id fsapi.SegmentID, x *fsapi.Extent) bool {
	if x.Kind == fsapi.ExtentInline || id.IsJournal() || len(r.local) == len(r.awake) {
		return false
	}
	seg, err := r.w.surviving.Segment(ctx, id)
	return err != nil || !r.local.Holds(&seg)
}

// noCopy reports a file whose records leave no copy of an extent. If an old frame is left, it only sets needsOldCopy.
func (r *reader) noCopy(ctx context.Context, f *file, x *fsapi.Extent) error {
	w := r.w
	switch {
	case w.surviving == w.o.Meta:
		if replaced, err := r.replaced(ctx, f, x); err != nil || replaced {
			return err
		}
	case w.surviving != w.present:
		_, found, err := r.locate(ctx, w.present, f, x)
		if err != nil {
			return err
		}
		if found != reachNone {
			return w.lose(f, api.DrillNewer, "its surviving copy would not be on record")
		}
	}
	if r.uncopied == nil {
		r.uncopied = &read{file: f, extent: x}
	}
	if old, err := r.reachOf(ctx, w.surviving, x.Loc.Segment); err == nil && old.reach != reachNone && !x.Loc.Segment.IsJournal() {
		f.needsOldCopy = true
		return nil
	}
	return w.lose(f, api.DrillNoCopy, "")
}

// contradicts reports whether status calls the failure survivable although a file has no surviving copy. It
// rereads the file's records after asking status, since the copy may have been written meanwhile.
func (r *reader) contradicts(ctx context.Context) bool {
	q := r.uncopied
	if q == nil || !r.w.promised(ctx) {
		return false
	}
	clear(r.reaches)
	_, found, err := r.locate(ctx, r.w.o.Meta, q.file, q.extent)
	if err != nil || found != reachNone {
		return false
	}
	replaced, err := r.replaced(ctx, q.file, q.extent)
	return err == nil && !replaced
}

// chosen reports whether an extent is to be read.
func (r *reader) chosen(id fsapi.SegmentID, x *fsapi.Extent) bool {
	w := r.w
	if w.req.ReadAll || w.suspects[id] || w.failed[id] {
		return true
	}
	cost, chance := max(int64(x.ChunkLen), requestBytes), r.share
	if x.Off > 0 { // else a disk image with many small extents would use the budget up
		chance *= float64(x.Len) / float64(cost)
	}
	if r.budget <= 0 || rand.Float64() >= chance {
		return false
	}
	r.budget -= cost
	return true
}

// drain reads the queued extents in parallel, and records the outcomes.
func (r *reader) drain(ctx context.Context) error {
	w, queue := r.w, r.queue
	r.queue, r.queuedBytes = nil, 0
	var reads sync.WaitGroup
	for first := range readonly.ParallelReads {
		reads.Go(func() {
			var buf []byte
			for i := first; i < len(queue) && ctx.Err() == nil; i += readonly.ParallelReads {
				if q := &queue[i]; !q.file.lost {
					buf = slices.Grow(buf[:0], int(q.extent.Len))[:q.extent.Len]
					q.err = r.blobs.ReadExtent(ctx, q.file.volume.ID, q.extent, 0, buf)
				}
			}
		})
	}
	reads.Wait()
	for i := 0; i < len(queue) && ctx.Err() == nil; i++ {
		if err := r.recordRead(ctx, &queue[i]); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return w.report()
}

// recordRead records the outcome of a read. A failed read is not a loss if the server has deleted the chunk since the
// drill began. If the server has moved the chunk, the read is repeated at the new location.
func (r *reader) recordRead(ctx context.Context, q *read) error {
	w, f, x := r.w, q.file, q.extent
	if f.lost {
		return nil
	}
	if q.err != nil {
		if replaced, err := r.replaced(ctx, f, x); err != nil || replaced {
			return err
		}
		if w.surviving == w.o.Meta || placement(ctx, w.present, f, x) != placement(ctx, w.o.Meta, f, x) {
			delete(r.reaches, x.Loc.Segment)
			switch _, found, err := r.locate(ctx, w.o.Meta, f, x); {
			case err != nil:
				return err
			case found == reachNone:
				return w.lose(f, api.DrillNoCopy, "")
			case found == reachAsleep:
				w.out.SkippedBytes += x.Len
				return nil
			}
			q.err = r.current.ReadExtent(ctx, f.volume.ID, x, 0, make([]byte, x.Len))
		}
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case q.err == nil:
		w.out.ReadBytes += x.Len
		return nil
	case errors.Is(q.err, fsapi.Archived):
		w.out.SkippedBytes += x.Len
		return nil
	case errors.Is(q.err, fsapi.CodeOutage), errors.Is(q.err, fsapi.CodeRefused):
		w.out.UncheckedBytes += x.Len
		r.outage = q.err
		return nil
	}
	if len(w.failed) < maxSuspects && !x.Loc.Segment.IsZero() {
		w.failed[x.Loc.Segment] = true
	}
	r.unreadable++
	return w.lose(f, api.DrillUnreadable, q.err.Error())
}

// replaced reports whether the server's file no longer has an extent.
func (r *reader) replaced(ctx context.Context, f *file, x *fsapi.Extent) (bool, error) {
	now, err := extents(ctx, r.w.o.Meta, f, x.Off)
	if gone(err) {
		return true, nil
	}
	return !slices.ContainsFunc(now, func(n fsapi.Extent) bool { return n.Chunk == x.Chunk }), err
}

// placement returns a fingerprint of a chunk's segment and that segment's drives according to s, or "" if the
// chunk's record cannot be read.
func placement(ctx context.Context, s *meta.Store, f *file, x *fsapi.Extent) string {
	c, err := s.Chunk(ctx, f.volume.ID, x.Chunk)
	if err != nil {
		return ""
	}
	text := c.Loc.Segment.String()
	if seg, err := s.Segment(ctx, c.Loc.Segment); err == nil {
		for i := range seg.Copies {
			text += fmt.Sprint(seg.Copies[i].Drives)
		}
	}
	return text
}

// finish reads the remaining extents, and adds the faults and notes to the result.
func (r *reader) finish(ctx context.Context) error {
	w := r.w
	if err := r.drain(ctx); err != nil {
		return err
	}
	if r.contradicts(ctx) {
		w.fault("status says that this failure is survived, but it would leave files without a copy")
	}
	if r.unreadable > 0 {
		w.fault("files cannot be read from the copies on record: %d", r.unreadable)
		if !w.req.ReadAll {
			w.note("the sample met damage, and there may be more: --all reads every file")
		}
	}
	if r.outage != nil {
		w.out.Error = fmt.Sprintf("%s were not checked: %v", units.Size(w.out.UncheckedBytes).Short(), r.outage)
	}
	if n := r.unreadBytes; n > 0 {
		w.noteLimit(units.Size(n).Short() + " of the sample were not read")
	}
	if n := w.out.SkippedBytes; n > 0 {
		w.note("%s were not read: they are only on drives that spin down, or in an archive class", units.Size(n).Short())
	}
	return nil
}
