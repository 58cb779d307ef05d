package bucket

import (
	"bytes"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// saltInOrder starts the salt of a journal object that was sent when all earlier ones were durable. It is in the salt
// because older releases reject any other addition. The remaining 16 bytes are random.
const saltInOrder = "in order"

// provesStored reports whether the existence of journal object later shows that object n was durable. The very next object
// may instead have overtaken n just before a crash.
func (c *bucketClient) provesStored(ctx context.Context, later, n uint64) (bool, error) {
	if later >= n+maxInFlight {
		return true, nil
	}
	rec, ok, err := c.readJournal(ctx, later)
	if errors.Is(err, fsapi.Corrupt) {
		return true, nil
	}
	return ok && (rec.isFence() || bytes.HasPrefix(rec.salt[:], []byte(saltInOrder))), err
}

// Loss is the part of the journal that Options.AcceptLoss has left out.
type Loss struct {
	// Err names the first objects that are lost.
	Err error

	number uint64   // of the first
	later  [][]byte // the readable objects after it
}

// Later is a kv.Source of the readable batches after the gap, in ascending order and possibly with further gaps.
func (l *Loss) Later(_ context.Context, apply func(kv.Batch) error) error {
	var last kv.Seq
	for _, plain := range l.later {
		for len(plain) > 0 {
			b, rest, err := kv.DecodeBatch(plain)
			if err != nil || b.Seq <= last { // the rest is from an interrupted attempt to go on from this gap
				return err
			}
			if err := apply(b); err != nil {
				return err
			}
			last, plain = b.Seq, rest
		}
	}
	return nil
}

// noteGap is a journalScan.onGap that sets the rest of the journal aside.
func (r *replayer) noteGap(n uint64, err error) {
	if r.epoch = 0; r.loss == nil { // a fence may be among the lost objects
		r.loss = &Loss{Err: err, number: n}
	}
}

// setAside reports whether rec's batches cannot be applied because of a gap, and if so keeps them. A gap that took only a
// fence, or batches that the tables have, is no loss.
func (r *replayer) setAside(rec journalRecord) bool {
	if r.loss == nil {
		return false
	}
	if c, _, err := kv.DecodeCommit(rec.plain); err == nil && c.Seq <= r.last.Seq+1 && rec.number <= r.loss.number+epochGap {
		r.loss = nil
		return false
	}
	r.loss.later = append(r.loss.later, rec.plain)
	return true
}

// Loss returns what Open has left out, or nil.
func (e *Engine) Loss() *Loss { return e.s.loss }

// Loss returns what Follow has left out, or nil.
func (f *Follower) Loss() *Loss { return f.s.loss }
