// Package retrybudget limits how much repeatedly failing work may download from buckets (D26). A backoff is not
// enough: it limits the number of attempts but not their cost, and a flush or a returning drive overrides it.
//
// It owns: Budget, and how many days' worth may be spent at once. It must not know what is downloaded. It does no I/O.
package retrybudget

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const day = 24 * time.Hour

// burst is how far a cause may spend ahead of its daily amount.
const burst = 4 * day

// ErrSpent is in every refusal, whose kind is fsapi.Busy. It says nothing about the state of a drive or of data.
var ErrSpent = errors.New("failed attempts have used up their budget for downloads from buckets")

// Budget has a token bucket for each cause of failures, such as a drive. The zero value is ready. Safe for concurrent use.
type Budget[K comparable] struct {
	// MaxWait, if set, allows another attempt this long after the last one even if the budget is spent, since
	// the fault may have ended. Set it before the first call.
	MaxWait time.Duration

	mu       sync.Mutex
	accounts map[K]account // guarded by mu
}

type account struct{ paidUntil, lastAttempt time.Time }

// Charge counts bytes against a cause that may download perDay > 0 bytes a day. Negative bytes are a refund.
func (b *Budget[K]) Charge(cause K, bytes, perDay int64, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	a, known := b.accounts[cause]
	if !known {
		if bytes <= 0 {
			return
		}
		maps.DeleteFunc(b.accounts, func(_ K, a account) bool { return a.paidUntil.Before(now) })
	}
	if a.paidUntil.Before(now) {
		a.paidUntil = now
	}
	if b.accounts == nil {
		b.accounts = map[K]account{}
	}
	b.accounts[cause] = account{a.paidUntil.Add(time.Duration(float64(bytes) / float64(perDay) * float64(day))), now}
}

// Check returns ErrSpent, with the time of the next attempt, if a cause has used up its burst.
func (b *Budget[K]) Check(cause K, now time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.checkLocked(cause, now)
}

// Begin is like Check, but also restarts MaxWait, so that only one of several concurrent attempts passes when it
// expires.
func (b *Budget[K]) Begin(cause K, now time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	err := b.checkLocked(cause, now)
	if a, known := b.accounts[cause]; known && err == nil {
		b.accounts[cause] = account{a.paidUntil, now}
	}
	return err
}

func (b *Budget[K]) checkLocked(cause K, now time.Time) error {
	a := b.accounts[cause]
	next := a.paidUntil.Add(-burst)
	if trial := a.lastAttempt.Add(b.MaxWait); b.MaxWait > 0 && trial.Before(next) {
		next = trial
	}
	if !next.After(now) {
		return nil
	}
	return fsapi.Errorf(fsapi.Busy, "%w: the next is after %s, or after a restart", ErrSpent, next.UTC().Format("2006-01-02 15:04 MST"))
}

// Forgive forgets the charges of a cause.
func (b *Budget[K]) Forgive(cause K) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.accounts, cause)
}
