package blob

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// imageBudget bounds the segments that are in memory to be copied. An image stays until its destination has taken it, so a
// slow tier would soon hold them all. A tier that has none therefore gets one at once, even beyond the limit, and the others
// then wait until the total is below it again. Safe for concurrent use.
type imageBudget struct {
	limit int64

	mu      sync.Mutex
	used    int64            // guarded by mu
	byTier  map[string]int64 // guarded by mu
	waiting []*imageRequest  // in order of arrival; guarded by mu
}

type imageRequest struct {
	tier    string
	n       int64
	granted chan struct{}
}

func newImageBudget(limit int) *imageBudget {
	return &imageBudget{limit: int64(limit), byTier: map[string]int64{}}
}

// acquire waits for n images, at most the limit, that are to be written to a tier. It fails only if ctx ends.
func (b *imageBudget) acquire(ctx context.Context, tier string, n int64) (release func(), err error) {
	r := &imageRequest{tier, n, make(chan struct{})}
	b.mu.Lock()
	b.waiting = append(b.waiting, r)
	b.grant()
	b.mu.Unlock()
	select {
	case <-r.granted:
		return func() { b.end(r) }, nil
	case <-ctx.Done():
		b.end(r)
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for memory")
	}
}

// end withdraws a request, or returns its images.
func (b *imageBudget) end(r *imageRequest) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.waiting, r); i >= 0 {
		b.waiting = slices.Delete(b.waiting, i, i+1)
	} else {
		b.used -= r.n
		b.byTier[r.tier] -= r.n
	}
	b.grant()
}

// grant serves the tiers without an image, and then the requests that fit, in order. REQUIRES mu.
func (b *imageBudget) grant() {
	for len(b.waiting) > 0 {
		i := slices.IndexFunc(b.waiting, func(r *imageRequest) bool { return b.byTier[r.tier] == 0 })
		if i < 0 && b.used+b.waiting[0].n > b.limit {
			return
		}
		i = max(i, 0)
		r := b.waiting[i]
		b.waiting = slices.Delete(b.waiting, i, i+1)
		b.used += r.n
		b.byTier[r.tier] += r.n
		close(r.granted)
	}
}
