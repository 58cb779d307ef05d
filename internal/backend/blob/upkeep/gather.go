package upkeep

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Providers bill each upload, and slow or syncing writers make small segments. So the queue does not upload a small new
// segment at once. It is held until others fill a segment with it, or for at most Options.UploadAge. Their live chunks are
// then rewritten into one segment, and only that is uploaded. A held segment stays in the pending table, so status counts
// it as any other (D15, D16). If a merge fails, its segments are uploaded as they are.

const (
	// maxStagedUploads is the number of held full uploads from which writers upload their own segments, and so are
	// slowed to the speed of the bucket.
	maxStagedUploads = 4
	// newSegmentAge is the age up to which a segment whose copy becomes pending is new. Older ones became pending by a
	// change of policy or a repair, and are not rewritten for that.
	newSegmentAge = 5 * time.Minute
	// stopUploadTime bounds how long UploadHeld delays a shutdown.
	stopUploadTime = 10 * time.Second
	// spareFactor is how many times a drive's free space must exceed what merges have emptied and GC has yet to delete.
	spareFactor = 4
)

// isBucketTier reports whether a tier has a writable bucket.
func isBucketTier(drives Drives, tier string) bool {
	return slices.ContainsFunc(drives.All(), func(d drive.Drive) bool {
		i := d.Info()
		return i.Tier == tier && i.Kind == bucketKind && drives.State(i.ID).Writable()
	})
}

// wantsBucket reports whether one of the wanted copies is on a tier with a writable bucket.
func wantsBucket(drives Drives, want []fsapi.CopySpec) bool {
	return slices.ContainsFunc(want, func(c fsapi.CopySpec) bool { return isBucketTier(drives, c.Tier) })
}

// awaitsUpload reports whether a segment wants a copy in a bucket, and has no part in one yet.
func awaitsUpload(drives Drives, s *fsapi.Segment) bool {
	return s.Condemned.IsZero() && wantsBucket(drives, s.PendingCopies()) &&
		!slices.ContainsFunc(s.Copies, func(c fsapi.Placement) bool { return isBucketTier(drives, c.Tier) })
}

// offer holds the segment of a pending entry if it is new, small and awaits its upload, and reports whether it is held.
// Its copies on drives that are neither buckets nor asleep are written meanwhile.
func (g *Gatherer) offer(ctx context.Context, p meta.Pending) bool {
	set := g.copies.gathering
	if _, held := set.deadline(p.Segment); held {
		return true
	}
	if !set.isSmall(p.Size) || p.Attempts > 0 || set.isReleased(p.Segment) {
		return false
	}
	s, err := g.o.Meta.Segment(ctx, p.Segment)
	if err != nil || p.Since.Sub(s.Created) > newSegmentAge || !awaitsUpload(g.o.Drives, &s) {
		return false
	}
	dir, err := g.copies.readDirectory(ctx, s)
	if err != nil {
		return false
	}
	h := heldSegment{
		id: s.ID, key: gatherKey{s.Volume, policy.Copies(s.Want).String()}, since: p.Since, heldAt: g.o.Clock.Now(),
		staged: len(s.SurplusCopies()) == len(s.Copies) && !slices.ContainsFunc(s.Want, func(c fsapi.CopySpec) bool { return !isBucketTier(g.o.Drives, c.Tier) }),
	}
	for _, e := range dir {
		h.plain += int64(e.Len)
	}
	return set.add(h)
}

// runGathering merges the groups that are due, until ctx ends.
func (g *Gatherer) runGathering(ctx context.Context) {
	set := g.copies.gathering
	defer set.setRunning(false)
	for g.mergeDue(ctx, false) == nil {
		var tick <-chan time.Time
		if !set.isEmpty() {
			tick = g.o.Clock.After(queueTick)
		}
		select {
		case <-ctx.Done():
		case <-tick:
		case <-set.added:
			_ = clock.Sleep(ctx, g.o.Clock, queueTick) // the queue may be offering a backlog of overdue segments
		}
	}
}

// releaseOverdue keeps a hanging bucket from delaying the uploads to others.
func (g *Gatherer) releaseOverdue(context.Context) error {
	if g.copies.gathering.releaseOverdue(g.o.Clock.Now()) {
		chans.Wake(g.queue.kick)
	}
	return nil
}

// mergeDue merges the groups that are due, or all. It fails only if ctx ends.
func (g *Gatherer) mergeDue(ctx context.Context, all bool) error {
	unlock, err := g.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	set := g.copies.gathering
	for ctx.Err() == nil {
		group := set.takeDue(g.o.Clock.Now(), all)
		if len(group) == 0 {
			return nil
		}
		g.emptied = slices.DeleteFunc(g.emptied, func(e emptiedSpace) bool { return !isRecent(g.o.Clock.Now(), e.at, g.o.DeleteDelay+g.o.GCEvery) })
		partial, moved, err := g.merge(drive.Background(ctx), group)
		if err != nil && ctx.Err() == nil {
			g.o.Log.Info("small segments cannot be merged, and are uploaded as they are", "segments", len(group), "err", err)
			for _, h := range group {
				set.release(g.o.Clock.Now(), h.id)
			}
		}
		set.endMerge(partial, moved)
		chans.Wake(g.queue.kick)
	}
	return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "merge small segments")
}

// errUploadFull ends the reading of a merge.
var errUploadFull = errors.New("the merged segment is full")

// merge rewrites the oldest chunks of a group into one segment. Each segment that it empties leaves the group. If the new
// segment fills up, partial has given moved bytes of plaintext, and stays held with those after it.
func (g *Gatherer) merge(ctx context.Context, group []heldSegment) (partial fsapi.SegmentID, moved int64, err error) {
	set := g.copies.gathering
	sources, err := g.mergeable(ctx, group)
	if err != nil || len(sources) == 0 {
		return partial, 0, err
	}
	// A staged segment is always rewritten: to copy it and drop the staging copy, D5 would have it downloaded again.
	if s := sources[0]; !group[0].staged && (len(sources) == 1 && s.LiveBytes >= s.Payload || !g.hasSpareSpace(ctx, sources)) {
		for _, s := range sources {
			set.release(g.o.Clock.Now(), s.ID)
		}
		return partial, 0, nil
	}
	class, err := g.classOf(ctx, sources[0].Volume)
	if err != nil {
		return partial, 0, err
	}
	class.Copies = sources[0].Want
	if class.Compression == "none" && sources[0].Payload < plainOf(group, sources[0].ID) { // its directory has a policy of its own
		class.Compression = policy.Default().Compression
	}
	w := g.copies.newRewriter(sources[0].Volume, class)
	w.maxBytes, w.inheritWant = set.target, true
	defer w.abort()
	for i, s := range sources {
		moved = 0
		err := g.compactor.eachLiveFrame(ctx, s, func(e blob.DirEntry, at fsapi.Location, data []byte) error {
			moved += int64(len(data))
			if err := w.add(ctx, e.Chunk, at, e.Ino, e.FileOff, data); err != nil || w.batch != nil {
				return err
			}
			return errUploadFull
		})
		if errors.Is(err, errUploadFull) {
			partial, sources = s.ID, sources[:i]
			break
		}
		if err != nil {
			return partial, 0, err
		}
	}
	if err := w.flush(ctx); err != nil {
		return partial, 0, err
	}
	g.emptied = append(g.emptied, emptiedSpace{g.o.Clock.Now(), totalSize(sources)})
	for _, s := range sources { // ends their pending entries; Collect still proves them dead before it deletes them (D4)
		if err := g.o.Meta.Condemn(ctx, s.ID); ignoreNotExist(err) != nil {
			set.release(g.o.Clock.Now(), s.ID)
		} else {
			set.forget(s.ID)
			g.o.Store.InvalidateLocation(s.ID)
		}
	}
	return partial, moved, g.o.Meta.Sync(ctx) // so that the next copy of the metadata names the segment that is uploaded
}

// emptiedSpace is the size of the segments that one merge has emptied.
type emptiedSpace struct {
	at    time.Time
	bytes int64
}

// hasSpareSpace reports whether the drives of sources can keep them beside the merged segment until GC deletes them. More
// uploads are better than a full drive. REQUIRES mu.
func (g *Gatherer) hasSpareSpace(ctx context.Context, sources []meta.SegmentUse) bool {
	dead := min(totalSize(sources), g.copies.gathering.target)
	for _, e := range g.emptied {
		dead += e.bytes
	}
	checked := map[fsapi.DriveID]bool{0: true}
	for i := range sources {
		for _, c := range sources[i].Copies {
			for _, id := range c.Drives {
				if checked[id] {
					continue
				}
				checked[id] = true
				if space, err := g.o.Drives.Capacity(ctx, id); err != nil || space.Avail < spareFactor*dead {
					return false
				}
			}
		}
	}
	return true
}

func totalSize(segments []meta.SegmentUse) (bytes int64) {
	for i := range segments {
		bytes += segments[i].Size
	}
	return bytes
}

func plainOf(group []heldSegment, id fsapi.SegmentID) int64 {
	return group[slices.IndexFunc(group, func(h heldSegment) bool { return h.id == id })].plain
}

// mergeable returns the records of a group's segments. It releases those that were changed or deleted while they were held.
func (g *Gatherer) mergeable(ctx context.Context, group []heldSegment) (sources []meta.SegmentUse, err error) {
	for _, h := range group {
		st, live, err := g.o.Meta.SegmentState(ctx, h.id)
		if ignoreNotExist(err) != nil {
			return nil, err
		}
		if err == nil {
			s := meta.SegmentUse{Segment: st.Segment, LiveBytes: live}
			if layoutKey(s) == h.key.layout && awaitsUpload(g.o.Drives, &s.Segment) {
				sources = append(sources, s)
				continue
			}
		}
		g.copies.gathering.release(g.o.Clock.Now(), h.id)
	}
	return sources, nil
}

// offerNewest offers the segments that the queue may not have seen yet.
func (g *Gatherer) offerNewest(ctx context.Context) error {
	set := g.copies.gathering
	if !set.accepts(g.o.Clock.Now(), maxHeldUploads) {
		return nil
	}
	recent, err := g.queue.recentPending(ctx, set.maxAge)
	for _, p := range recent {
		g.offer(ctx, p)
	}
	return err
}

// mergeAll merges the small segments that are pending now, whether due or not. No further ones are held until resume is
// called, which the caller must do even after an error.
func (g *Gatherer) mergeAll(ctx context.Context) (resume func(), err error) {
	set := g.copies.gathering
	err = g.offerNewest(ctx)
	resume = set.suspend()
	if err == nil && !set.isEmpty() {
		err = g.mergeDue(ctx, true)
	}
	return resume, err
}

// ReleaseUploads ends the wait of all small segments, as part of a flush: they are merged and queued, and staged ones are
// uploaded. Call done at the end of the flush, even after an error.
func (g *Gatherer) ReleaseUploads(ctx context.Context) (done func(), err error) {
	resume, err := g.mergeAll(ctx)
	resume()
	return func() { g.copies.gathering.noteFlush(g.o.Clock.Now()) }, err
}

// BacklogPolled reports that a client has asked for the backlog. Right after a flush that is 'strake flush --copies', which
// asks until it is empty. Nothing is held meanwhile, or a writer would keep it waiting for ever.
func (g *Gatherer) BacklogPolled(empty bool) { g.copies.gathering.notePoll(g.o.Clock.Now(), empty) }

// UploadHeld tries for a few seconds to upload the segments that wait to be merged. Call it before Run ends at a shutdown.
// What is left stays pending.
func (u *Upkeep) UploadHeld(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stopUploadTime)
	defer cancel()
	if u.Uploads.offerNewest(ctx) != nil || u.gathering.isEmpty() {
		return
	}
	if err := u.AwaitCopies(ctx); err != nil {
		u.o.Log.Warn("some copies stay pending until the next start", "err", err)
	}
}

// StagingCopy implements blob.Options.StagingCopy. If all wanted copies are in buckets, a small segment is written to
// other drives first, so that it can be merged like one that has a copy there anyway. The staging copy survives as many
// failures of drives as the wanted ones, and as many of nodes as any write (write quorum, D14).
func (g *Gatherer) StagingCopy(want []fsapi.CopySpec, plain int64) (fsapi.CopySpec, bool) {
	set, replicas := g.copies.gathering, 0
	if !set.isSmall(plain) || !set.accepts(g.o.Clock.Now(), maxStagedUploads) {
		return fsapi.CopySpec{}, false
	}
	for _, c := range want {
		if !isBucketTier(g.o.Drives, c.Tier) {
			return fsapi.CopySpec{}, false
		}
		replicas = max(replicas, c.FaultTolerance()+1)
	}
	for _, tier := range []string{"hot", "warm", "cold"} {
		nodes := map[string]bool{}
		for _, d := range g.o.Drives.All() {
			if i := d.Info(); i.Tier == tier && g.o.Drives.State(i.ID).Writable() {
				nodes[i.Node] = true
			}
		}
		quorum := 0
		if minNodes := g.o.Store.Options().MinNodes; minNodes != nil {
			quorum = minNodes(tier)
		}
		// MinNodes asks for fewer nodes than the voters need if the tier has no more, so a tier must have more than it asks for.
		if len(nodes) > quorum && !isBucketTier(g.o.Drives, tier) && !g.copies.tierSpinsDown(tier) {
			n := max(replicas, quorum)
			return fsapi.CopySpec{Tier: tier, Replicas: n, Min: n}, true
		}
	}
	return fsapi.CopySpec{}, false
}
