package blob

import (
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

const (
	// A period of measurement ends after loadPeriodBytes or loadPeriod. The former is a whole segment, because writers
	// fill one at full speed even if they then wait for a slow drive.
	loadPeriodBytes = 64 << 20
	loadPeriod      = time.Second
	// The processor is the limit if the workers compute for more than 1/saturationDivisor of the time. It also runs the
	// doors, the chunker, the kernel and often the writing program, so the workers never get all of it.
	saturationDivisor = 3
)

// cpuPool bounds the goroutines that compute, and measures whether writers wait for them or for something else, such as
// a drive or the network. Safe for concurrent use.
type cpuPool struct {
	clock  clock.Clock
	tokens chan struct{} // one for each goroutine that computes

	mu        sync.Mutex
	since     time.Time     // the start of the current period
	busy      time.Duration // for which tokens were held in it, summed up
	bytes     int           // offered for compression in it
	saturated bool          // the verdict on the previous period
	// slowUntil has, for each tier, the time until which its drives count as the limit: see noteStored.
	slowUntil map[string]time.Time
}

func newCPUPool(workers int, c clock.Clock) *cpuPool {
	return &cpuPool{clock: c, tokens: make(chan struct{}, workers), since: c.Now(), slowUntil: map[string]time.Time{}}
}

// run calls fn while holding a token.
func (p *cpuPool) run(fn func()) {
	p.tokens <- struct{}{}
	start := p.clock.Now()
	fn()
	took := p.clock.Now().Sub(start)
	<-p.tokens
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy += took
}

// mustHurry counts n bytes that are about to be compressed for a tier, and reports whether the processor is the limit.
func (p *cpuPool) mustHurry(tier string, n int) bool {
	now := p.clock.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if elapsed := now.Sub(p.since).Abs(); elapsed >= loadPeriod || p.bytes >= loadPeriodBytes {
		p.saturated = p.busy*saturationDivisor/time.Duration(cap(p.tokens)) > elapsed
		p.since, p.busy, p.bytes = now, 0, 0
	}
	p.bytes += n
	return p.saturated && !now.Before(p.slowUntil[tier])
}

// noteStored records how long a batch took to fill, and then waited for the drives of a tier. Behind a slow line, several
// batches end together, and the next ones are filled in a burst that saturates the workers. So a wait that exceeds the
// work marks the tier as slow for as long again.
func (p *cpuPool) noteStored(tier string, filled, waited time.Duration) {
	if waited <= filled {
		return
	}
	until := p.clock.Now().Add(waited)
	p.mu.Lock()
	defer p.mu.Unlock()
	if until.After(p.slowUntil[tier]) {
		p.slowUntil[tier] = until
	}
}
