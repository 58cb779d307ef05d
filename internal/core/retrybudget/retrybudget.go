// Package retrybudget limits what work that keeps failing downloads from buckets (D26). A backoff limits the number of
// attempts, but not their cost, and a flush or a drive that returns overrides it.
//
// It owns: Budget, and how many days' worth may be spent at once. It must not know what is downloaded. It does no I/O.
package retrybudget

import (
	"maps"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const day = 24 * time.Hour

// burst is how far a cause may spend ahead of its daily amount.
const burst = 4 * day

// Budget has a token bucket for each cause of failures, such as a drive. The zero value is ready. Safe for concurrent use.
type Budget[K comparable] struct {
	mu        sync.Mutex
	paidUntil map[K]time.Time // guarded by mu
}

// Charge counts bytes against a cause that may download perDay > 0 bytes a day. Negative bytes are a refund.
func (b *Budget[K]) Charge(cause K, bytes, perDay int64, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	until, known := b.paidUntil[cause]
	if !known {
		if bytes <= 0 {
			return
		}
		maps.DeleteFunc(b.paidUntil, func(_ K, t time.Time) bool { return t.Before(now) })
	}
	if until.Before(now) {
		until = now
	}
	if b.paidUntil == nil {
		b.paidUntil = map[K]time.Time{}
	}
	b.paidUntil[cause] = until.Add(time.Duration(float64(bytes) / float64(perDay) * float64(day)))
}

// Check returns fsapi.Busy, with the time of the next attempt, if a cause has used up its burst.
func (b *Budget[K]) Check(cause K, now time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	next := b.paidUntil[cause].Add(-burst)
	if !next.After(now) {
		return nil
	}
	return fsapi.Errorf(fsapi.Busy, "failed attempts have used up their budget for downloads from buckets: the next is after %s, or after a restart",
		next.UTC().Format("2006-01-02 15:04 MST"))
}

// Forgive forgets the charges of a cause.
func (b *Budget[K]) Forgive(cause K) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.paidUntil, cause)
}
