package provider

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// batches runs the requests of one Store.Delete, at most Options.Parallel at a time.
type batches struct {
	s     *Store
	ctx   context.Context
	slots chan struct{}
	wg    sync.WaitGroup

	mu  sync.Mutex
	err error // the first; guarded by mu
}

// start deletes a batch unless an earlier one has failed.
func (b *batches) start(keys []string) {
	b.slots <- struct{}{}
	if b.failed() != nil {
		<-b.slots
		return
	}
	fullKeys := make([]string, len(keys))
	for i, key := range keys {
		fullKeys[i] = b.s.prefix + key
	}
	b.wg.Go(func() {
		defer func() { <-b.slots }()
		err := b.delete(fullKeys)
		if errors.Is(err, ErrOneByOne) {
			b.s.oneByOne.Store(true)
			err = b.deleteEach(fullKeys)
		} else if len(keys) > 1 && Inconclusive(err) { // only single deletions can be confirmed
			err = b.deleteEach(fullKeys)
		}
		if err != nil {
			b.fail(err)
		}
	})
}

// delete sends one delete request, with retries.
func (b *batches) delete(keys []string) error {
	err := b.s.request(b.ctx, &b.s.counts.deletes, func(ctx context.Context) error {
		err := b.s.api.Delete(ctx, keys)
		switch {
		case !Inconclusive(err):
		case len(keys) > 1:
			return Final(err)
		case b.s.isAbsent(ctx, keys[0]): // a bare 204 is all that some services send
			return nil
		}
		return err
	})
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// isAbsent reports whether the service confirms that a key, with its prefix, has no object. Unlike the response to a HEAD,
// that to a GET has an error code.
func (s *Store) isAbsent(ctx context.Context, key string) bool {
	s.counts.gets.Add(1)
	body, _, err := s.api.Get(ctx, key, 0, 1)
	if err == nil && body != nil {
		body.Close()
	}
	return errors.Is(err, fsapi.NotExist)
}

// deleteEach deletes the keys of a rejected batch one at a time.
func (b *batches) deleteEach(keys []string) error {
	for i := range keys {
		if err := b.delete(keys[i : i+1]); err != nil {
			return err
		}
	}
	return nil
}

func (b *batches) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == nil {
		b.err = err
	}
}

func (b *batches) failed() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

func (b *batches) wait() error {
	b.wg.Wait()
	return b.failed()
}
