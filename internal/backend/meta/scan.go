package meta

import (
	"bytes"
	"context"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file holds the access patterns that all tables share. Each takes a kv.Reader, so the caller decides whether
// the read is tracked (the kv.Tx itself) or not (a peekReader).

// peekReader reads a transaction without conflict detection.
type peekReader struct{ w kv.Tx }

// Get implements kv.Reader.
func (p peekReader) Get(key []byte) ([]byte, bool, error) { return p.w.Peek(key) }

// Counter implements kv.Reader.
func (p peekReader) Counter(key []byte) (int64, error) { return p.w.PeekCounter(key) }

// Scan implements kv.Reader.
func (p peekReader) Scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	return p.w.PeekScan(from, to, fn)
}

// boundedReader ends every scan before the key end.
type boundedReader struct {
	kv.Reader
	end []byte
}

// Scan implements kv.Reader for a range that reaches end.
func (b boundedReader) Scan(from, _ []byte, fn func(k, v []byte) (bool, error)) error {
	if bytes.Compare(from, b.end) >= 0 {
		return nil
	}
	return b.Reader.Scan(from, b.end, fn)
}

// view returns the result of read on one consistent view of the store.
func view[T any](ctx context.Context, s *Store, read func(r kv.Reader) (T, error)) (v T, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) (err error) {
		v, err = read(r)
		return err
	})
	return v, err
}

// getRecord reads and decodes a key. A missing key yields the zero T; ok is false then, and after any error.
func getRecord[T any](r kv.Reader, key []byte, decode func(k, v []byte) (T, error)) (rec T, ok bool, err error) {
	v, ok, err := r.Get(key)
	if err != nil || !ok {
		return rec, false, err
	}
	rec, err = decode(key, v)
	return rec, err == nil, err
}

// scanPrefix scans the keys with a prefix, which fn must not modify.
func scanPrefix(r kv.Reader, prefix []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Scan(prefix, prefixEnd(nil, prefix), fn)
}

func hasPrefix(r kv.Reader, prefix []byte) (found bool, err error) {
	err = scanPrefix(r, prefix, func(_, _ []byte) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

// scanAll calls fn for every key with a prefix. It returns nil only if it reached the end; it stops at fn's first
// error, and soon after ctx ends.
func scanAll(ctx context.Context, r kv.Reader, prefix []byte, fn func(k, v []byte) error) error {
	n := 0
	return scanPrefix(r, prefix, func(k, v []byte) (bool, error) {
		if n++; n%1024 == 0 && ctx.Err() != nil {
			return false, interrupted(ctx)
		}
		return true, fn(k, v)
	})
}

// listKeys returns copies of the first limit keys in [from, to), and of the key after them, if there is one.
func listKeys(r kv.Reader, from, to []byte, limit int) (keys [][]byte, next []byte, err error) {
	err = r.Scan(from, to, func(k, _ []byte) (bool, error) {
		if len(keys) >= limit {
			next = bytes.Clone(k)
			return false, nil
		}
		keys = append(keys, bytes.Clone(k))
		return true, nil
	})
	return keys, next, err
}

// deleteRange deletes the first limit keys that r has in [from, to), and reports whether more remain.
func deleteRange(w kv.Tx, r kv.Reader, from, to []byte, limit int) (n int, more bool, err error) {
	keys, next, err := listKeys(r, from, to, limit)
	for _, k := range keys {
		w.Delete(k)
	}
	return len(keys), next != nil, err
}

// putOrDelete deletes the key if v is nil.
func putOrDelete(w kv.Tx, k, v []byte) {
	if v == nil {
		w.Delete(k)
	} else {
		w.Put(k, v)
	}
}

// interrupted returns fsapi.Interrupted or TimedOut if ctx has ended, or nil.
func interrupted(ctx context.Context) error {
	err := ctx.Err()
	return fsapi.Wrap(fsapi.KindOf(err), err, "scan the metadata")
}

// segmentPage is how many records scanBySegment reads from one view. Jobs stop after as many, and would waste the rest of a larger page.
const segmentPage = 64

// scanBySegment calls fn for the records after afterID in a table that is keyed by segment, until fn returns false. It
// holds no view while fn runs. It fails if ctx ends, even during the last call of fn, so that the caller cannot mistake
// a partial result for a complete one. join, if not nil, completes each page from other tables, in the same view.
func scanBySegment[T any](ctx context.Context, e kv.Engine, tab byte, afterID fsapi.SegmentID, decode func(k, v []byte) (T, error), join func(kv.Reader, []T) error, fn func(T) bool) error {
	from := []byte{tab}
	if !afterID.IsZero() {
		from = append(segmentKey(nil, tab, afterID), 0)
	}
	for from != nil {
		var page []T
		var next []byte
		err := e.View(ctx, func(r kv.Reader) error {
			err := r.Scan(from, []byte{tab + 1}, func(k, v []byte) (bool, error) {
				rec, err := decode(k, v)
				if page = append(page, rec); len(page) == segmentPage {
					next = append(bytes.Clone(k), 0)
				}
				return next == nil, err
			})
			if err != nil || join == nil || len(page) == 0 {
				return err
			}
			return join(r, page)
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

// resumeHint is the key at which a deletion in many transactions continues. From the start of its range, each step would
// pass over the engine's tombstones of all earlier ones, which takes quadratic time. Keys may have been added before the
// hint, so only a scan from the start proves that none remain. The zero value is nil. Safe for concurrent use.
type resumeHint struct{ key atomic.Pointer[[]byte] }

// within returns the hint if it has a prefix, and nil otherwise. The caller must not modify it.
func (h *resumeHint) within(prefix []byte) []byte {
	if k := h.key.Load(); k != nil && bytes.HasPrefix(*k, prefix) {
		return *k
	}
	return nil
}

func (h *resumeHint) set(key []byte) { h.key.Store(&key) }
