package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// replayAhead is how many journal objects are read at a time.
const replayAhead = 16

// journalReader is bucketClient.readJournal or a variant of it. It is called concurrently.
type journalReader func(ctx context.Context, n uint64) (rec journalRecord, ok bool, err error)

// journalScan is a pass over the journal.
type journalScan struct {
	next  uint64 // the number to read next; afterwards the end of the journal
	read  journalReader
	visit func(journalRecord) error
	// listedOnly ignores objects that appear during the scan, which might never catch up with a running writer.
	listedOnly bool
	// last is the number after which the scan ends; 0: none.
	last uint64
	// onGap is told of lost objects from number n on, which the scan then skips. If it is nil, they fail the scan.
	onGap func(n uint64, err error)
}

// scanJournal visits the journal objects in order, and skips the unused numbers after each fence. A missing object is the end
// only if no later one proves otherwise (D27). A gap is fsapi.Corrupt.
func (c *bucketClient) scanJournal(ctx context.Context, s *journalScan) error {
	listed, err := c.listJournal(ctx, s.next) // first, so that a running writer's new objects do not look like a gap
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var reads sync.WaitGroup
	defer reads.Wait()
	defer cancel()
	results := prefetch(ctx, &reads, s.read, listed)
	for (len(listed) > 0 || !s.listedOnly) && (s.last == 0 || s.next <= s.last) {
		var got prefetchResult
		for ; len(listed) > 0 && listed[0] <= s.next; listed = listed[1:] {
			if f, more := <-results; more && listed[0] == s.next {
				got = <-f
			}
		}
		if !got.ok && got.err == nil {
			got.rec, got.ok, got.err = s.read(ctx, s.next)
		}
		switch {
		case errors.Is(got.err, fsapi.Corrupt):
			err = c.skipGap(s, s.next+1, got.err.Error())
		case got.err != nil:
			return got.err
		case got.ok:
			s.next, err = got.rec.nextNumber(), s.visit(got.rec)
		case len(listed) == 0:
			return nil
		default:
			if lost, err := c.provesStored(ctx, listed[len(listed)-1], s.next); err != nil || !lost {
				return err
			}
			err = c.skipGap(s, listed[0], fmt.Sprintf("it is missing, and %d later objects exist, from %s on", len(listed), journalKey(listed[0])))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// skipGap handles the loss of the objects from s.next up to end.
func (c *bucketClient) skipGap(s *journalScan, end uint64, cause string) error {
	err := fsapi.Errorf(fsapi.Corrupt, "%s: the metadata journal has a gap at %s (%s)", c.Info().URL, journalKey(s.next), cause)
	if s.onGap == nil {
		return fsapi.Errorf(fsapi.Corrupt, "%w. Put the object back if the bucket keeps old versions. "+
			"If the store has a drive outside the bucket, 'strake recover' takes the metadata from there. Otherwise run 'strake fsck --accept-loss' "+
			"with the same bucket and password: it goes on from the state before the gap, and saves later files in /lost+found", err)
	}
	s.onGap(s.next, err)
	s.next = end
	return nil
}

// listJournal returns in order the numbers from n on, n being at least 1, of which a copy exists.
func (c *bucketClient) listJournal(ctx context.Context, n uint64) (numbers []uint64, err error) {
	listed, err := twin.List(ctx, c.Store, prefixJournal, journalKey(n-1))
	for key := range listed {
		if n, ok := parseJournalKey(key); ok {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers, err
}

type prefetchResult struct {
	rec journalRecord
	ok  bool
	err error
}

// prefetch reads journal objects concurrently and yields one result channel for each, in order. Its goroutines are
// added to reads and stop with ctx.
func prefetch(ctx context.Context, reads *sync.WaitGroup, read journalReader, numbers []uint64) <-chan chan prefetchResult {
	results := make(chan chan prefetchResult, replayAhead)
	reads.Go(func() {
		defer close(results)
		for _, n := range numbers {
			f := make(chan prefetchResult, 1)
			select {
			case results <- f:
			case <-ctx.Done():
				return
			}
			reads.Go(func() {
				rec, ok, err := read(ctx, n)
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
	loss   *Loss // nil before a gap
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
	if r.setAside(rec) {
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
