package connection

import (
	"context"
	"errors"
	"io"
	"sync"
	"syscall"
	"time"
)

// Search looks for servers in the local network, and calls found with the URL of each, one at a time. It returns when
// ctx ends or it gives up.
type Search func(ctx context.Context, found func(url string))

// Bounds of a race.
const (
	headStart     = 300 * time.Millisecond // how long the first address is tried alone
	retryPause    = 500 * time.Millisecond // between the attempts at a known address during a search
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
		searched := make(chan struct{})
		for _, at := range known {
			r.running.Go(func() { r.retry(ctx, at, searched) })
		}
		search(ctx, func(at string) { r.start(ctx, at) })
		close(searched)
	}
	r.running.Wait()
	return r.winner, r.result, r.tried
}

// retry repeats the attempt at an address where nobody answers, until stop is closed. The server may be restarting, and
// its grace period for mounts is shorter than a search.
func (r *race[T]) retry(ctx context.Context, url string, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(retryPause):
		}
		r.mu.Lock()
		err := r.tried[url]
		r.mu.Unlock()
		if errors.As(err, new(syscall.Errno)) || errors.Is(err, io.EOF) {
			r.attempt(ctx, url)
		}
	}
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
		r.attempt(ctx, url)
	})
	return done
}

func (r *race[T]) attempt(ctx context.Context, url string) {
	v, err := r.try(ctx, url)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil && r.winner == "":
		r.winner, r.result = url, v
		r.finish()
	case err == nil:
		r.discard(v)
	case r.tried[url] == nil || ctx.Err() == nil && !errors.Is(err, context.DeadlineExceeded): // a timeout must not hide an earlier cause
		r.tried[url] = err
	}
}
