package redundancy

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A segment is in use until garbage collection condemns it, which is some time after its last reference has gone. The
// counters cannot follow the live bytes, which change without a notification. So they remember which segments are
// lost, and a summary looks those up. Beyond the limits below, it reports all of them as lost.
const (
	maxLostTracked = 1 << 14 // up to 1 TiB
	maxLostLive    = 64      // bounds the reads of a summary while data is really lost
)

// trackLost adds d to the entry of a lost segment. Changes may arrive out of order, so an entry can be negative.
func (s *sums) trackLost(id fsapi.SegmentID, d Sum) {
	if s.lost == nil {
		return
	}
	d.add(s.lost[id].Segments, s.lost[id].Bytes)
	switch s.lost[id] = d; {
	case d == Sum{}:
		delete(s.lost, id)
	case len(s.lost) > maxLostTracked:
		s.lost = nil
	}
}

// withoutDeleted returns the summary without the lost segments to which no file, snapshot or trash entry refers.
func (t *Tally) withoutDeleted(ctx context.Context, behind bool) Summary {
	s, lost := t.summary(behind)
	var deleted Sum
	live := 0
	for id, sum := range lost {
		if _, bytes, err := t.o.Meta.SegmentState(ctx, id); err == nil && bytes == 0 {
			deleted.add(-sum.Segments, -sum.Bytes)
		} else if live++; live > maxLostLive {
			return s
		}
	}
	if deleted != (Sum{}) {
		s.Classes[Lost] = s.Classes[Lost].plus(deleted)
	}
	return s
}
