package upkeep

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// fillTolerance is the tolerated deviation of a drive's fill level from its tier's mean, as a fraction of its size.
const fillTolerance = 0.02

func checkRebalanceArgs(args []string) ([]string, error) {
	if len(args) > 1 && !isAutomatic(args) || len(args) > 0 && !policy.ValidTier(args[0]) {
		return nil, fsapi.Errorf(fsapi.Invalid, "give hot, warm or cold, or nothing for all tiers")
	}
	return args, nil
}

// driveBalance holds the bytes that a drive has above its share, negative if below. Moves only bring excess closer to
// zero, so a plan terminates and nothing moves back.
type driveBalance struct {
	info   drive.Info
	excess int64
}

// rebalancePlan tracks the bytes that remain to be moved. Safe for concurrent use.
type rebalancePlan struct {
	mu     sync.Mutex
	drives map[fsapi.DriveID]*driveBalance // guarded by mu
}

// runRebalance moves parts from the fullest drives of a tier to the emptiest, in one pass over the segments. No move
// worsens the spread over failure domains. After a restart it plans again and continues from the cursor.
func (mg *migrator) runRebalance(ctx context.Context, t *job.Task) error {
	p, err := mg.planRebalance(ctx, t.Args())
	if err != nil {
		return err
	}
	defer mg.copier.RetryNow() // pending copies may fit now
	if len(t.Cursor()) == 0 {
		t.SetTotal(0, p.remainingBytes())
	}
	_, after := parseSegmentCursor(t.Cursor(), 0)
	m := pageMover{migrator: mg, rateLimited: true}
	balance := mg.balanceSegment
	if isAutomatic(t.Args()) {
		balance = mg.atHalfDuty(balance)
	}
	for p.remainingBytes() > 0 {
		page, err := mg.nextPage(ctx, after)
		if err != nil || len(page) == 0 {
			return m.jobError(err, "segments could not be moved")
		}
		var moved atomic.Int64
		items, _, err := m.movePage(ctx, page, func(s *meta.SegmentUse) (bool, error) {
			n, err := balance(ctx, p, &s.Segment)
			moved.Add(n)
			return n > 0, err
		})
		if err != nil {
			return err
		}
		after = page[len(page)-1].ID
		if err := t.Advance(ctx, slices.Clone(after[:]), items, moved.Load()); err != nil {
			return err
		}
	}
	return m.jobError(nil, "segments could not be moved")
}

// planRebalance computes each drive's excess within its tier. args are the job's arguments.
func (ss *sharedState) planRebalance(ctx context.Context, args []string) (*rebalancePlan, error) {
	p := &rebalancePlan{drives: make(map[fsapi.DriveID]*driveBalance)}
	byTier := make(map[string][]driveUsage)
	for _, d := range ss.o.Drives.All() {
		i := ss.o.Drives.WithDiskGroup(d.Info())
		if ss.o.Drives.State(i.ID) != drive.Online || len(args) > 0 && i.Tier != args[0] || isAutomatic(args) && i.Kind == bucketKind {
			continue
		}
		c, err := d.Capacity(ctx)
		if err != nil {
			return nil, err
		}
		if c.Total > 0 && c.Used+c.Avail > 0 {
			byTier[i.Tier] = append(byTier[i.Tier], driveUsage{i, c})
		}
	}
	for _, list := range byTier {
		p.addTier(list)
	}
	return p, nil
}

type driveUsage struct {
	info drive.Info
	drive.Capacity
}

// usableSize returns the used plus the available bytes.
func (u driveUsage) usableSize() int64 { return max(u.Total-u.Avail, u.Used) + u.Avail }

// addTier adds the drives of one tier to the plan, unless all are within fillTolerance of the mean.
func (p *rebalancePlan) addTier(list []driveUsage) {
	var used, size float64
	for _, m := range list {
		used += float64(m.usableSize() - m.Avail)
		size += float64(m.usableSize())
	}
	mean := used / size
	uneven := slices.ContainsFunc(list, func(m driveUsage) bool {
		d := 1 - float64(m.Avail)/float64(m.usableSize()) - mean
		return d > fillTolerance || d < -fillTolerance
	})
	if !uneven {
		return
	}
	for _, m := range list {
		p.drives[m.info.ID] = &driveBalance{info: m.info, excess: m.usableSize() - m.Avail - int64(mean*float64(m.usableSize()))}
	}
}

func (p *rebalancePlan) remainingBytes() (n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var deficit int64
	for _, f := range p.drives {
		n += max(0, f.excess)
		deficit += max(0, -f.excess)
	}
	return min(n, deficit)
}

// balanceSegment moves the parts of one segment as far as the plan allows, and returns the bytes moved.
func (mg *migrator) balanceSegment(ctx context.Context, p *rebalancePlan, seg *fsapi.Segment) (moved int64, err error) {
	if !seg.Condemned.IsZero() || len(seg.PendingCopies()) > 0 {
		return 0, nil // left to GC or the pending queue
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for n, from := range c.Drives {
			size := blob.PartSize(seg.Size, c, n)
			to := p.reserveTarget(mg.otherDrives(c, n), from, size, func(to fsapi.DriveID) bool {
				// The plan keeps only the parts of one copy apart, but drives of two tiers may share a disk or node.
				return mg.mayFill(to) && (len(seg.Copies) == 1 || !blob.MoveLowers(mg.o.Drives, seg.Copies, from, to))
			})
			if to == 0 {
				continue
			}
			if err := mg.copies.MoveOff(ctx, seg.ID, from, to); err != nil {
				p.cancelReservation(from, to, size)
				if errors.Is(err, meta.ErrDriveLeft) { // as if mayFill had known
					continue
				}
				return moved, err
			}
			moved += size
			c.Drives[n] = to
		}
	}
	return moved, nil
}

// mayFill reports whether a drive should still receive data. A plan may be days old, and a drive drained since must
// stay empty. Moves to an offline drive are attempted and fail, so that the job is retried.
func (mg *migrator) mayFill(id fsapi.DriveID) bool {
	st := mg.o.Drives.State(id)
	return !st.Leaving() && st != drive.ReadOnly
}

// otherDrives returns the drives of a copy except the n-th.
func (mg *migrator) otherDrives(c *fsapi.Placement, n int) []drive.Info {
	var list []drive.Info
	for i, id := range c.Drives {
		if i == n || id == 0 {
			continue
		}
		info := drive.Info{ID: id}
		if d, err := mg.o.Drives.Drive(id); err == nil {
			info = mg.o.Drives.WithDiskGroup(d.Info())
		}
		list = append(list, info)
	}
	return list
}

// reserveTarget picks the drive with the largest deficit for a part and charges the move to the plan. It returns 0 if
// no move is needed or every target would worsen the spread.
func (p *rebalancePlan) reserveTarget(others []drive.Info, from fsapi.DriveID, size int64, mayFill func(fsapi.DriveID) bool) fsapi.DriveID {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.drives[from]
	if f == nil || f.excess < size {
		return 0
	}
	var best *driveBalance
	for _, to := range p.drives {
		if to.info.Tier != f.info.Tier || to.excess > -size || best != nil && to.excess >= best.excess || !mayFill(to.info.ID) ||
			slices.ContainsFunc(others, func(o drive.Info) bool { return o.ID == to.info.ID }) || blob.WorsensSpread(others, f.info, to.info) {
			continue
		}
		best = to
	}
	if best == nil {
		return 0
	}
	f.excess -= size
	best.excess += size
	return best.info.ID
}

func (p *rebalancePlan) cancelReservation(from, to fsapi.DriveID, size int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drives[from].excess += size
	p.drives[to].excess -= size
}
