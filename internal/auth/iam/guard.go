package iam

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of guessing.
const (
	freeFailures = 5                      // that cost nothing: people mistype
	firstDelay   = 100 * time.Millisecond // doubles with each failure after them
	lastDelay    = 3 * time.Second
	mostQueued   = 10 * time.Second // of delays, beyond which nothing more is tried
	forgetAfter  = 10 * time.Minute // without a failure
	mostSources  = 10_000           // that are remembered
)

// guard slows down those who guess secrets. Answers to wrong attempts from one address
// come one after another, each later than the one before, and when too many wait, further
// attempts are refused without a look at the secret: so parallel guesses gain nothing.
type guard struct {
	clock   clock.Clock
	mu      sync.Mutex
	sources map[string]*source
}

// source is an address from which there were failures.
type source struct {
	failures int
	last     time.Time
	forgiven time.Time // when its failures were last forgotten for a right secret
	free     time.Time // when the answers that wait will have been given
}

// admit refuses an address from which too many answers wait.
func (g *guard) admit(from string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.sources[network64(from)]; s != nil && s.free.Sub(g.clock.Now()) > mostQueued {
		return fsapi.Errorf(fsapi.Busy, "too many wrong attempts to sign in from %s: wait a minute", from)
	}
	return nil
}

// passed forgets the failures of somebody who mistyped. It does so once in a while only:
// else who has an account could guess the secrets of others between two right ones.
func (g *guard) passed(from string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.sources[network64(from)]; s != nil && g.clock.Now().Sub(s.forgiven) > forgetAfter {
		s.failures, s.forgiven = 0, g.clock.Now()
	}
}

// network64 is what is counted as one client: an address, and of IPv6 the network of 64 bits
// in which a client may choose its address.
func network64(from string) string {
	a, err := netip.ParseAddr(from)
	if err != nil || a.Unmap().Is4() {
		return from
	}
	p, err := a.WithZone("").Prefix(64)
	if err != nil {
		return from
	}
	return p.String()
}

// failed notes a wrong attempt, and returns when it may be answered.
func (g *guard) failed(ctx context.Context, from string) {
	if wait := g.note(from); wait > 0 {
		_ = clock.Sleep(ctx, g.clock, wait) // the caller refuses the client either way
	}
}

func (g *guard) note(from string) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.clock.Now()
	from = network64(from)
	s := g.sources[from]
	if s == nil || now.Sub(s.last) > forgetAfter {
		g.tidy(now)
		s = &source{}
		g.sources[from] = s
	}
	s.failures++
	s.last = now
	if s.failures <= freeFailures {
		return 0
	}
	delay := min(firstDelay<<min(s.failures-freeFailures-1, 10), lastDelay)
	if s.free.Before(now) {
		s.free = now
	}
	s.free = s.free.Add(delay)
	return s.free.Sub(now)
}

// tidy makes room for another address. REQUIRES mu.
func (g *guard) tidy(now time.Time) {
	if g.sources == nil {
		g.sources = map[string]*source{}
	}
	if len(g.sources) < mostSources {
		return
	}
	for from, s := range g.sources {
		if now.Sub(s.last) > forgetAfter {
			delete(g.sources, from)
		}
	}
	for from := range g.sources {
		if len(g.sources) < mostSources {
			return
		}
		delete(g.sources, from)
	}
}

// Braked reports whether an address has used up the wrong attempts that cost nothing.
func (t *Table) Braked(from string) bool {
	g := &t.guard
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.sources[network64(from)]
	return s != nil && s.failures >= freeFailures && g.clock.Now().Sub(s.last) <= forgetAfter
}

// Admit, Failed and Passed are for protocols that sign requests: Admit before a signature
// is checked, with fsapi.Busy where too many were wrong; then what came of it. from is the
// client's address without its port.
func (t *Table) Admit(from string) error { return t.guard.admit(from) }

// Failed notes a wrong signature, and returns when it may be answered.
func (t *Table) Failed(ctx context.Context, from string) { t.guard.failed(ctx, from) }

// Passed notes a right signature.
func (t *Table) Passed(from string) { t.guard.passed(from) }
