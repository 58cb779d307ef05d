package local

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of fetchHeld.
const (
	fetchStep   = 32 << 20 // most bytes of a file that are fetched before they are stored
	fetchAtOnce = 8        // parts
	fetchShares = 1 << 20  // into which a budget is divided, whose size may change
)

// fetchTurns bounds the held bytes that are being fetched and stored, for all volumes of a budget: to half of it, and those
// of one machine to a quarter, so that one which hangs does not stop the others.
//
// A fetch cannot wait for room as a write does: it is part of write-back, which makes the room. It waits only for other
// fetches, and those wait for no file but their own. Safe for concurrent use.
type fetchTurns struct {
	mu       sync.Mutex
	all      *semaphore.Weighted            // guarded by mu
	machines map[uint32]*semaphore.Weighted // guarded by mu
}

// take waits until a machine may send so many shares of the budget.
func (t *fetchTurns) take(ctx context.Context, machine uint32, shares int64) (release func(), err error) {
	t.mu.Lock()
	if t.all == nil {
		t.all, t.machines = semaphore.NewWeighted(fetchShares/2), map[uint32]*semaphore.Weighted{}
	}
	if t.machines[machine] == nil {
		t.machines[machine] = semaphore.NewWeighted(fetchShares / 4)
	}
	all, own := t.all, t.machines[machine]
	t.mu.Unlock()
	shares = min(shares, fetchShares/4) // one part may be larger
	if err = own.Acquire(ctx, shares); err == nil {
		if err = all.Acquire(ctx, shares); err == nil {
			return func() { all.Release(shares); own.Release(shares) }, nil
		}
		own.Release(shares)
	}
	return nil, fsapi.Wrap(fsapi.KindOf(err), err, "wait to fetch what another machine wrote")
}

// fetchHeld brings the oldest parts that are held here, where they are dirty as other bytes: none after the one with the
// number last. Then it calls store, whose error it returns. While dirty bytes that cannot be stored fill the budget, it
// fails as a write does, and the parts stay where they are. REQUIRES n.fl.
func (fs *writeback) fetchHeld(n *node, last uint64, store func(*node) error) error {
	most := max(fs.budget.max.Load(), 1)
	n.mu.RLock()
	parts, bytes := oldestParts(n.held, min(fetchStep, most/8))
	parts = slices.DeleteFunc(slices.Clone(parts), func(h heldPart) bool { return h.number > last })
	n.mu.RUnlock()
	if len(parts) == 0 { // they were cut off meanwhile
		return store(n)
	}
	release, err := fs.budget.fetches.take(fs.ctx, parts[0].Node, bytes*fetchShares/most+1)
	if err != nil {
		return err
	}
	defer release()
	if err := fs.budget.jammed(); err != nil {
		return fs.failed(n, err)
	}
	if err := fs.fetchParts(n, parts); err != nil {
		return err
	}
	return store(n)
}

// fetchParts makes the oldest parts dirty. REQUIRES n.fl.
func (fs *writeback) fetchParts(n *node, parts []heldPart) error {
	data, errs := make([][]byte, len(parts)), make([]error, len(parts))
	var failed atomic.Bool
	var all errgroup.Group
	all.SetLimit(fetchAtOnce)
	for i := 0; i < len(parts) && !failed.Load(); i++ {
		data[i] = make([]byte, parts[i].N)
		all.Go(func() error {
			if errs[i] = parts[i].Bytes.ReadAt(fs.ctx, data[i], 0); errs[i] != nil {
				failed.Store(true)
			}
			return nil
		})
	}
	_ = all.Wait() // see errs
	for i := 0; i < len(parts) && data[i] != nil; i++ {
		if err := fs.fetched(n, parts[i].number, data[i], errs[i]); err != nil {
			return err
		}
		data[i] = nil // it was copied
	}
	return nil
}

// fetched makes the oldest part dirty, whose bytes came or failed to.
func (fs *writeback) fetched(n *node, number uint64, data []byte, err error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case len(n.held) == 0 || n.held[0].number != number: // it was cut off meanwhile
		return nil
	case errors.Is(err, fsapi.Lost):
		fs.loseHeldLocked(n, err)
	case err == nil:
		if n.data == nil {
			n.data = newDirty()
		}
		h := &n.held[0]
		n.data.write(&fs.pages, data[:h.N], h.Off)
		h.Bytes.Done()
		n.held = slices.Delete(n.held, 0, 1)
	}
	return err
}
