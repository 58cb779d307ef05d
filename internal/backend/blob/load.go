package blob

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// loadGroup lets concurrent readers of a chunk share one fetch. They share only success: a reader never gets another
// reader's error.
type loadGroup struct {
	mu sync.Mutex
	m  map[cache.Key]*pendingLoad // guarded by mu
}

// pendingLoad is a chunk being fetched.
type pendingLoad struct {
	done chan struct{}
	err  error // valid once done is closed
}

func (l *loadGroup) has(k cache.Key) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.m[k] != nil
}

// begin returns the chunk's load in flight, or registers one. If started is true, the caller must fetch the chunk and
// call end.
func (l *loadGroup) begin(k cache.Key) (ld *pendingLoad, started bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ld = l.m[k]; ld != nil {
		return ld, false
	}
	ld = &pendingLoad{done: make(chan struct{})}
	l.m[k] = ld
	return ld, true
}

// wait blocks until the current load of k, if any, or ctx has ended.
func (l *loadGroup) wait(ctx context.Context, k cache.Key) {
	l.mu.Lock()
	ld := l.m[k]
	l.mu.Unlock()
	if ld == nil {
		return
	}
	select {
	case <-ld.done:
	case <-ctx.Done():
	}
}

// end completes a load and wakes its waiters.
func (l *loadGroup) end(k cache.Key, ld *pendingLoad) {
	l.mu.Lock()
	delete(l.m, k)
	l.mu.Unlock()
	close(ld.done)
}

// loadChunk returns a chunk from the cache, fetching it if necessary. The caller must release it.
func (s *Store) loadChunk(ctx context.Context, k cache.Key, chunk fsapi.Chunk) (*cache.Chunk, error) {
	for {
		if c := s.cache.Get(k); c != nil {
			return c, nil
		}
		ld, started := s.loads.begin(k)
		if started {
			return s.runLoad(ctx, k, chunk, ld)
		}
		select {
		case <-ld.done:
		case <-ctx.Done():
			return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "read chunk "+chunk.ID.String())
		}
		// The other reader may have been cancelled or had a stale extent, and the cache may have rejected the chunk.
		if c := s.cache.Get(k); c != nil {
			return c, nil
		}
		if ld.err == nil {
			return s.fetchIntoCache(ctx, k, chunk)
		}
	}
}

// needsLoad reports whether a chunk is neither being loaded nor cached. The order of the checks matters: a load fills
// the cache before it ends.
func (s *Store) needsLoad(k cache.Key) bool { return !s.loads.has(k) && !s.cache.Has(k) }

// runLoad performs a load that the caller registered. It checks the cache again, since another load may have just ended.
func (s *Store) runLoad(ctx context.Context, k cache.Key, chunk fsapi.Chunk, ld *pendingLoad) (*cache.Chunk, error) {
	if c := s.cache.Get(k); c != nil {
		s.loads.end(k, ld)
		return c, nil
	}
	c, err := s.fetchIntoCache(ctx, k, chunk)
	ld.err = err
	s.loads.end(k, ld)
	return c, err
}

func (s *Store) fetchIntoCache(ctx context.Context, k cache.Key, chunk fsapi.Chunk) (*cache.Chunk, error) {
	buf, err := s.fetchPooled(ctx, k.Volume, chunk)
	if err != nil {
		return nil, err
	}
	return s.cache.Put(k, buf), nil
}
