package blob

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
)

func TestHurriesOnlyWhileTheProcessorIsTheLimit(t *testing.T) {
	const chunk, chunks = 1 << 20, loadPeriodBytes >> 20
	for _, c := range []struct {
		name        string
		workers     int
		gap, stall  time.Duration // after each chunk, which takes a millisecond, and after each segment
		wantHurried int           // of four segments
	}{
		{name: "nothing else takes time", workers: 2, wantHurried: 3},
		{name: "idle workers", workers: 8},
		{name: "slow line", workers: 2, gap: 10 * time.Millisecond},
		{name: "drive that takes whole segments", workers: 2, stall: 200 * time.Millisecond},
		{name: "slow bucket", workers: 2, stall: 10 * time.Second},
	} {
		clock := clocktest.NewManual(time.Unix(1e9, 0))
		p, hurried := newCPUPool(c.workers, clock), 0
		for range 4 {
			for range chunks {
				if p.mustHurry("hot", chunk) {
					hurried++
				}
				p.run(func() { clock.Advance(time.Millisecond) })
				clock.Advance(c.gap)
			}
			clock.Advance(c.stall)
		}
		if hurried != c.wantHurried*chunks {
			t.Errorf("%s: hurried for %d chunks, want %d", c.name, hurried, c.wantHurried*chunks)
		}
		if clock.Advance(loadPeriod); p.mustHurry("hot", chunk) {
			t.Errorf("%s: still hurries after a pause", c.name)
		}
	}
}

func TestBurstForASlowTierIsNotHurried(t *testing.T) {
	clock := clocktest.NewManual(time.Unix(1e9, 0))
	p := newCPUPool(1, clock)
	p.noteStored("hot", 200*time.Millisecond, 100*time.Millisecond)
	p.noteStored("cold", 200*time.Millisecond, 2500*time.Millisecond)
	for _, wantCold := range []bool{false, false, true} {
		p.run(func() { clock.Advance(loadPeriod) })
		if hot, cold := p.mustHurry("hot", 1), p.mustHurry("cold", 1); !hot || cold != wantCold {
			t.Errorf("hurries for the fast tier: %v, for the slow one: %v; want true, %v", hot, cold, wantCold)
		}
	}
}
