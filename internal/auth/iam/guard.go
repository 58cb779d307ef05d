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

// Parameters of the Guard.
const (
	freeFailures = 5                      // failures without a delay, to allow for typing mistakes
	firstDelay   = 100 * time.Millisecond // doubles with each further failure, up to lastDelay
	lastDelay    = 3 * time.Second
	nameQueue    = 10 * time.Second // backlog of delays at which a name that keeps failing is refused
	addressQueue = time.Minute      // backlog of delays at which the whole address is refused
	forgetAfter  = 10 * time.Minute // time without a failure after which an address is forgotten
	maxSources   = 10_000           // addresses that are tracked
	maxRecent    = 64               // names, and wrong secrets, that are tracked per address
)

// Attempt is one try at a secret that can be guessed, such as a password.
type Attempt struct {
	From string // the client's address without its port
	Name string // of the user, key or link whose secret it is
	// Secret identifies the guess, so that repeats can be detected. A value that was wrong once must always be
	// wrong. It is empty if guesses cannot be compared, as with signatures.
	Secret string
}

// Guard throttles the guessing of secrets. It is safe for concurrent use.
//
// Replies to wrong guesses from one address are queued, with a growing delay between them. When the backlog is
// too long, further attempts are refused without being checked, so parallel guessing gains nothing.
//
// Many clients may share an address, and one that retries an outdated credential must not lock the others out.
// So a repeated wrong secret counts once, and a name that keeps failing can fill only part of the queue.
// Failures that are not guesses (see Reject) have a separate queue, which never delays a valid credential.
type Guard struct {
	clock clock.Clock
	seed  maphash.Seed

	mu      sync.Mutex
	guesses sources // guarded by mu
	stale   sources // see Reject; guarded by mu
}

// sources holds the clients with recent failures, keyed by network64.
type sources map[string]*source

type source struct {
	failures  int
	last      time.Time
	lastReset time.Time // when Passed last reset failures
	queueEnd  time.Time // when the last queued reply is due

	names, secrets recentFailures
}

// recentFailures counts failures for up to maxRecent hashes, with the most recent one last.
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

// Guard returns the Guard that all doors of this server share.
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
	queued := s.queueEnd.Sub(now)
	nameKeepsFailing := s.names.count(g.hash(a.Name, ""), now) > freeFailures
	if queued > addressQueue || queued > nameQueue && nameKeepsFailing {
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

// Failed records a wrong guess, sleeps for its delay, and returns refusal. A repeated guess is passed to
// Reject.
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

// Reject throttles a client whose credential is invalid but could not be guessed anyway: an unknown key, an
// expired token or a generated secret. Such credentials are checked without Admit. Reject returns refusal after
// the delay, or fsapi.Busy at once if the backlog is too long.
func (g *Guard) Reject(ctx context.Context, from string, refusal error) error {
	g.mu.Lock()
	now := g.clock.Now()
	s := g.stale.add(from, now)
	if s.queueEnd.Sub(now) > nameQueue {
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

// Passed resets the failure count of an address after a correct secret. It does so at most once in forgetAfter,
// or a user could guess other users' secrets between sign-ins to their own account.
func (g *Guard) Passed(from string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.clock.Now()
	if s := g.guesses.find(from, now); s != nil && now.Sub(s.lastReset) > forgetAfter {
		s.failures, s.lastReset = 0, now
	}
}

// Throttled reports whether the next wrong guess from an address will be delayed.
func (g *Guard) Throttled(from string) bool {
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
	if s.queueEnd.Before(now) {
		s.queueEnd = now
	}
	s.queueEnd = s.queueEnd.Add(delay)
	return s.queueEnd.Sub(now)
}

func (s *source) forgotten(now time.Time) bool { return now.Sub(s.last) > forgetAfter }

// find returns nil for an address without recent failures.
func (m sources) find(from string, now time.Time) *source {
	if s := m[network64(from)]; s != nil && !s.forgotten(now) {
		return s
	}
	return nil
}

// add returns the source of an address, and creates it if necessary.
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

// network64 returns the key under which a client is counted: its IPv4 address, or its IPv6 /64, since a client
// can choose any address in that.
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
