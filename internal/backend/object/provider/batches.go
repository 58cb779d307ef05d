package provider

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// batches are the requests of one Delete, some at a time.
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
	whole := make([]string, len(keys))
	for i, key := range keys {
		whole[i] = b.s.prefix + key
	}
	b.wg.Go(func() {
		defer func() { <-b.slots }()
		err := b.delete(whole)
		if errors.Is(err, ErrOneByOne) {
			b.s.oneByOne.Store(true)
			err = b.deleteEach(whole)
		}
		if err != nil {
			b.fail(err)
		}
	})
}

// delete is one request, in as many attempts as it takes.
func (b *batches) delete(keys []string) error {
	err := b.s.attempt(b.ctx, &b.s.counts.deletes, func(ctx context.Context) error { return b.s.api.Delete(ctx, keys) })
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// deleteEach is a request for each key of a batch that the provider did not take.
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
