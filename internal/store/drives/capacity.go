package drives

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs/local"
)

// CapacityTimeout is how long callers wait for a drive to report its capacity. Writers are among
// them, so it is short: a hung drive of any tier must not block them until it is marked offline.
const CapacityTimeout = time.Second

// unresponsiveAfter is how long a capacity query may stay open before the drive counts as
// unreachable. Its own calls may take longer to time out, and an idle drive has none; status must
// not report it as healthy meanwhile.
const unresponsiveAfter = HealthInterval

// errUnresponsive is the error of a drive whose capacity query is open for unresponsiveAfter.
var errUnresponsive = fsapi.Errorf(fsapi.TimedOut, "it does not answer")

// capacity holds the location of an open drive and the result of its last capacity query. At most one query per
// drive is in flight, so a hung drive does not pile up goroutines. Guarded by Table.mu.
type capacity struct {
	device    string // the file system that holds the drive
	disk      string // the disk below that file system
	mount     string // the mount point, or "" if unknown
	share     string // as in device.Place.Share
	unknown   bool   // as in device.Place.Unknown
	image     bool   // as in device.Place.Image
	recorded  bool   // mount is in the metadata
	node      string // as in drive.Info.Node
	cap       drive.Capacity
	known     bool          // it has reported at least once
	err       error         // of the last query; cap is then from an earlier one
	queriedAt time.Time     // when the open query began
	queryDone chan struct{} // closed when it ends; nil: no query is open
}

// unresponsiveLocked reports whether a drive's capacity query is overdue. REQUIRES: mu held.
func (t *Table) unresponsiveLocked(id fsapi.DriveID) bool {
	r := t.capacities[id]
	return r != nil && r.queryDone != nil && t.n.Clock.Now().Sub(r.queriedAt) >= unresponsiveAfter
}

// Capacity queries the capacity of a drive: fsapi.NotExist if it is not open, fsapi.TimedOut if it
// does not respond within CapacityTimeout.
func (t *Table) Capacity(ctx context.Context, id fsapi.DriveID) (drive.Capacity, error) {
	if err := t.RefreshCapacity(ctx, []fsapi.DriveID{id}); err != nil {
		return drive.Capacity{}, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.capacities[id]
	switch {
	case r == nil:
		return drive.Capacity{}, fsapi.Errorf(fsapi.NotExist, "drive %s is not open", t.recs[id].Name)
	case r.queryDone != nil:
		return drive.Capacity{}, fsapi.Errorf(fsapi.TimedOut, "%s was asked for its capacity %s ago and has not answered",
			t.recs[id].Where, t.n.Clock.Now().Sub(r.queriedAt).Round(time.Second))
	}
	return r.cap, r.err
}

// Awake returns the drives that may be queried often. One that spins down is left out once it has
// reported its capacity.
func (t *Table) Awake() (ids []fsapi.DriveID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, rec := range t.recs {
		if r := t.capacities[id]; !rec.Spindown || r != nil && !r.known {
			ids = append(ids, id)
		}
	}
	return ids
}

// RefreshCapacity queries drives for their capacity and waits up to CapacityTimeout. It does not
// wait for a query that is overdue already. It fails only if ctx ends.
func (t *Table) RefreshCapacity(ctx context.Context, ids []fsapi.DriveID) error {
	var pending []chan struct{}
	for _, id := range ids {
		if c := t.queryCapacity(id); c != nil {
			pending = append(pending, c)
		}
	}
	timeout := t.n.Clock.After(CapacityTimeout)
	for _, c := range pending {
		select {
		case <-c:
		case <-timeout:
			return nil
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "measure the drives")
		}
	}
	return nil
}

// queryCapacity starts a capacity query unless one is in flight. The channel is closed when the
// drive has responded; nil: it is not open, or the query is overdue.
func (t *Table) queryCapacity(id fsapi.DriveID) chan struct{} {
	now := t.n.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.capacities[id]
	switch {
	case r == nil || t.closing:
		return nil
	case r.queryDone != nil && now.Sub(r.queriedAt) >= CapacityTimeout:
		return nil
	case r.queryDone != nil:
		return r.queryDone
	}
	r.queriedAt, r.queryDone = now, make(chan struct{})
	t.querying.Go(func() {
		c, err := t.Set.Capacity(t.queries, id)
		if t.n.Clock.Now().Sub(now) > slowProbe {
			t.Speeds.Delayed(id)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		close(r.queryDone)
		if r.err, r.queryDone = err, nil; err == nil {
			r.cap, r.known = c, true
		}
	})
	return r.queryDone
}

// LastCapacity returns what a drive reported last, without I/O. It implements
// checkpoint.Options.Capacity.
func (t *Table) LastCapacity(id fsapi.DriveID) (drive.Capacity, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.capacities[id]; r != nil && r.known {
		return r.cap, true
	}
	return drive.Capacity{}, false
}

// Available refreshes the capacities of the drives and returns the free space for data with the given copies.
//
// AllCopies is limited by the copy with the least space. Evictable copies do not limit it, because they can
// evict older data. MinCopies follows the copy with the most space, because a write needs only one. The space
// of unreachable drives is not promised, but no write is refused because of them: they may be back in a moment.
func (t *Table) Available(ctx context.Context, copies []policy.Copy) (local.FreeSpace, error) {
	var ids []fsapi.DriveID
	for _, d := range t.Set.All() {
		ids = append(ids, d.Info().ID)
	}
	slow := t.Speeds.Slow(t.o.Voter.Position())
	for _, id := range slow {
		t.queryCapacity(id) // writers do not wait for the answer
	}
	fast := slices.DeleteFunc(slices.Clone(ids), func(id fsapi.DriveID) bool { return slices.Contains(slow, id) })
	if err := t.RefreshCapacity(ctx, fast); err != nil {
		return local.FreeSpace{}, err
	}
	smallest := int64(0)
	for _, id := range ids {
		if c, ok := t.LastCapacity(id); ok && c.Total > 0 && (smallest == 0 || c.Total < smallest) {
			smallest = c.Total
		}
	}
	t.o.Space.SetSmallestDrive(smallest)
	return t.LastAvailable(ctx, copies)
}

// LastAvailable is Available from the last reported capacities. It queries no drive.
func (t *Table) LastAvailable(ctx context.Context, copies []policy.Copy) (local.FreeSpace, error) {
	held, err := t.tally.Summary(ctx)
	if err != nil {
		return local.FreeSpace{}, err
	}
	return availableWith(ctx, t, copies, held.PendingBytes, func(id fsapi.DriveID) int64 { return held.Drives[id].Evictable.Bytes }), nil
}

// AvailableAfterOutage is LastAvailable as if all drives were reachable. One that has not reported counts as having room. It
// tells full drives from absent ones (D28), and promises nothing.
func (t *Table) AvailableAfterOutage(ctx context.Context, copies []policy.Copy) (local.FreeSpace, error) {
	held, err := t.tally.Summary(ctx)
	if err != nil {
		return local.FreeSpace{}, err
	}
	return availableOn(ctx, t, copies, held.PendingBytes, func(tier string) []Free {
		on := t.FreeOn(tier, func(id fsapi.DriveID) int64 { return held.Drives[id].Evictable.Bytes }, nil)
		for i := range on {
			on[i].unreachable = false
		}
		absent := unreported(t, tier)
		for i := range absent { // each may be on a node of its own
			on = append(on, Free{node: ":" + strconv.Itoa(i), free: UnknownCapacity / int64(absent)})
		}
		return on
	}), nil
}

// availableWith computes the free space as if each drive had more(id) free bytes beyond its last report. It
// calls more with the table locked. pending is redundancy.Summary.PendingBytes.
func availableWith(ctx context.Context, t *Table, copies []policy.Copy, pending [3]int64, more func(fsapi.DriveID) int64) local.FreeSpace {
	return availableOn(ctx, t, copies, pending, func(tier string) []Free { return t.FreeOn(tier, more, nil) })
}

// availableOn computes the free space on the drives that freeOn returns for each tier.
func availableOn(ctx context.Context, t *Table, copies []policy.Copy, pending [3]int64, freeOn func(tier string) []Free) local.FreeSpace {
	pinned := slices.ContainsFunc(copies, func(c policy.Copy) bool { return !c.Evictable })
	r := local.FreeSpace{AllCopies: UnknownCapacity}
	unclaimed := int64(0) // MinCopies once the pending copies are written
	for _, c := range copies {
		on, limit := freeOn(c.Tier), int64(UnknownCapacity)
		if !slices.Contains(blob.AckCopies(copies), c) {
			limit = 0 // no write overflows to this copy
		}
		if len(on) == 0 && t.onTier(c.Tier) >= c.WriteQuorum() {
			r.MinCopies, unclaimed = max(r.MinCopies, limit), max(unclaimed, limit) // a write fails at the drives, once they respond
			continue
		}
		if len(on) < c.WriteQuorum() && len(on)+unreported(t, c.Tier) >= c.WriteQuorum() {
			r.AllCopies, r.MinCopies, unclaimed = 0, max(r.MinCopies, limit), max(unclaimed, limit)
			continue
		}
		if c.Width() > 1 && len(on) > c.Width() {
			for i := range on { // the last bytes of several drives do not add up to a part
				on[i].free = max(on[i].free-smallestSegment/int64(max(c.K, 1)), 0)
			}
		}
		apart := int64(UnknownCapacity)
		if t.o.Voter != nil {
			apart = writableAcrossNodes(c, t.o.NodesNeeded(copies, c.Tier), on)
		}
		room := min(admissibleBytes(c, on, t.o.Voter != nil), apart, limit)
		r.MinCopies = max(r.MinCopies, room)
		if rank := fsapi.TierRank(c.Tier); rank >= 0 && len(copies) > 1 {
			room -= pending[rank]
		}
		unclaimed = max(unclaimed, room)
		if here := slices.DeleteFunc(slices.Clone(on), func(d Free) bool { return d.unreachable }); len(here) > 0 {
			on = here
		}
		if !c.Evictable || !pinned {
			r.AllCopies = min(r.AllCopies, writable(c, c.Width(), on))
		}
	}
	// The journal has yet to reach the drives twice: in a checkpoint, and in segments.
	journal := 2 * t.o.Space.JournalBytes(ctx)
	r.AllCopies = min(r.AllCopies, max(r.MinCopies-journal, 0))
	// A write that overflows to another tier must not count on the space that pending copies are about to take there.
	r.MinCopies = max(r.AllCopies, unclaimed-journal)
	return r
}

// unreported counts the writable drives of a tier whose capacity is not known yet.
func unreported(t *Table, tier string) (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, rec := range t.recs {
		if r := t.capacities[id]; rec.Tier == tier && t.Wanted(rec).Writable() && (r == nil || !r.known) {
			n++
		}
	}
	return n
}

// smallestSegment is the least free space, in bytes, that placement requires for a new segment.
const smallestSegment = 1 << 20

// admissibleBytes returns how many bytes writers may add to copy c. A segment may be written with fewer parts
// because a drive is unreachable, but not because one is full (D25, D30). There are two exceptions, in which
// the write quorum suffices: the policy sets its own minimum, or the cluster has failover, where a full node is
// one of the failures that writes must survive.
func admissibleBytes(c policy.Copy, on []Free, failover bool) int64 {
	if c.Min > 0 || failover {
		return writable(c, c.WriteQuorum(), on)
	}
	reachable := slices.DeleteFunc(slices.Clone(on), func(d Free) bool { return d.unreachable })
	return max(writable(c, c.Width(), on), writable(c, c.Width(), reachable))
}

// FreeOn returns the free space of the writable drives of a tier, counting evictable bytes as free.
// gone selects drives to leave out, and may be nil. Both functions are called with the table
// locked.
func (t *Table) FreeOn(tier string, evictable func(fsapi.DriveID) int64, gone func(*meta.DriveRecord) bool) (list []Free) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, rec := range t.recs {
		r := t.capacities[id]
		if rec.Tier != tier || !t.Wanted(rec).Writable() || r == nil || !r.known || gone != nil && gone(&rec) {
			continue
		}
		x := Free{device: r.device, node: r.node, free: r.cap.Avail + evictable(id), unreachable: !t.readableLocked(id)}
		switch {
		case r.cap.Free > 0:
			x.bound = r.cap.Free + evictable(id)
		case rec.Quota == 0:
			x.bound = x.free
		}
		list = append(list, x)
	}
	return list
}

// Free is the free space of one drive, in bytes.
type Free struct {
	device      string // drives on one file system share its space; "": it has its own
	node        string // as in drive.Info.Node
	free        int64  // up to its quota
	bound       int64  // limit for all drives on the device together; 0 if unknown
	unreachable bool   // free and bound are from the drive's last report
}

// DisksFor returns the total size in bytes of the writable drives on the tiers of some copies.
// disks are those among them that limit the space, sorted by name: they are low on space, and evict only if no other is low.
func (t *Table) DisksFor(copies []policy.Copy) (total int64, disks []space.Drive) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var recs []meta.DriveRecord
	for id, rec := range t.recs {
		r := t.capacities[id]
		if r != nil && r.known && t.Wanted(rec).Writable() && slices.ContainsFunc(copies, func(c policy.Copy) bool { return c.Tier == rec.Tier }) {
			recs, total = append(recs, rec), total+min(r.cap.Total, UnknownCapacity-total)
		}
	}
	var evicting []space.Drive
	for _, rec := range recs {
		c, segment := t.capacities[rec.ID].cap, t.n.Config.MemorySizes().Segment
		d, low := space.Drive{Name: rec.Name, Total: c.Total, Used: c.Used}, drive.LowSpaceThreshold(segment, c.Total)
		switch {
		case rec.Kind == KindBucket:
			d.Quota, low = rec.Quota, drive.LowSpaceThreshold(segment, total)
		case rec.Quota == 0:
			d.Reserve, d.Default = cmp.Or(rec.Reserve, dir.DefaultReserve), rec.Reserve == 0
		}
		switch {
		case c.Avail >= low:
		case slices.ContainsFunc(copies, func(c policy.Copy) bool { return c.Tier == rec.Tier && !c.Evictable }):
			disks = append(disks, d)
		default:
			evicting = append(evicting, d)
		}
	}
	if len(disks) == 0 {
		disks = evicting
	}
	slices.SortFunc(disks, func(a, b space.Drive) int { return cmp.Compare(a.Name, b.Name) })
	return total, disks
}

// writable is how many bytes fit on the drives with width replicas or shards, or as many as there
// are drives. No two parts of a segment share a drive, so a drive much larger than the others
// cannot be filled: with two replicas on two drives, the smaller one decides.
func writable(c policy.Copy, width int, drives []Free) int64 {
	if len(drives) == c.K && blob.LacksParity(c, c.K) {
		c = blob.ParityStandIn(c)
		width = c.Width()
	}
	width = min(width, len(drives))
	if width < c.WriteQuorum() {
		return 0
	}
	// Search for the most bytes per replica or shard. No drive can hold more than that.
	low, high := int64(0), int64(spread(drives, UnknownCapacity))/int64(width)
	for low < high {
		each := low + (high-low+1)/2
		if spread(drives, each) >= float64(each)*float64(width) {
			low = each
		} else {
			high = each - 1
		}
	}
	if c.K > 0 {
		return min(low, UnknownCapacity/int64(c.K)) * int64(c.K)
	}
	return low
}

// writableAcrossNodes returns how many bytes of copy c fit if each segment must span need nodes (D14). With
// fewer nodes it returns UnknownCapacity, because writers then wait for the missing nodes.
func writableAcrossNodes(c policy.Copy, need int, drives []Free) int64 {
	byNode := map[string][]Free{}
	for _, d := range drives {
		byNode[d.node] = append(byNode[d.node], d)
	}
	if need < 2 || len(byNode) < need {
		return UnknownCapacity
	}
	var nodes []Free
	for _, on := range byNode {
		nodes = append(nodes, Free{free: min(TotalFree(on), UnknownCapacity/int64(len(byNode)))})
	}
	if c.K == 0 {
		return writable(policy.Copy{Replicas: need}, need, nodes)
	}
	// Shards or interim replicas: all bytes must remain without the need-1 emptiest nodes.
	slices.SortFunc(nodes, func(a, b Free) int { return cmp.Compare(b.free, a.free) })
	return TotalFree(nodes[need-1:])
}

// spread returns how many bytes fit on the drives in total, with at most each bytes per drive. Drives on one
// file system share its free space.
func spread(drives []Free, each int64) (sum float64) {
	type device struct{ want, bound float64 }
	shared := map[string]device{}
	for _, d := range drives {
		take := float64(min(d.free, each))
		if d.device == "" {
			sum += take
			continue
		}
		s := shared[d.device]
		s.want += take
		s.bound = max(s.bound, float64(d.bound))
		shared[d.device] = s
	}
	for _, s := range shared {
		if s.bound > 0 {
			s.want = min(s.want, s.bound)
		}
		sum += s.want
	}
	return sum
}

// Usable returns how many bytes of data fit in copy c if each replica or shard needs its own disk. free lists
// the free bytes of each disk.
func Usable(c policy.Copy, free []int64) int64 {
	if len(free) < c.Width() {
		return 0
	}
	disks := make([]Free, len(free))
	for i, n := range free {
		disks[i].free = min(n, UnknownCapacity/int64(len(free)))
	}
	return writable(c, c.Width(), disks)
}

// TotalFree is how many bytes the drives take together, counting a shared file system once.
func TotalFree(drives []Free) int64 { return int64(spread(drives, UnknownCapacity)) }
