package drives

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestOnlyOutliersAreSlow: a busy machine, or a tier of slow disks, raises no alarm.
func TestOnlyOutliersAreSlow(t *testing.T) {
	probed := []speedTarget{{id: 1, node: "//leader", tier: "hot"}, {id: 2, node: "//b", tier: "hot"}, {id: 3, node: "//c", tier: "hot"}, {id: 4, node: "//leader", tier: "cold"}, {id: 5, node: "far//d", tier: "hot"}}
	for name, c := range map[string]struct {
		millis []time.Duration
		slow   []fsapi.DriveID
		leader bool
	}{
		"one node":               {[]time.Duration{5, 8, 2000, 0, 0}, []fsapi.DriveID{3}, false},
		"the leader's disk":      {[]time.Duration{2000, 8, 9, 0, 0}, []fsapi.DriveID{1}, false},
		"the leader's link":      {[]time.Duration{5, 3000, 2000, 0, 0}, []fsapi.DriveID{1, 4}, true},
		"all are busy":           {[]time.Duration{900, 3000, 2000, 0, 0}, nil, false},
		"a hard disk among SSDs": {[]time.Duration{1, 2, 150, 0, 0}, nil, false},
		"a distant site":         {[]time.Duration{5, 8, 9, 0, 900}, nil, false},
		"a slow link to it":      {[]time.Duration{5, 8, 9, 0, 3000}, []fsapi.DriveID{5}, false},
		"a colder tier":          {[]time.Duration{5, 8, 9, 2000, 0}, nil, false},
		"the others refused":     {[]time.Duration{0, 0, 2000, 0, 0}, nil, false},
	} {
		for i := range c.millis {
			c.millis[i] *= time.Millisecond
		}
		got := judge(probed, c.millis, "//leader", false)
		if !slices.Equal(slices.Sorted(maps.Keys(got)), c.slow) || got[1].leaderLink != c.leader {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestReadOnlyDriveIsNotProbed(t *testing.T) {
	var all []speedTarget
	for id := range fsapi.DriveID(3) {
		all = append(all, speedTarget{id: id, watch: watch.New(blobtest.NewDrive(id), watch.Options{}), readOnly: id < 2})
	}
	probeAll(t.Context(), all, withReferences(all, []fsapi.DriveID{0}, ""))
	for _, d := range all {
		if written := d.watch.Stats(watch.Replace).Calls > 0; written == d.readOnly {
			t.Errorf("drive %v was written: %v", d.id, written)
		}
	}
}
