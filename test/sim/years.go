package sim

import (
	"container/heap"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/durability"
)

// yearsOptions is a store that lives for very long. Times are in years.
type yearsOptions struct {
	seed     uint64
	fleet    fleet
	copies   policy.Copy
	segments int
	bytes    float64 // that a drive holds
	failures float64 // of a drive, a year
	rackLoss float64 // of a rack, for good, a year
	detect   float64 // from a failure until repair begins, of what would outlive another
	repair   float64 // bytes a second that repair restores
}

// years is drives that fail and segments that are made anew, one event after the other. The real
// placement chooses every drive. Repair takes first what lacks most, as upkeep does; what would not
// outlive another drive it takes at once.
type years struct {
	o      yearsOptions
	r      *rand.Rand
	set    *blob.DriveSet
	part   float64 // years to make one part anew
	now    float64
	segs   [][]part
	on     []map[int]bool // segments by drive
	levels []queue        // parts to be made anew, by how many their segment lacks, less one
	under  *lack          // what is being made, until done
	done   float64
	failed int // drives, in all lives
}

// part is where a replica or shard is.
type part struct {
	drive int     // -1: nowhere
	since float64 // when it was lost
}

// lack is a part that is to be made anew from a time on.
type lack struct {
	at            float64
	segment, part int
}

type queue []lack

func (q queue) Len() int           { return len(q) }
func (q queue) Less(i, j int) bool { return q[i].at < q[j].at }
func (q queue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(x any)        { *q = append(*q, x.(lack)) }
func (q *queue) Pop() any {
	x := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return x
}

const secondsAYear = 8766 * 3600

func newYears(ctx context.Context, o yearsOptions) (*years, error) {
	y := &years{o: o, r: rand.New(rand.NewPCG(o.seed, 4)), set: blob.NewDriveSet()}
	y.set.SetRandom(func(*blob.PlacementRequest, fsapi.DriveID) float64 { return y.r.Float64() })
	for i := range o.fleet.count() {
		if err := y.set.Add(mem.New(mem.Options{Info: o.fleet.info(i)})); err != nil {
			return nil, err
		}
	}
	y.part = o.bytes * float64(o.fleet.count()) / float64(o.segments*o.copies.Width()) / o.repair / secondsAYear
	return y, y.whole(ctx)
}

// tolerates is how many parts a segment may lack.
func (y *years) tolerates() int { return y.o.copies.Width() - max(y.o.copies.K, 1) }

// whole places all segments.
func (y *years) whole(ctx context.Context) error {
	y.segs, y.on = make([][]part, y.o.segments), make([]map[int]bool, y.o.fleet.count())
	y.levels, y.under = make([]queue, y.tolerates()), nil
	for d := range y.on {
		y.on[d] = map[int]bool{}
	}
	for s := range y.segs {
		n := y.o.copies.Width()
		ds, err := y.set.Place(ctx, blob.PlacementRequest{Tier: "hot", Desired: n, Min: n, BytesPerDrive: 1})
		if err != nil {
			return err
		}
		var ids []fsapi.DriveID
		for _, d := range ds {
			i := int(d.Info().ID) - 1
			ids = append(ids, d.Info().ID)
			y.segs[s] = append(y.segs[s], part{drive: i})
			y.on[i][s] = true
		}
		if what := y.o.fleet.crowded(ids); what != "" {
			return fmt.Errorf("segment %d: %s", s, what)
		}
	}
	return nil
}

// lacks is how many parts a segment has lost.
func (y *years) lacks(s int) (n int) {
	for _, p := range y.segs[s] {
		if p.drive < 0 {
			n++
		}
	}
	return n
}

// untilLoss lives until a segment cannot be read, from when all are whole.
func (y *years) untilLoss(ctx context.Context) (float64, error) {
	begun := y.now
	if err := y.whole(ctx); err != nil {
		return 0, err
	}
	drives := float64(y.o.fleet.count()) * y.o.failures
	racks := float64(y.o.fleet.sites*y.o.fleet.racks) * y.o.rackLoss
	for {
		next := y.now + y.r.ExpFloat64()/(drives+racks)
		if err := y.mend(ctx, next); err != nil {
			return 0, err
		}
		y.now = next
		lost := false
		if y.r.Float64() < drives/(drives+racks) {
			lost = y.fail(y.r.IntN(y.o.fleet.count()))
		} else {
			size := y.o.fleet.nodes * y.o.fleet.drives
			first := y.r.IntN(y.o.fleet.sites*y.o.fleet.racks) * size
			for d := first; d < first+size; d++ {
				lost = y.fail(d) || lost
			}
		}
		if lost {
			return y.now - begun, nil
		}
	}
}

// fail loses a drive, in whose place there is an empty one soon.
func (y *years) fail(d int) (lost bool) {
	y.failed++
	var list []int
	for s := range y.on[d] {
		list = append(list, s)
	}
	slices.Sort(list)
	clear(y.on[d])
	for _, s := range list {
		for i := range y.segs[s] {
			if y.segs[s][i].drive == d {
				y.segs[s][i] = part{-1, y.now}
			}
		}
		if y.lacks(s) > y.tolerates() {
			lost = true
			continue
		}
		y.queue(s)
	}
	return lost
}

// queue has a segment's parts made anew.
func (y *years) queue(s int) {
	n := y.lacks(s)
	for i, p := range y.segs[s] {
		if p.drive >= 0 {
			continue
		}
		at := p.since + y.o.detect
		if n == y.tolerates() { // it would not outlive another
			at = p.since
		}
		heap.Push(&y.levels[n-1], lack{at, s, i})
	}
}

// next is what is to be made anew at a time, or when there is something.
func (y *years) next(now float64) (l lack, ok bool) {
	at, level := math.Inf(1), -1
	for n := len(y.levels) - 1; n >= 0; n-- {
		q := &y.levels[n]
		for len(*q) > 0 && (y.segs[(*q)[0].segment][(*q)[0].part].drive >= 0 || y.lacks((*q)[0].segment) != n+1) {
			heap.Pop(q) // it was made, or waits at another level
		}
		if len(*q) > 0 && max((*q)[0].at, now) < at {
			at, level = max((*q)[0].at, now), n
		}
	}
	if level < 0 {
		return l, false
	}
	l = heap.Pop(&y.levels[level]).(lack)
	l.at = at
	return l, true
}

// mend makes parts anew until a time.
func (y *years) mend(ctx context.Context, until float64) error {
	for now := y.now; ; now = y.done {
		if y.under == nil {
			l, ok := y.next(now)
			if !ok {
				return nil
			}
			y.under, y.done = &l, l.at+y.part
		}
		if y.done > until {
			return nil
		}
		l := *y.under
		y.under = nil
		if y.segs[l.segment][l.part].drive >= 0 {
			continue
		}
		if err := y.place(ctx, l); err != nil {
			return err
		}
	}
}

// place gives a part another drive, as upkeep does: kept apart from the others.
func (y *years) place(ctx context.Context, l lack) error {
	var beside []fsapi.DriveID
	for _, p := range y.segs[l.segment] {
		if p.drive >= 0 {
			beside = append(beside, fsapi.DriveID(p.drive+1))
		}
	}
	ds, err := y.set.Place(ctx, blob.PlacementRequest{Tier: "hot", Desired: 1, Min: 1, BytesPerDrive: 1, SameCopy: beside})
	if err != nil {
		return err
	}
	d := int(ds[0].Info().ID) - 1
	y.segs[l.segment][l.part] = part{drive: d}
	y.on[d][l.segment] = true
	if y.lacks(l.segment) > 0 {
		y.queue(l.segment)
	}
	return nil
}

// model is what the model says of the same store: years until a loss.
func (o *yearsOptions) model() (mean float64, err error) {
	given := func(v float64) durability.Figure { return durability.Figure{Value: v, Source: durability.Given} }
	within := func(rate float64) durability.Figure { return given(-math.Expm1(-rate)) }
	k := max(o.copies.K, 1)
	bytes := o.bytes * float64(o.fleet.count()) / float64(o.copies.Width()) * float64(k)
	s := durability.System{Bytes: int64(bytes), Segment: int64(bytes / float64(o.segments)), SiteLoss: given(0), Copies: []durability.Copy{{Name: "hot", Drives: &durability.Drives{
		K: k, M: o.copies.Width() - k, Count: o.fleet.count(), Domains: o.fleet.sites * o.fleet.racks, DriveBytes: int64(o.bytes),
		AFR: within(o.failures), DomainLoss: within(o.rackLoss), Latent: given(0), Scrub: given(0), Repair: given(o.repair), Detect: given(o.detect),
	}}}}
	r, err := durability.Evaluate(s)
	if err != nil {
		return 0, err
	}
	return r.Copies[0].Mean, nil
}

// compared is the years until a loss, as simulated and as the model has them.
type compared struct {
	o                      *yearsOptions
	lives, failed          int
	mean, deviation, model float64
}

func (c compared) String() string {
	return fmt.Sprintf("copies=%v, %g failures of a drive a year: a loss after %.4g ± %.2g years (%d losses, %d drives failed); the model says %.4g: %.2f times",
		policy.Copies([]policy.Copy{c.o.copies}), c.o.failures, c.mean, c.deviation, c.lives, c.failed, c.model, c.mean/c.model)
}

// compare lives until there were some losses.
func (o yearsOptions) compare(ctx context.Context, lives int) (c compared, err error) {
	c = compared{o: &o, lives: lives}
	y, err := newYears(ctx, o)
	if err != nil {
		return c, err
	}
	sum, squares := 0.0, 0.0
	for range lives {
		x, err := y.untilLoss(ctx)
		if err != nil {
			return c, err
		}
		sum, squares = sum+x, squares+x*x
	}
	n := float64(lives)
	c.failed, c.mean = y.failed, sum/n
	c.deviation = math.Sqrt(max(squares/n-c.mean*c.mean, 0) / n)
	c.model, err = o.model()
	return c, err
}
