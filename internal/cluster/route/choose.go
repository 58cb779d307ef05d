package route

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
)

// Choose returns the group for a new volume: wanted if that is set, otherwise the reachable group that is least loaded.
// 0 is the first group. Groups that are being removed take none.
func (t *Table) Choose(ctx context.Context, wanted *uint32) (uint32, error) {
	if wanted != nil {
		return *wanted, nil
	}
	here, _, err := t.Groups(ctx)
	if err != nil {
		return 0, err
	}
	count := t.counts()
	count[0] = t.o.Volumes.Count()
	for _, number := range byLoad(append([]uint32{0}, here...), count, t.o.Loads()) {
		if number == 0 || t.group(number).ping(ctx) == nil {
			return number, nil
		}
	}
	return 0, nil
}

// minVolumeCalls is the least number of calls a second that weighs as much as one volume.
const minVolumeCalls = 100

// byLoad sorts groups, the one that should take a volume first. A group weighs its volumes, plus as many as its calls
// would keep busy on average. Calls alone would send a burst of new volumes, which are still idle, to one group.
func byLoad(groups []uint32, count map[uint32]int, loads map[uint32]api.GroupLoad) []uint32 {
	var calls, volumes int64
	for _, number := range groups {
		calls, volumes = calls+loads[number].CallsPerSecond, volumes+int64(count[number])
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
