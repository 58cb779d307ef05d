package mountstate

import (
	"iter"
	"sync"
	"sync/atomic"
	"unsafe"
)

// Slot is a place in a Table.
type Slot[T any] struct {
	used  atomic.Uint64
	Value T
}

// Table is a set of records of one size. A record appears whole or not at all. Safe for concurrent use.
type Table[T any] struct {
	slots []Slot[T]
	end   *atomic.Uint32 // no slot from this index on has been used

	mu   sync.Mutex
	free []*Slot[T] // below end; guarded by mu
}

func (t *Table[T]) attach(area []byte, end *atomic.Uint32) {
	t.slots, t.end = unsafe.Slice((*Slot[T])(unsafe.Pointer(&area[0])), len(area)/int(unsafe.Sizeof(Slot[T]{}))), end
	for i := range end.Load() {
		if t.slots[i].used.Load() == 0 {
			t.free = append(t.free, &t.slots[i])
		}
	}
}

// Add has fill set a zeroed record, and returns its slot. It returns nil if the table is full.
func (t *Table[T]) Add(fill func(*T)) *Slot[T] {
	s := t.reserve()
	if s != nil {
		s.Value = *new(T)
		fill(&s.Value)
		s.used.Store(1)
	}
	return s
}

func (t *Table[T]) reserve() (s *Slot[T]) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch last := len(t.free) - 1; {
	case last >= 0:
		s, t.free = t.free[last], t.free[:last]
	case int(t.end.Load()) < len(t.slots):
		s = &t.slots[t.end.Add(1)-1]
	}
	return s
}

// Remove frees a slot, which must not be used afterwards.
func (t *Table[T]) Remove(s *Slot[T]) {
	s.used.Store(0)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.free = append(t.free, s)
}

// All yields the slots that are in use.
func (t *Table[T]) All() iter.Seq[*Slot[T]] {
	return func(yield func(*Slot[T]) bool) {
		for i := range t.end.Load() {
			if s := &t.slots[i]; s.used.Load() != 0 && !yield(s) {
				return
			}
		}
	}
}
