package bucket

import (
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// replayAhead is how many journal objects are read at a time.
const replayAhead = 16

// scanJournal calls fn for each journal object from n on, in order. It skips the gap after each fence, and stops at the
// first missing object.
func (c *bucketClient) scanJournal(ctx context.Context, n uint64, fn func(journalRecord) error) error {
	for {
		next, err := c.scanRun(ctx, n, fn)
		if err != nil || next == 0 {
			return err
		}
		n = next
	}
}

// scanRun scans one run of consecutive objects. It returns the start of the next run, or 0 at the end of the journal.
func (c *bucketClient) scanRun(ctx context.Context, n uint64, fn func(journalRecord) error) (next uint64, err error) {
	known, err := c.firstUnlisted(ctx, n)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var reads sync.WaitGroup
	defer reads.Wait()
	defer cancel()
	for results := c.prefetch(ctx, &reads, numberRange(n, known)); ; n++ {
		var rec journalRecord
		var ok bool
		if f, more := <-results; more {
			got := <-f
			rec, ok, err = got.rec, got.ok, got.err
		} else {
			rec, ok, err = c.readJournal(ctx, n)
		}
		if err != nil || !ok {
			return 0, err
		}
		if err := fn(rec); err != nil {
			return 0, err
		}
		if rec.nextNumber() != n+1 {
			return rec.nextNumber(), nil
		}
	}
}

// firstUnlisted returns the first journal number from n on that a listing does not contain.
func (c *bucketClient) firstUnlisted(ctx context.Context, n uint64) (uint64, error) {
	after := ""
	if n > 0 {
		after = journalKey(n - 1)
	}
	err := c.List(ctx, prefixJournal, after, func(o object.Object) error {
		if got, ok := parseJournalKey(o.Key); !ok || got != n {
			return errGap
		}
		n++
		return nil
	})
	if errors.Is(err, errGap) {
		err = nil
	}
	return n, err
}

var errGap = errors.New("gap")

type prefetchResult struct {
	rec journalRecord
	ok  bool
	err error
}

// numberRange iterates over [from, to).
func numberRange(from, to uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for n := from; n < to && yield(n); n++ {
		}
	}
}

// prefetch reads journal objects concurrently and yields one result channel for each, in order. Its goroutines are
// added to reads and stop with ctx.
func (c *bucketClient) prefetch(ctx context.Context, reads *sync.WaitGroup, numbers iter.Seq[uint64]) <-chan chan prefetchResult {
	results := make(chan chan prefetchResult, replayAhead)
	reads.Go(func() {
		defer close(results)
		for n := range numbers {
			f := make(chan prefetchResult, 1)
			select {
			case results <- f:
			case <-ctx.Done():
				return
			}
			reads.Go(func() {
				rec, ok, err := c.readJournal(ctx, n)
				f <- prefetchResult{rec, ok, err}
			})
		}
	})
	return results
}

// replayer applies journal objects to tables that may already contain some of their batches. It applies each batch once
// and rejects gaps.
type replayer struct {
	target interface {
		Apply(c kv.Commit) error
		Admit(ctx context.Context) error
	}
	// last is the newest batch that is applied.
	last kv.Position
	// epoch is that of the last object, or 0 before the first.
	epoch  uint64
	fences []uint64
	// batches retains up to limit bytes of the newest applied batches.
	batches []kv.Batch
	sizes   []int64
	bytes   int64
	limit   int64
}

// applyRecord applies one object. Fences must have increasing epochs, and batches must have the epoch of the last
// fence. It returns fsapi.Fenced for an epoch above maxEpoch.
func (r *replayer) applyRecord(ctx context.Context, rec journalRecord, maxEpoch uint64) error {
	switch {
	case rec.epoch > maxEpoch:
		return fsapi.Errorf(fsapi.Fenced, "kv: another writer has taken over, with epoch %d after %d", rec.epoch, maxEpoch)
	case rec.isFence() && rec.epoch <= r.epoch, rec.kind == kindBatches && r.epoch != 0 && rec.epoch != r.epoch:
		return fsapi.Errorf(fsapi.Corrupt, "it is of epoch %d after objects of epoch %d", rec.epoch, r.epoch)
	}
	r.epoch = rec.epoch
	if rec.isFence() {
		r.fences = append(r.fences, rec.number)
		return nil
	}
	return r.applyBatches(ctx, rec.plain)
}

// applyBatches applies the encoded batches that follow r.last.
func (r *replayer) applyBatches(ctx context.Context, plain []byte) error {
	for len(plain) > 0 {
		c, rest, err := kv.DecodeCommit(plain)
		if err != nil {
			return err
		}
		enc := plain[:len(plain)-len(rest)]
		plain = rest
		if c.Seq <= r.last.Seq {
			continue
		}
		if c.Seq != r.last.Seq+1 {
			return fsapi.Errorf(fsapi.Corrupt, "it holds batch %d where %d should be", c.Seq, r.last.Seq+1)
		}
		if err := r.target.Admit(ctx); err != nil {
			return err
		}
		if err := r.target.Apply(c); err != nil {
			return err
		}
		r.last = kv.Position{Seq: c.Seq, Stamp: c.Stamp}
		if err := r.retainForTail(enc); err != nil {
			return err
		}
	}
	return nil
}

func (r *replayer) retainForTail(enc []byte) error {
	if r.limit == 0 {
		return nil
	}
	b, _, err := kv.DecodeBatch(enc)
	if err != nil {
		return err
	}
	r.batches, r.sizes = append(r.batches, b), append(r.sizes, int64(len(enc)))
	for r.bytes += int64(len(enc)); r.bytes > r.limit && len(r.batches) > 1; {
		r.bytes -= r.sizes[0]
		r.batches[0] = kv.Batch{}
		r.batches, r.sizes = r.batches[1:], r.sizes[1:]
	}
	return nil
}
