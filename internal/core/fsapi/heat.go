package fsapi

import "time"

// Heat holds a segment's access statistics for tiering. A burst of reads that are close in time counts as one access.
type Heat struct {
	Segment    SegmentID
	LastRead   time.Time // in whole seconds
	BurstStart time.Time // of the newest burst, in whole seconds
	Count      float64   // bursts as of BurstStart, decayed by age; ≥ 0
}
