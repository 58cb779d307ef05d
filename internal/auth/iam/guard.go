package iam

import (
	"context"
	"hash/maphash"
	"net/netip"
	"slices"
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
	nameQueue    = 10 * time.Second // of delays, beyond which a name that keeps failing is not tried
	addressQueue = time.Minute      // of delays, beyond which no name is tried
	forgetAfter  = 10 * time.Minute // without a failure
	maxSources   = 10_000           // that are remembered
	maxRecent    = 64               // names, and wrong secrets, that are remembered of a source
)

// Attempt is one try at a secret that can be guessed, such as a password.
type Attempt struct {
	From string // the client's address without its port
	Name string // of the user, key or link whose secret it is
	// Secret identifies the guess: if it was wrong once, it must be wrong again. Empty: guesses cannot be
	// told apart, as signatures cannot.
	Secret string
}

// Guard slows down those who guess secrets. Safe for concurrent use.
//
// Replies to wrong guesses from one address come one after another, each later than the one before, and when
// too many wait, further guesses are refused unchecked: so parallel guesses gain nothing. Many clients may share
// the address, and one that retries an outdated credential must not lock the others out. So the same wrong secret
// counts once, a name that keeps failing can fill only a part of the queue, and failures that are no guesses have a
// queue of their own, which right credentials never meet.
type Guard struct {
	clock clock.Clock
	seed  maphash.Seed

	mu      sync.Mutex
	guesses sources // guarded by mu
	stale   sources // see Reject; guarded by mu
}

// sources are the addresses from which there were failures, by network64.
type sources map[string]*source

type source struct {
	failures int
	last     time.Time
	forgiven time.Time // when its failures were last forgotten for a right secret
	free     time.Time // when the replies that wait will have been sent

	names, secrets recentFailures
}

// recentFailures counts the failures of the last maxRecent things that had any, the latest last.
type recentFailures []recentFailure

type recentFailure struct {
	hash  uint64
	count int
	last  time.Time
}

func (r recentFailures) count(hash uint64, now time.Time) int {
	for _, f := range r {
		if f.hash == hash && now.Sub(f.last) <= forgetAfter {
			return f.count
		}
	}
	return 0
}

// add notes a failure, and returns how many there are now.
func (r *recentFailures) add(hash uint64, now time.Time) int {
	n := r.count(hash, now) + 1
	others := slices.DeleteFunc(*r, func(f recentFailure) bool { return f.hash == hash })
	*r = append(others[max(0, len(others)+1-maxRecent):], recentFailure{hash, n, now})
	return n
}

func newGuard(c clock.Clock) *Guard {
	return &Guard{clock: c, seed: maphash.MakeSeed(), guesses: sources{}, stale: sources{}}
}

// Guard is what slows down guessing at every door of this server.
func (t *Table) Guard() *Guard { return t.guard }

func (g *Guard) hash(name, secret string) uint64 {
	return maphash.Comparable(g.seed, [2]string{name, secret})
}

// Admit fails with fsapi.Busy if too many guesses were wrong. The secret must not be checked then.
// Otherwise check it, and call Failed or Passed.
func (g *Guard) Admit(a Attempt) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.clock.Now()
	s := g.guesses.find(a.From, now)
	if s == nil {
		return nil
	}
	if queued := s.free.Sub(now); queued > addressQueue || queued > nameQueue && s.names.count(g.hash(a.Name, ""), now) > freeFailures {
		return tooManyAttempts(a.From)
	}
	return nil
}

func tooManyAttempts(from string) error {
	return fsapi.Errorf(fsapi.Busy, "too many wrong attempts to sign in from %s: wait a minute", from)
}

// Repeats reports whether an attempt is known to be wrong. Repeats are not limited by Admit, so they must not
// cost a slow hash each.
func (g *Guard) Repeats(a Attempt) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.clock.Now()
	s := g.guesses.find(a.From, now)
	return s != nil && s.secrets.count(g.hash(a.Name, a.Secret), now) > 0
}

// Failed notes a wrong guess, and returns refusal when it may be sent. A repeat is treated as by Reject.
func (g *Guard) Failed(ctx context.Context, a Attempt, refusal error) error {
	g.mu.Lock()
	now := g.clock.Now()
	s := g.guesses.add(a.From, now)
	if a.Secret != "" && s.secrets.add(g.hash(a.Name, a.Secret), now) > 1 {
		g.mu.Unlock()
		return g.Reject(ctx, a.From, refusal)
	}
	s.names.add(g.hash(a.Name, ""), now)
	wait := s.fail(now)
	g.mu.Unlock()
	return g.after(ctx, wait, refusal)
}

// Reject slows down a client whose credential is wrong, but no guess that could succeed: an unknown key, an expired
// token, a secret that the server drew. Such credentials are checked without Admit. It returns refusal when that
// may be sent, or fsapi.Busy at once if too many replies wait.
func (g *Guard) Reject(ctx context.Context, from string, refusal error) error {
	g.mu.Lock()
	now := g.clock.Now()
	s := g.stale.add(from, now)
	if s.free.Sub(now) > nameQueue {
		g.mu.Unlock()
		return tooManyAttempts(from)
	}
	wait := s.fail(now)
	g.mu.Unlock()
	return g.after(ctx, wait, refusal)
}

func (g *Guard) after(ctx context.Context, wait time.Duration, refusal error) error {
	if wait > 0 {
		_ = clock.Sleep(ctx, g.clock, wait) // the client is refused either way
	}
	return refusal
}

// Passed forgets the failures of somebody who mistyped. It does so once in a while only:
// else who has an account could guess the secrets of others between two right ones.
func (g *Guard) Passed(from string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.clock.Now()
	if s := g.guesses.find(from, now); s != nil && now.Sub(s.forgiven) > forgetAfter {
		s.failures, s.forgiven = 0, now
	}
}

// Braked reports whether an address has used up the wrong guesses that cost nothing.
func (g *Guard) Braked(from string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.guesses.find(from, g.clock.Now())
	return s != nil && s.failures >= freeFailures
}

// fail notes a failure, and returns how long its reply must wait.
func (s *source) fail(now time.Time) time.Duration {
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

func (s *source) forgotten(now time.Time) bool { return now.Sub(s.last) > forgetAfter }

// find returns nil for an address without recent failures.
func (m sources) find(from string, now time.Time) *source {
	if s := m[network64(from)]; s != nil && !s.forgotten(now) {
		return s
	}
	return nil
}

// add is find that makes the source if there is none.
func (m sources) add(from string, now time.Time) *source {
	s := m.find(from, now)
	if s == nil {
		m.evict(now)
		s = &source{last: now}
		m[network64(from)] = s
	}
	return s
}

// evict makes room for another address.
func (m sources) evict(now time.Time) {
	if len(m) < maxSources {
		return
	}
	for from, s := range m {
		if s.forgotten(now) {
			delete(m, from)
		}
	}
	for from := range m {
		if len(m) < maxSources {
			return
		}
		delete(m, from)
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
