package meta

import (
	"bytes"
	"context"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// interrupted returns fsapi.Interrupted or TimedOut if ctx has ended, or nil.
func interrupted(ctx context.Context) error {
	err := ctx.Err()
	return fsapi.Wrap(fsapi.KindOf(err), err, "scan the metadata")
}

// segmentPage is how many records scanBySegment reads from one view.
const segmentPage = 256

// scanBySegment calls fn for the records after afterID in a table that is keyed by segment, until fn returns false. It
// holds no view while fn runs. It fails if ctx ends, even during the last call of fn, so that the caller cannot mistake
// a partial result for a complete one.
func scanBySegment[T any](ctx context.Context, e kv.Engine, tab byte, afterID fsapi.SegmentID, decode func(r kv.Reader, k, v []byte) (T, error), fn func(T) bool) error {
	from := []byte{tab}
	if !afterID.IsZero() {
		from = append(segmentKey(nil, tab, afterID), 0)
	}
	for from != nil {
		var page []T
		var next []byte
		err := e.View(ctx, func(r kv.Reader) error {
			return r.Scan(from, []byte{tab + 1}, func(k, v []byte) (bool, error) {
				rec, err := decode(r, k, v)
				if page = append(page, rec); len(page) == segmentPage {
					next = append(bytes.Clone(k), 0)
				}
				return next == nil, err
			})
		})
		if err != nil {
			return err
		}
		for _, rec := range page {
			if !fn(rec) || ctx.Err() != nil {
				return interrupted(ctx)
			}
		}
		from = next
	}
	return nil
}
