package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Rewriting data never reduces its redundancy, even briefly. A new segment is written with only its first copy. Before chunks are
// relocated into it, it must have a copy on every tier where their source segments have a pinned copy, or else all its own pinned
// copies. If drives are unreachable or full, the chunks stay in place and the rewrite is postponed.
//
// Journal frames are on no tier. If any file of the volume uses ack=remote, they count as stored on all their wanted
// tiers, because the metadata copy in the bucket contains them. A segment's pending copy in a bucket then counts as
// written, too: it may be completed, and an fsync may return, at any moment before the relocation (D2).

// postponedError reports that data cannot be moved safely now. The caller should retry later.
type postponedError struct{ error }

// Unwrap returns the cause.
func (p postponedError) Unwrap() error { return p.error }

func isPostponed(err error) bool {
	var p postponedError
	return errors.As(err, &p)
}

// postponedRetry is the delay before postponed work is retried.
const postponedRetry = time.Minute

// postponeJob shows why a job is waiting and sleeps for postponedRetry.
func (ss *sharedState) postponeJob(ctx context.Context, t *job.Task, why error) error {
	t.SetNote("waits: " + why.Error())
	if err := t.Postpone(ctx, postponedRetry); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "upkeep")
	}
	return nil
}

// durableTiers returns the tiers on which s has enough parts of a non-evictable copy. Parts on retired drives do not count.
func (m *copyManager) durableTiers(s *fsapi.Segment) (tiers []string) {
	for i := range s.Copies {
		c := &s.Copies[i]
		w := slices.IndexFunc(s.Want, func(w fsapi.CopySpec) bool { return c.MatchesLayout(w) })
		need := max(1, c.K)
		if w >= 0 {
			need = s.Want[w].WriteQuorum()
		}
		if w >= 0 && s.Want[w].Evictable || m.countUnretired(c) < need || slices.Contains(tiers, c.Tier) {
			continue
		}
		tiers = append(tiers, c.Tier)
	}
	return tiers
}

// countUnretired counts the parts of c that are not on retired drives.
func (m *copyManager) countUnretired(c *fsapi.Placement) (n int) {
	for _, d := range c.Drives {
		if d != 0 && m.o.Drives.State(d) != drive.Retired {
			n++
		}
	}
	return n
}

// pinnedTiers returns the tiers of the non-evictable copies in want.
func pinnedTiers(want []fsapi.CopySpec) (tiers []string) {
	for _, w := range want {
		if !w.Evictable && !slices.Contains(tiers, w.Tier) {
			tiers = append(tiers, w.Tier)
		}
	}
	return tiers
}

// coversTiers reports whether seg has a copy on each of tiers, or has all its pinned copies.
func coversTiers(seg *fsapi.Segment, tiers []string) bool {
	incomplete := false
	var on []string
	for _, w := range seg.Want {
		c := seg.FindCopy(w)
		enough := c != nil && c.Count() >= w.WriteQuorum() || hasInterimReplicas(seg, w)
		if enough {
			on = append(on, w.Tier)
		}
		incomplete = incomplete || !enough && !w.Evictable
	}
	return !incomplete || !slices.ContainsFunc(tiers, func(t string) bool { return !slices.Contains(on, t) })
}

// hasInterimReplicas reports whether replicas stand in for the shards w, and survive as many drives as their minimum.
// They must count as that copy: the shards may wait for the very space that deleting older segments frees.
func hasInterimReplicas(seg *fsapi.Segment, w fsapi.CopySpec) bool {
	c := seg.FindCopy(fsapi.CopySpec{Tier: w.Tier, Replicas: 1})
	return w.K > 0 && c != nil && c.Count() >= max(2, w.WriteQuorum()-w.K+1)
}

// tierWritable reports whether a tier has a writable drive, regardless of free space.
func (m *copyManager) tierWritable(tier string) bool {
	for _, d := range m.o.Drives.All() {
		if i := d.Info(); i.Tier == tier && m.o.Drives.State(i.ID).Writable() {
			return true
		}
	}
	return false
}

// describeTier lists the states of a tier's drives, to explain why it is not writable.
func (m *copyManager) describeTier(tier string) string {
	var states []string
	for _, d := range m.o.Drives.All() {
		if i := d.Info(); i.Tier == tier {
			states = append(states, fmt.Sprintf("drive %s is %v", i.Name, m.o.Drives.State(i.ID)))
		}
	}
	if len(states) == 0 {
		return "no drive of tier " + tier + " is there"
	}
	slices.Sort(states)
	return strings.Join(states, ", ")
}

// checkMovable returns a postponedError if the drive states show that the data of s cannot be rewritten with the same
// redundancy now. With wake, sleeping drives are no obstacle.
func (m *copyManager) checkMovable(s *fsapi.Segment, wake bool) error {
	for _, tier := range m.durableTiers(s) {
		switch {
		case !m.tierWritable(tier):
			return postponedError{fsapi.Errorf(fsapi.Busy, "segment %v has a copy on a tier that takes no other now: %s", s.ID, m.describeTier(tier))}
		case !wake && m.tierSpinsDown(tier) && !m.spindown.isAwake(tier, m.o.Clock.Now()):
			return postponedError{fsapi.Errorf(fsapi.Busy, "the drives of tier %s, on which segment %v has a copy, sleep", tier, s.ID)}
		}
	}
	return m.rewrites.admit(s)
}

// Deadlines for new segments, which the orphan sweep gives up if they stay unrecorded for orphanDelay.
const (
	copyDeadline   = orphanDelay / 2     // for writing their copies
	recordDeadline = orphanDelay * 3 / 4 // from creation to commit
)

// matchRedundancy writes copies of new, unrecorded segments until each covers its required tiers, and reads them back. It
// returns a postponedError unless ctx was cancelled. That also matches fsapi.NoSpace if a tier is full, so that compaction can use the reserve.
func (m *copyManager) matchRedundancy(ctx context.Context, segs []fsapi.Segment, required map[fsapi.SegmentID]requiredTiers) error {
	limited, cancel := context.WithTimeout(ctx, copyDeadline)
	defer cancel()
	errs := forEachParallel(segs, m.o.Copiers, func(seg *fsapi.Segment) error {
		need := required[seg.ID]
		if !coversTiers(seg, need.tiers) {
			if err := m.writeRequiredCopies(limited, seg, need.tiers); err != nil {
				return err
			}
		}
		if need.readBack {
			return m.readBackRewrite(limited, seg)
		}
		return nil
	})
	for i := range segs { // too close to being deleted as an orphan?
		if at, ok := m.o.Store.IssuedAt(segs[i].ID); ok && m.o.Clock.Now().Sub(at) >= recordDeadline {
			errs = append(errs, fsapi.Errorf(fsapi.TimedOut, "segment %v was not written within %v", segs[i].ID, recordDeadline))
		}
	}
	err := errors.Join(errs...)
	if err == nil || ctx.Err() != nil {
		return err
	}
	// Hide the cause's kind, or the caller would blame the source data.
	why := fsapi.Errorf(fsapi.Busy, "data stays in place because moving it would reduce its redundancy: %v", err)
	if errors.Is(err, fsapi.NoSpace) {
		why = fsapi.Errorf(fsapi.Busy, "%w: %w", why, fsapi.NoSpace)
	}
	return postponedError{why}
}

// readBackRewrite verifies the parts of a new segment that are on disks. For a part in a bucket the service's receipt
// counts, since rewrites recur, and each download is billed (D26).
func (m *copyManager) readBackRewrite(ctx context.Context, seg *fsapi.Segment) error {
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for n, id := range c.Drives {
			if d, err := m.o.Drives.Drive(id); id == 0 || err == nil && d.Info().Kind == bucketKind {
				continue
			}
			if err := m.readBackNewPart(ctx, seg, c, n); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeRequiredCopies writes the copies of one unrecorded segment and adds them to seg.
func (m *copyManager) writeRequiredCopies(ctx context.Context, seg *fsapi.Segment, tiers []string) error {
	unlock, err := m.locks.lockForWrite(ctx, seg.ID)
	if err != nil {
		return err
	}
	defer unlock()
	var errs []error
	for _, spec := range seg.PendingCopies() {
		if spec.Evictable {
			continue
		}
		added, err := m.o.Store.FillCopy(ctx, seg, spec, m.unreadableDrives(seg))
		if added.Count() > 0 {
			m.countParts(seg, &added)
			mergeParts(seg, spec, added)
		}
		if coversTiers(seg, tiers) {
			return nil // the other copies remain pending
		}
		errs = append(errs, err)
	}
	return cmp.Or[error](errors.Join(errs...), fsapi.Errorf(fsapi.Busy, "segment %v has too few copies", seg.ID))
}

func (m *copyManager) countParts(seg *fsapi.Segment, added *fsapi.Placement) {
	for n, d := range added.Drives {
		if d != 0 {
			m.counters.bytesCopied.Add(uint64(blob.PartSize(seg.Size, added, n)))
			m.counters.partsCopied.Add(1)
		}
	}
}

// discardSegments deletes new segments that will never be recorded, leaving failures to the orphan sweep.
func (m *copyManager) discardSegments(ctx context.Context, segs []fsapi.Segment) {
	ctx, cancel := withCancelGrace(ctx)
	defer cancel()
	for i := range segs {
		m.o.Store.DeleteAbandoned(ctx, segs[i].ID, blob.PartsOf(0, segs[i].Copies...)...)
	}
}
