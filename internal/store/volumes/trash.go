package volumes

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
)

// The trash has no counter. It is scanned on demand and in the background, for at most 1/trashShare of the
// time, and only if it has changed (D26).
const (
	trashShare       = 50
	trashMinInterval = 2 * time.Second // between scans
	trashMaxAge      = 24 * time.Hour  // of a result; repairs and replication can resize an entry unnoticed
	trashWait        = 300 * time.Millisecond
	trashPage        = 1000
)

// TrashUsage measures the trash of all volumes. Safe for concurrent use.
type TrashUsage struct {
	o       *Options
	volumes *Table

	mu       sync.Mutex
	last     api.Kept      // guarded by mu
	nonEmpty []string      // see Volumes; guarded by mu
	next     time.Time     // earliest start of the next scan; guarded by mu
	seen     trashState    // before the last complete scan; guarded by mu
	seenAt   time.Time     // guarded by mu
	busy     chan struct{} // closed when the running scan ends; nil: none runs; guarded by mu
}

// trashState changes with the entries of the trash, and with the volumes.
type trashState struct {
	writes  uint64
	volumes string
}

func (t *TrashUsage) state() trashState {
	s := trashState{writes: t.o.Meta.Trackers().TrashWrites()}
	for _, v := range t.volumes.All() {
		s.volumes += fmt.Sprintln(v.ID, v.Name())
	}
	return s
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
	return t.nonEmpty
}

// refresh starts a scan if one is due. It returns a channel that closes when the running scan ends, or nil.
func (t *TrashUsage) refresh() chan struct{} {
	state, now := t.state(), t.o.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	current := state == t.seen && now.Sub(t.seenAt).Abs() < trashMaxAge && !t.o.Follower // a follower does not count trash writes
	if t.busy == nil && t.o.Context() != nil && !now.Before(t.next) && !current {
		busy := make(chan struct{})
		t.busy = busy
		t.o.Go(func() { t.count(t.o.Context(), state, busy) })
	}
	return t.busy
}

// Current is like Cached, but waits briefly for a running scan.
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

func (t *TrashUsage) count(ctx context.Context, state trashState, busy chan struct{}) {
	begun := t.o.Clock.Now()
	sum, full, err := t.sum(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		t.last, t.nonEmpty, t.seen, t.seenAt = sum, full, state, begun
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
