package blob

import (
	"math"
	"sync"
)

// rota has drives take turns, each as often as its room says: stride scheduling (Waldspurger and Weihl, 1995). In the
// long run it fills drives as chance does. But a repair ends when its busiest target does, and chance gives one
// drive twice as much as another of a few dozen segments.
type rota struct {
	mu  sync.Mutex
	now map[string]float64 // by tier: the newest turn that was taken; guarded by mu
}

// order sets the keys of candidates to their next turns. One that is far from its turn, because it is new, was passed
// over or has other room now, starts again at random. REQUIRES r.mu.
func (r *rota) order(cands []candidate, tier string, luck func(*member) float64) {
	now := r.now[tier]
	for i := range cands {
		c := &cands[i]
		if c.m.due == 0 || math.Abs(c.m.due-now) > 2*c.stride {
			c.m.due = now + (1-luck(c.m))*c.stride
		}
		c.key = c.m.due
	}
}

// take ends the turn of a candidate. REQUIRES r.mu.
func (r *rota) take(c *candidate, tier string) {
	if r.now == nil {
		r.now = map[string]float64{}
	}
	r.now[tier] = max(r.now[tier], c.m.due)
	c.m.due += c.stride
}
