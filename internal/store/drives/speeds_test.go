package drives

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestOnlyOutliersAreSlow: a busy machine, or a tier of slow disks, raises no alarm.
func TestOnlyOutliersAreSlow(t *testing.T) {
	probed := []tracked{{id: 1, node: "leader", tier: "hot"}, {id: 2, node: "b", tier: "hot"}, {id: 3, node: "c", tier: "hot"}, {id: 4, node: "leader", tier: "cold"}}
	for name, c := range map[string]struct {
		millis []time.Duration
		slow   []fsapi.DriveID
		leader bool
	}{
		"one node":               {[]time.Duration{5, 8, 2000, 0}, []fsapi.DriveID{3}, false},
		"the leader's disk":      {[]time.Duration{2000, 8, 9, 0}, []fsapi.DriveID{1}, false},
		"the leader's link":      {[]time.Duration{5, 3000, 2000, 0}, []fsapi.DriveID{1, 4}, true},
		"all are busy":           {[]time.Duration{900, 3000, 2000, 0}, nil, false},
		"a hard disk among SSDs": {[]time.Duration{1, 2, 150, 0}, nil, false},
		"a colder tier":          {[]time.Duration{5, 8, 9, 2000}, nil, false},
		"the others refused":     {[]time.Duration{0, 0, 2000, 0}, nil, false},
	} {
		for i := range c.millis {
			c.millis[i] *= time.Millisecond
		}
		got := judge(probed, c.millis, "leader", false)
		if !slices.Equal(slices.Sorted(maps.Keys(got)), c.slow) || got[1].leaderLink != c.leader {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
