package rollback

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func at(epoch uint64, second int64) checkpoint.Position {
	return checkpoint.Position{Epoch: epoch, Stamp: clock.Stamp(second*1000) << 16}
}

func TestForked(t *testing.T) {
	last := Recovery{Form: formatVersion, Head: at(2, 100), Time: time.Unix(200, 0), Opened: true}
	chosen := Recovery{Form: formatVersion, Head: last.Head, Time: last.Time, Chosen: true}
	missing, claimed := Record{Form: formatVersion, Next: 5, Fork: last.Head}, Record{Form: formatVersion, Lineage: "mine"}
	other := Mark{Lineage: "other", Generation: 6}
	for name, c := range map[string]struct {
		Recovery
		record Record
		Arrival
		want bool
	}{
		"older":                        {last, missing, Arrival{Head: at(1, 50)}, false},
		"only the mark is ahead":       {last, missing, Arrival{Head: last.Head, Mark: Mark{Generation: 9}}, false},
		"newer":                        {last, missing, Arrival{Head: at(2, 101)}, true},
		"written after the recovery":   {last, missing, Arrival{Head: at(2, 300)}, true},
		"there for a chosen restore":   {chosen, missing, Arrival{Head: at(2, 101)}, false},
		"missed before a chosen one":   {chosen, Record{Form: formatVersion, Fork: at(1, 10)}, Arrival{Head: at(1, 20)}, true},
		"served by another recovery":   {last, missing, Arrival{Head: at(1, 90), Mark: other, Claimed: time.Unix(80, 0)}, true},
		"only claimed by another":      {last, missing, Arrival{Head: at(1, 70), Mark: other, Claimed: time.Unix(80, 0)}, false},
		"the original of an old image": {last, claimed, Arrival{Head: at(2, 150)}, true},
		"an image from before":         {last, claimed, Arrival{Head: at(2, 90)}, false},
		"an image from afterwards":     {last, claimed, Arrival{Head: at(3, 250)}, false},
	} {
		if got := c.Forked(c.record, c.Arrival); got != c.want {
			t.Errorf("%s: forked is %t", name, got)
		}
	}
}

// TestForkPointSurvivesRecovery: a drive that misses two recoveries is compared with the first.
func TestForkPointSurvivesRecovery(t *testing.T) {
	const present, missing fsapi.DriveID = 1, 3
	s := &settings{}
	for _, head := range []checkpoint.Position{at(1, 10), at(2, 100)} {
		l, err := OpenLedger(t.Context(), s)
		if err == nil {
			err = l.Recovered(t.Context(), Recovery{Head: head}, []fsapi.DriveID{present, missing})
		}
		if err != nil {
			t.Fatal(err)
		}
		if p, m := l.Record(present).Fork, l.Record(missing).Fork; p != head || m != at(1, 10) {
			t.Errorf("after a recovery to %v, the fork points are %v and %v", head, p, m)
		}
		if err := l.Admit(t.Context(), present, Mark{}, true); err != nil {
			t.Fatal(err)
		}
	}
}
