package volumes

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
)

// The trash has no counter. It is scanned on demand and in the background, for at most 1/trashShare of the
// time.
const (
	trashShare       = 50
	trashMinInterval = 2 * time.Second // between scans
	trashWait        = 300 * time.Millisecond
	trashPage        = 1000
)

// TrashUsage measures the trash of all volumes. Safe for concurrent use.
type TrashUsage struct {
	o       *Options
	volumes *Table

	mu   sync.Mutex
	last api.Kept      // guarded by mu
	full []string      // see Volumes; guarded by mu
	next time.Time     // earliest start of the next scan; guarded by mu
	busy chan struct{} // closed when the running scan ends; nil: none runs; guarded by mu
}

// Cached returns the result of the last scan without waiting, and starts another if one is due.
func (t *TrashUsage) Cached() api.Kept {
	t.refresh()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// Volumes returns the volumes whose trash had data at the last scan; "" is the default one.
func (t *TrashUsage) Volumes() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.full
}

// refresh starts a scan if one is due. It returns a channel that closes when the running scan ends, or nil.
func (t *TrashUsage) refresh() chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.busy == nil && t.o.Context() != nil && !t.o.Clock.Now().Before(t.next) {
		busy := make(chan struct{})
		t.busy = busy
		t.o.Go(func() { t.count(t.o.Context(), busy) })
	}
	return t.busy
}

// Current is Cached, but waits briefly for a running scan.
func (t *TrashUsage) Current(ctx context.Context) api.Kept {
	if busy := t.refresh(); busy != nil {
		select {
		case <-busy:
		case <-ctx.Done():
		case <-t.o.Clock.After(trashWait):
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

func (t *TrashUsage) count(ctx context.Context, busy chan struct{}) {
	begun := t.o.Clock.Now()
	sum, full, err := t.sum(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		t.last, t.full = sum, full
	} else if ctx.Err() == nil {
		t.o.Log.Warn("cannot measure the trash", "err", err)
	}
	now := t.o.Clock.Now()
	t.next = now.Add(max(trashMinInterval, trashShare*now.Sub(begun)))
	t.busy = nil
	close(busy)
}

func (t *TrashUsage) sum(ctx context.Context) (sum api.Kept, full []string, err error) {
	for _, v := range t.volumes.All() {
		before := sum.Bytes
		var last *meta.TrashEntry
		for more := true; more; {
			err = t.o.Meta.View(ctx, v.ID, func(tx *meta.Tx) error {
				page, err := tx.ListTrash(last, trashPage)
				for i := range page {
					sum.Count++
					sum.Bytes += page[i].Attr.Used
				}
				if more = len(page) == trashPage; more {
					last = &page[len(page)-1]
				}
				return err
			})
			if err != nil {
				return sum, nil, err
			}
		}
		if def, _ := t.volumes.Get(""); sum.Bytes > before && v == def {
			full = append(full, "")
		} else if sum.Bytes > before {
			full = append(full, v.Name())
		}
	}
	return sum, full, nil
}
