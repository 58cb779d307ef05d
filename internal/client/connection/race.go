package connection

import (
	"context"
	"sync"
	"time"
)

// Search looks for servers in the local network, and calls found with the URL of each, one at a time. It returns when
// ctx ends or it gives up.
type Search func(ctx context.Context, found func(url string))

// Bounds of a race.
const (
	headStart     = 300 * time.Millisecond // how long the first address is tried alone
	maxCandidates = 64
)

// race tries addresses in parallel and keeps the first success, so that a slow or dead address delays no other. A
// race is used once.
type race[T any] struct {
	try     func(ctx context.Context, url string) (T, error)
	discard func(T) // releases a successful result that lost the race
	timeout time.Duration

	running sync.WaitGroup
	finish  context.CancelFunc

	mu     sync.Mutex
	tried  map[string]error // guarded by mu
	winner string           // guarded by mu
	result T                // guarded by mu
}

// run returns the first success among the known addresses and those that search finds; search may be nil. Without one,
// url is empty, and failures has the error of each address.
func (r *race[T]) run(ctx context.Context, known []string, search Search) (url string, result T, failures map[string]error) {
	ctx, r.finish = context.WithTimeout(ctx, r.timeout)
	defer r.finish()
	r.tried = map[string]error{}
	if len(known) > 0 {
		select {
		case <-r.start(ctx, known[0]):
		case <-time.After(headStart):
		}
	}
	for _, at := range known {
		r.start(ctx, at)
	}
	if search != nil && ctx.Err() == nil {
		search(ctx, func(at string) { r.start(ctx, at) })
	}
	r.running.Wait()
	return r.winner, r.result, r.tried
}

// start tries an address, unless that was done or the race is over. The channel is closed when the attempt has ended.
func (r *race[T]) start(ctx context.Context, url string) <-chan struct{} {
	done := make(chan struct{})
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, again := r.tried[url]; again || len(r.tried) >= maxCandidates || ctx.Err() != nil {
		close(done)
		return done
	}
	r.tried[url] = nil
	r.running.Go(func() {
		defer close(done)
		v, err := r.try(ctx, url)
		r.mu.Lock()
		defer r.mu.Unlock()
		switch {
		case err != nil:
			r.tried[url] = err
		case r.winner != "":
			r.discard(v)
		default:
			r.winner, r.result = url, v
			r.finish()
		}
	})
	return done
}
