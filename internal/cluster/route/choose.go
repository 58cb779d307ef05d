package route

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
)

// Choose returns the group for a new volume: wanted if it is set, and otherwise the least loaded reachable
// group that is not being removed. 0 is the first group.
func (t *Table) Choose(ctx context.Context, wanted *uint32) (uint32, error) {
	if wanted != nil {
		return *wanted, nil
	}
	eligible, _, err := t.Groups(ctx)
	if err != nil {
		return 0, err
	}
	count := t.counts()
	count[0] = t.o.Volumes.Count()
	for _, number := range byLoad(append([]uint32{0}, eligible...), count, t.o.Loads()) {
		if number == 0 || t.group(number).ping(ctx) == nil {
			return number, nil
		}
	}
	return 0, nil
}

// minVolumeCalls is the lowest rate, in calls per second, that adds as much weight as one volume.
const minVolumeCalls = 100

// byLoad sorts groups by ascending weight. The weight is a group's number of volumes plus its call rate, in
// units of the average rate per volume. The rate alone would send a burst of new, still idle volumes to one
// group. A saturated group gets the weight of the whole cluster on top, so that it sorts last.
func byLoad(groups []uint32, count map[uint32]int, loads map[uint32]api.GroupLoad) []uint32 {
	var calls, volumes int64
	for _, number := range groups {
		calls += loads[number].CallsPerSecond
		volumes += int64(count[number])
	}
	perVolume := max(minVolumeCalls, calls/max(1, volumes))
	weight := func(number uint32) int64 {
		w := int64(count[number]) + loads[number].CallsPerSecond/perVolume
		if loads[number].Saturated {
			w += volumes + calls/perVolume
		}
		return w
	}
	slices.SortStableFunc(groups, func(a, b uint32) int { return cmp.Compare(weight(a), weight(b)) })
	return groups
}
