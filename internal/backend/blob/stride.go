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
// or its free space changed, restarts at a random offset. REQUIRES r.mu.
func (r *strideScheduler) assignKeys(cands []candidate, tier string, random func(*driveEntry) float64) {
	now := r.virtualTime[tier]
	for i := range cands {
		c := &cands[i]
		if c.entry.nextPass == 0 || math.Abs(c.entry.nextPass-now) > 2*c.stride {
			c.entry.nextPass = now + (1-random(c.entry))*c.stride
		}
		c.key = c.entry.nextPass
	}
}

// advance records that a candidate was picked. REQUIRES r.mu.
func (r *strideScheduler) advance(c *candidate, tier string) {
	if r.virtualTime == nil {
		r.virtualTime = map[string]float64{}
	}
	r.virtualTime[tier] = max(r.virtualTime[tier], c.entry.nextPass)
	c.entry.nextPass += c.stride
}
