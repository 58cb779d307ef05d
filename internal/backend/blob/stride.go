package blob

import (
	"math"
	"sync"
)

// strideScheduler picks drives by round robin, in proportion to their free space (Waldspurger and Weihl, 1995). In the
// long run it fills them as random placement does. But a repair lasts as long as its busiest target, and over a few
// dozen segments a random choice gives one drive twice as much as another.
type strideScheduler struct {
	mu          sync.Mutex
	virtualTime map[string]float64 // by tier, the pass of the latest pick; guarded by mu
}

// assignKeys sets each candidate's key to its next pass. A drive whose pass is far off, because it is new, was skipped
// or its free space changed, restarts at a random offset. REQUIRES s.mu.
func (s *strideScheduler) assignKeys(cands []candidate, tier string, random func(*driveEntry) float64) {
	now := s.virtualTime[tier]
	for i := range cands {
		c := &cands[i]
		if c.entry.nextPass == 0 || math.Abs(c.entry.nextPass-now) > 2*c.stride {
			c.entry.nextPass = now + (1-random(c.entry))*c.stride
		}
		c.key = c.entry.nextPass
	}
}

// advance records that a candidate was picked. REQUIRES s.mu.
func (s *strideScheduler) advance(c *candidate, tier string) {
	if s.virtualTime == nil {
		s.virtualTime = map[string]float64{}
	}
	s.virtualTime[tier] = max(s.virtualTime[tier], c.entry.nextPass)
	c.entry.nextPass += c.stride
}
