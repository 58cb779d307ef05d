package vfs

import (
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Watchers is a set of FS.Watch callbacks. The zero value is empty. Safe for concurrent use.
type Watchers struct {
	count atomic.Int32
	mu    sync.RWMutex
	fns   map[int]func(fsapi.Change) // guarded by mu
	next  int                        // guarded by mu
}

// Add registers fn. Once stop has returned, fn is not called again.
func (w *Watchers) Add(fn func(fsapi.Change)) (stop func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fns == nil {
		w.fns = map[int]func(fsapi.Change){}
	}
	id := w.next
	w.next++
	w.fns[id] = fn
	w.count.Add(1)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if _, ok := w.fns[id]; ok {
			delete(w.fns, id)
			w.count.Add(-1)
		}
	}
}

// Notify calls the watchers for each change.
func (w *Watchers) Notify(changes ...fsapi.Change) {
	if w.count.Load() == 0 {
		return
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	for _, c := range changes {
		for _, fn := range w.fns {
			fn(c)
		}
	}
}
