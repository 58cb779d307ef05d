package meta

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file finds the expired entries of the trash without reading the others (bounded cost, D26). The trash is ordered
// by the time of deletion, so entries with the same lifetime expire in key order, and one cursor per lifetime suffices.
// The cursors are in memory, because an earlier release would not maintain a stored index.

// timeSpan is a range of deletion times in Unix nanoseconds, with both ends included.
type timeSpan struct{ from, to int64 }

// lifetimeSpans has, for each lifetime in nanoseconds, a span that covers the entries with that lifetime.
type lifetimeSpans map[int64]timeSpan

func (l *lifetimeSpans) cover(lifetime int64, s timeSpan) {
	if *l == nil {
		*l = lifetimeSpans{}
	}
	if old, ok := (*l)[lifetime]; ok {
		s = timeSpan{min(s.from, old.from), max(s.to, old.to)}
	}
	(*l)[lifetime] = s
}

func (l *lifetimeSpans) add(deleted, expires int64) {
	l.cover(expires-deleted, timeSpan{deleted, deleted})
}

// trashSchedule records where the trash of a volume may have entries. Safe for concurrent use.
type trashSchedule struct {
	surveyMu sync.Mutex // held during a survey; taken before mu

	mu       sync.Mutex
	surveyed bool          // false: spans may lack entries; guarded by mu
	spans    lifetimeSpans // guarded by mu
	retry    []timeSpan    // have expired entries that could not be purged; guarded by mu
}

// merge adds entries. They must be committed: otherwise ExpireTrash could pass over them.
func (t *trashSchedule) merge(added lifetimeSpans) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for lifetime, s := range added {
		t.spans.cover(lifetime, s)
	}
}

func (t *trashSchedule) setSurveyed(is bool) (was bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	was, t.surveyed = t.surveyed, is
	return was
}

// takeDue removes and returns the spans that may have entries which have expired by now.
func (t *trashSchedule) takeDue(now age.Reading) (due []timeSpan) {
	t.mu.Lock()
	defer t.mu.Unlock()
	due, t.retry = t.retry, nil
	for _, lifetime := range slices.Sorted(maps.Keys(t.spans)) {
		switch s, last := t.spans[lifetime], now.Cutoff(time.Duration(lifetime)).UnixNano(); {
		case now.Since(timeOf(s.to)) >= time.Duration(lifetime):
			due = append(due, s)
			delete(t.spans, lifetime)
		case last >= s.from:
			due = append(due, timeSpan{s.from, last})
			t.spans[lifetime] = timeSpan{last + 1, s.to}
		}
	}
	return due
}

// postpone makes spans due again. It joins those that overlap, so that repeated failures do not multiply them.
func (t *trashSchedule) postpone(spans ...timeSpan) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := slices.Concat(t.retry, spans)
	slices.SortFunc(all, func(a, b timeSpan) int { return cmp.Compare(a.from, b.from) })
	t.retry = nil
	for _, s := range all {
		if n := len(t.retry) - 1; n >= 0 && s.from <= t.retry[n].to+1 {
			t.retry[n].to = max(t.retry[n].to, s.to)
		} else {
			t.retry = append(t.retry, s)
		}
	}
}

// SurveyTrash reads a volume's whole trash to prepare ExpireTrash. It does nothing if that has been done since the store
// was opened, and since the volume was last repaired or replicated to. Safe for concurrent use.
func SurveyTrash(ctx context.Context, s *Store, vol fsapi.VolumeID) error {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return err
	}
	v.trash.surveyMu.Lock()
	defer v.trash.surveyMu.Unlock()
	if v.trash.setSurveyed(true) {
		return nil
	}
	var found lifetimeSpans
	err = eachTrashPage(ctx, s, vol, timeSpan{0, math.MaxInt64 - 1}, func(page []TrashEntry) error {
		for i := range page {
			found.add(page[i].Deleted.UnixNano(), page[i].Expires.UnixNano())
		}
		return nil
	})
	if v.trash.merge(found); err != nil {
		v.trash.setSurveyed(false)
	}
	return err
}

// ExpireTrash calls purge for pages of the entries that have expired by now. Those lack Path, and are either all removed
// hard links or all inodes. purge returns how many it deleted; the others are offered again by the next call, as they
// are after an error. Safe for concurrent use.
func ExpireTrash(ctx context.Context, s *Store, vol fsapi.VolumeID, now age.Reading, purge func([]TrashEntry) (int, error)) error {
	v, err := s.loadVolumeState(ctx, vol)
	if err == nil {
		err = SurveyTrash(ctx, s, vol)
	}
	if err != nil {
		return err
	}
	var again []timeSpan
	var early lifetimeSpans // a postponed entry is in no other span, and the clock may have gone back since
	isEarly := func(e TrashEntry) bool {
		young := now.Since(e.Deleted) < e.Expires.Sub(e.Deleted)
		if young {
			early.add(e.Deleted.UnixNano(), e.Expires.UnixNano())
		}
		return young
	}
	for _, span := range v.trash.takeDue(now) {
		failed := eachTrashPage(ctx, s, vol, span, func(page []TrashEntry) error {
			if page = slices.DeleteFunc(page, isEarly); len(page) == 0 {
				return nil
			}
			offered := timeSpan{page[0].Deleted.UnixNano(), page[len(page)-1].Deleted.UnixNano()}
			n, err := purge(page)
			if n < len(page) {
				again = append(again, offered)
			}
			return err
		})
		if failed != nil {
			again, err = append(again, span), failed
		}
	}
	v.trash.merge(early)
	v.trash.postpone(again...)
	return err
}

// trashPage is how many entries eachTrashPage reads from one view.
const trashPage = 256

// eachTrashPage calls fn for the removed hard links of a span, and then for its inodes, oldest first.
func eachTrashPage(ctx context.Context, s *Store, vol fsapi.VolumeID, span timeSpan, fn func([]TrashEntry) error) error {
	for _, tab := range []byte{tabRemovedLink, tabTrash} {
		to := be64(volKey(nil, tab, vol), uint64(span.to+1))
		for next := be64(volKey(nil, tab, vol), uint64(span.from)); next != nil; {
			var page []TrashEntry
			from := next
			err := s.View(ctx, vol, func(tx *Tx) (err error) {
				page, next, err = readTrashPage(tx, from, to)
				return err
			})
			if err == nil && len(page) > 0 {
				err = fn(page)
			}
			if err = cmp.Or(err, interrupted(ctx)); err != nil {
				return err
			}
		}
	}
	return nil
}

// readTrashPage reads the first entries in a key range of one of the two tables. next is nil if none remain.
func readTrashPage(tx *Tx, from, to []byte) (page []TrashEntry, next []byte, err error) {
	err = tx.r.Scan(from, to, func(k, v []byte) (_ bool, err error) {
		var e TrashEntry
		switch {
		case len(page) == trashPage:
			next = bytes.Clone(k)
			return false, nil
		case k[0] == tabRemovedLink:
			e, err = decodeRemovedLink(k, v)
		case len(k) != trashKeyLen:
			err = corrupt(k, "bad key")
		default:
			e = TrashEntry{Ino: fsapi.Ino(keyU64(k, volKeyLen+8)), Deleted: timeOf(int64(keyU64(k, volKeyLen)))}
		}
		page = append(page, e)
		return true, err
	})
	if err == nil && from[0] == tabTrash {
		page, err = tx.fillTrash(page)
		slices.Reverse(page)
	}
	return page, next, err
}
