package upkeep

import (
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file decides which of the copies that the warm tier lacks are written now. Catching up must not undo eviction:
//
//   - A segment that is newer than the tier's last eviction was never evicted. Like any new data, it may take the tier to its
//     high watermark.
//   - Any other may have been evicted for space. It only refills the tier to well below the low watermark, where eviction stops.
//   - A copy that has expired, or that the owner has evicted, stays away.

const (
	// refillMark is the part of the low watermark up to which older data is written.
	refillMark = 15.0 / 16
	// catchUpBudgetDivisor gives the part of a bucket's ScrubBudget up to which catching up may download (D26). The check of its
	// metadata needs the first half.
	catchUpBudgetDivisor = 4

	reasonBudget = "only a bucket has that data, and the budget for downloads is used up: 'strake warmup / --tier warm' fetches it"
	reasonAsleep = "the disks that have that data are asleep: 'strake warmup / --tier warm' wakes them"
	reasonBatch  = "its drives spin down, and get that data with the next batch"
)

// lack is what the index knows of a segment for which lackingCopy is true.
type lack struct {
	size, stored     int64 // bytes of the segment, and of all parts of the copy
	created, expires int64 // Unix nanoseconds; it may expire never
	width            int
	sources          []fsapi.DriveID // see drivesByTier
}

func newLack(s *fsapi.Segment, w fsapi.CopySpec) lack {
	l := lack{size: s.Size, stored: s.Size * int64(w.Width()) / int64(max(w.K, 1)), created: s.Created.UnixNano(), expires: never, width: w.Width(), sources: drivesByTier(s)}
	if w.EvictAfter > 0 { // not since the last read, or a single one would bring an expired copy back
		l.expires = l.created + min(int64(w.EvictAfter), never-max(l.created, 0))
	}
	return l
}

// drivesByTier returns the drives of a segment's readable copies, the hottest first.
func drivesByTier(s *fsapi.Segment) (ids []fsapi.DriveID) {
	for _, tier := range fsapi.Tiers() {
		for i := range s.Copies {
			if c := &s.Copies[i]; c.Tier == tier && c.Readable() {
				ids = append(ids, c.Drives...)
			}
		}
	}
	return ids
}

// sourceCost is what it takes to read from a drive.
type sourceCost int

const (
	sourceNone sourceCost = iota // it cannot be relied on now
	sourceFree
	sourceBucket
	sourceAwake // it spins down, but has just been used
	sourceAsleep
)

type source struct {
	cost sourceCost
	tier string
}

// sources describes the drives that can be read.
func (c *catchUp) sources() map[fsapi.DriveID]source {
	all := map[fsapi.DriveID]source{}
	for _, d := range c.o.Drives.All() {
		i, cost := d.Info(), sourceFree
		switch st := c.o.Drives.State(i.ID); {
		case !st.Readable() || st == drive.Suspect:
			continue
		case i.Kind == bucketKind:
			cost = sourceBucket
		case i.Spindown && c.copies.spindown.wasUsed(i.Tier, c.o.Clock.Now()):
			cost = sourceAwake
		case i.Spindown:
			cost = sourceAsleep
		}
		all[i.ID] = source{cost, i.Tier}
	}
	return all
}

// sourceOf returns the drive that a copy would read, as blob.Store chooses it: those that spin down come last.
func sourceOf(drives []fsapi.DriveID, all map[fsapi.DriveID]source) (id fsapi.DriveID, from source) {
	for _, d := range drives {
		switch s := all[d]; {
		case s.cost == sourceFree || s.cost == sourceBucket:
			return d, s
		case from.cost == sourceNone:
			id, from = d, s
		}
	}
	return id, from
}

func (c *catchUp) downloadLimit(id fsapi.DriveID) int64 {
	return c.o.ScrubBudget.bytes(id) / catchUpBudgetDivisor
}

// tierRoom is the free space of the warm tier's usable drives.
type tierRoom struct {
	drives               int
	toHigh, toRefill     int64           // bytes up to the high watermark, and up to the refill mark
	pastHigh, pastRefill []fsapi.DriveID // the drives without any
	unusable             int             // further drives, which are in both lists
}

// measureRoom measures the drives whose last measurement is not younger than maxAge.
func (c *catchUp) measureRoom(ctx context.Context, maxAge time.Duration) (r tierRoom) {
	const unlimited = math.MaxInt64 >> 16 // so that a sum does not overflow
	marks := c.o.Tiering.watermarksFor(catchUpTier)
	for _, d := range c.o.Drives.All() {
		i := d.Info()
		st := c.o.Drives.State(i.ID)
		if i.Tier != catchUpTier || !st.Writable() {
			continue
		}
		var toHigh, toRefill int64
		if st == drive.Suspect {
			r.unusable++
		} else if space, err := c.copies.measure(ctx, d, maxAge); err != nil {
			r.unusable++
		} else if r.drives++; space.Total <= 0 {
			toHigh, toRefill = unlimited, unlimited
		} else {
			toHigh, toRefill = -bytesAbove(space, marks.High), -bytesAbove(space, marks.Low*refillMark)
		}
		if r.toHigh += min(max(toHigh, 0), unlimited); toHigh <= 0 {
			r.pastHigh = append(r.pastHigh, i.ID)
		}
		if r.toRefill += min(max(toRefill, 0), unlimited); toRefill <= 0 {
			r.pastRefill = append(r.pastRefill, i.ID)
		}
	}
	slices.Sort(r.pastHigh)
	slices.Sort(r.pastRefill)
	return r
}

// fits reports whether the tier has room for a copy. One that is no refill may cross the high watermark, so that eviction
// makes room for new data.
func (r *tierRoom) fits(l *lack, refill bool) bool {
	if all := r.drives + r.unusable; refill {
		return all-len(r.pastRefill) >= l.width && l.stored <= r.toRefill
	} else if all-len(r.pastHigh) < l.width {
		return false
	}
	return r.toHigh > 0
}

// catchUpPlan is the work of catching up at one moment. It does not change once it is made.
type catchUpPlan struct {
	due    []dueCopy // oldest first
	behind int64     // bytes of segments that the tier lacks, may have room for, and does not get now
	reason string    // for some of them
	room   tierRoom

	inputs     string // what it was made from
	made       time.Time
	took       time.Duration
	validUntil int64 // with the same inputs, in Unix nanoseconds
}

type dueCopy struct {
	id            fsapi.SegmentID
	size, created int64
	refill        bool // it may have been evicted before
}

func (d *dueCopy) pending() meta.Pending {
	since := time.Unix(0, d.created).UTC()
	return meta.Pending{Segment: d.id, Size: d.size, Since: since, NextAttempt: since}
}

// planner makes one catchUpPlan.
type planner struct {
	now, lastEviction int64 // Unix nanoseconds
	room              tierRoom
	unreachable       string // the reason, if the tier has too few drives
	sources           map[fsapi.DriveID]source
	budgets           map[fsapi.DriveID]int64 // bytes that may yet be downloaded from each bucket
	failures          map[fsapi.SegmentID]catchUpFailure
}

// currentPlan returns the last plan if that still holds, and otherwise makes one. The drives are measured under measuring.
func (c *catchUp) currentPlan(ctx, measuring context.Context, maxAge time.Duration) (*catchUpPlan, error) {
	var changes uint64
	lacks, err := c.hasWarmDrive(ctx)
	if lacks {
		err = c.index.read(ctx, func() { lacks, changes = len(c.index.lacking) > 0, c.index.lackChanges })
	}
	if err != nil || !lacks {
		return &catchUpPlan{}, err
	}
	p := planner{room: c.measureRoom(measuring, maxAge), unreachable: c.copies.describeTier(catchUpTier), sources: c.sources(), budgets: map[fsapi.DriveID]int64{}}
	if p.room.unusable > 0 {
		p.unreachable = "a drive does not answer"
	}
	for id, s := range p.sources {
		if s.cost == sourceBucket {
			st, err := c.downloads.state(ctx, id)
			if err != nil {
				return nil, err
			}
			p.budgets[id] = max(c.downloadLimit(id)-st.Spent, 0)
		}
	}
	evicted, err := c.copies.evictions.version(ctx)
	if err != nil {
		return nil, err
	}
	now := c.o.Clock.Now()
	p.now, p.lastEviction = now.UnixNano(), c.copies.evictions.last.Load()
	asleep := c.copies.tierSpinsDown(catchUpTier) && !c.copies.spindown.wasUsed(catchUpTier, now)
	c.mu.Lock()
	if c.failedAt == c.driveEvents.Load() {
		p.failures = c.failures
	}
	last, failed := c.plan, c.version
	c.mu.Unlock()
	// The room counts only roughly, since others may keep writing to the same disk.
	inputs := fmt.Sprint(changes, evicted, failed, len(p.failures), asleep, p.lastEviction, p.sources, p.budgets, p.unreachable,
		p.room.drives, bits.Len64(uint64(p.room.toRefill)), p.room.pastHigh, p.room.pastRefill)
	if last != nil && len(last.due) == 0 && last.inputs == inputs && !now.Before(last.made) && p.now < last.validUntil {
		return last, nil
	}
	plan := &catchUpPlan{room: p.room, inputs: inputs, made: now, validUntil: never}
	var candidates []candidateCopy
	err = c.index.read(ctx, func() {
		c.copies.evictions.view(func(kept map[fsapi.SegmentID]bool) { candidates = p.candidates(plan, c.index.lacking, kept) })
	})
	if err != nil {
		return nil, err
	}
	if p.choose(plan, candidates); asleep {
		c.holdForBatch(plan)
	}
	plan.took = c.o.Clock.Now().Sub(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.plan = plan
	return plan, nil
}

// hasWarmDrive reports whether the store has a drive on the warm tier, reachable or not.
func (c *catchUp) hasWarmDrive(ctx context.Context) (bool, error) {
	if slices.ContainsFunc(c.o.Drives.All(), func(d drive.Drive) bool { return d.Info().Tier == catchUpTier }) {
		return true, nil
	}
	records, err := c.o.Meta.Drives(ctx)
	return slices.ContainsFunc(records, func(r meta.DriveRecord) bool { return r.Tier == catchUpTier }), err
}

type candidateCopy struct {
	lack
	id     fsapi.SegmentID
	refill bool
	bucket fsapi.DriveID // that it must be downloaded from, or 0
}

// candidates returns the copies that could each be written now. It adds to the plan those that must wait despite room.
func (p *planner) candidates(plan *catchUpPlan, lacking map[fsapi.SegmentID]lack, kept map[fsapi.SegmentID]bool) (list []candidateCopy) {
	for id, l := range lacking {
		if kept[id] || l.expires <= p.now {
			continue
		}
		plan.validUntil = min(plan.validUntil, l.expires)
		refill := l.created <= p.lastEviction || l.created > p.now
		drive, from := sourceOf(l.sources, p.sources)
		switch f, failed := p.failures[id]; {
		case p.room.drives < l.width:
			plan.wait(l.size, p.unreachable)
		case !p.room.fits(&l, refill):
		case from.cost == sourceNone:
			plan.wait(l.size, "the drives that have that data are unreachable")
		case from.cost == sourceAsleep:
			plan.wait(l.size, reasonAsleep)
		case from.cost == sourceBucket && l.size > p.budgets[drive]:
			plan.wait(l.size, reasonBudget)
		case failed && isRecent(time.Unix(0, p.now), f.next.Add(-f.pause), f.pause):
			plan.wait(l.size, "copying has failed: "+f.err.Error())
			plan.validUntil = min(plan.validUntil, f.next.UnixNano())
		case from.cost == sourceBucket:
			list = append(list, candidateCopy{l, id, refill, drive})
		default:
			list = append(list, candidateCopy{l, id, refill, 0})
		}
	}
	return list
}

// choose makes as many candidates due as room and budgets allow. It prefers the newest, which eviction would keep longest.
func (p *planner) choose(plan *catchUpPlan, list []candidateCopy) {
	slices.SortFunc(list, func(a, b candidateCopy) int { return compareIDs(b.id, a.id) })
	for i := range list {
		switch c := &list[i]; {
		case !p.room.fits(&c.lack, c.refill):
		case c.bucket != 0 && c.size > p.budgets[c.bucket]:
			plan.wait(c.size, reasonBudget)
		default:
			p.budgets[c.bucket] -= c.size
			p.room.toHigh -= c.stored
			p.room.toRefill -= c.stored
			plan.due = append(plan.due, dueCopy{c.id, c.size, c.created, c.refill})
		}
	}
	slices.Reverse(plan.due)
}

// wait counts bytes as behind. Of several reasons it keeps the same one in every order.
func (plan *catchUpPlan) wait(bytes int64, reason string) {
	if plan.behind += bytes; plan.reason == "" || reason < plan.reason {
		plan.reason = reason
	}
}

// holdForBatch empties a plan that is neither large nor old enough to wake drives, by the rule of spindownBatcher.
func (c *catchUp) holdForBatch(plan *catchUpPlan) {
	var bytes int64
	for _, d := range plan.due {
		if bytes += d.size; bytes >= c.o.SpindownBatchBytes || !isRecent(plan.made, time.Unix(0, d.created), c.o.SpindownMaxDelay) {
			return
		}
		plan.validUntil = min(plan.validUntil, d.created+int64(c.o.SpindownMaxDelay))
	}
	if plan.due = nil; bytes > 0 {
		plan.wait(bytes, reasonBatch)
	}
}
