package fuseconn

import (
	"slices"
	"sync"
	"sync/atomic"
)

// requestSlot holds the request that one goroutine is serving, and its cancellation state.
type requestSlot struct {
	request
	waitsForLock atomic.Bool // it is the slot of a blocked SETLKW

	mu          sync.Mutex
	currentID   uint64        // 0 while idle; guarded by mu
	interrupted chan struct{} // closed when the request is interrupted; guarded by mu
	closed      bool          // interrupted is closed; guarded by mu
}

// interruptTable delivers FUSE_INTERRUPT to the request that it names, even if that has not started yet. Safe for
// concurrent use.
type interruptTable struct {
	mu    sync.Mutex
	slots []*requestSlot // guarded by mu
	dead  atomic.Bool    // the connection has ended

	// early holds recently interrupted ids, because one worker may handle an interrupt before another has registered
	// the request. Ids are not reused, so stale entries are harmless.
	early [1 << 10]atomic.Uint64
}

// earlyEntry returns the entry of early for an id. Request ids are even.
func (i *interruptTable) earlyEntry(id uint64) *atomic.Uint64 {
	return &i.early[id/2%uint64(len(i.early))]
}

// newSlot registers a slot. The caller must remove it.
func (c *Conn) newSlot() *requestSlot {
	s := &requestSlot{interrupted: make(chan struct{})}
	c.inflight.mu.Lock()
	defer c.inflight.mu.Unlock()
	c.inflight.slots = append(c.inflight.slots, s)
	return s
}

// remove unregisters an idle slot.
func (i *interruptTable) remove(s *requestSlot) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if at := slices.Index(i.slots, s); at >= 0 {
		i.slots = slices.Delete(i.slots, at, at+1)
	}
}

// begin registers the slot's request and returns its cancellation channel.
func (i *interruptTable) begin(s *requestSlot) <-chan struct{} {
	id := s.header().Unique
	s.mu.Lock()
	s.currentID = id
	signal := s.interrupted
	s.mu.Unlock()
	if i.dead.Load() || i.earlyEntry(id).Load() == id {
		s.interrupt(id)
	}
	return signal
}

// end marks the slot as idle.
func (i *interruptTable) end(s *requestSlot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.currentID = 0
	if s.closed {
		s.interrupted, s.closed = make(chan struct{}), false
	}
}

// interrupt interrupts a request if it is the one being served. It reports whether it is.
func (s *requestSlot) interrupt(id uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.currentID != id || id == 0 {
		return false
	}
	if !s.closed {
		close(s.interrupted)
		s.closed = true
	}
	return true
}

// interrupt interrupts a request, now or when it begins.
func (i *interruptTable) interrupt(id uint64) {
	// Store first, or a request that begins now could miss it.
	i.earlyEntry(id).Store(id)
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, s := range i.slots {
		if s.interrupt(id) {
			return
		}
	}
}

// cancelAll interrupts everything that is being served.
func (i *interruptTable) cancelAll() { i.cancel(func(*requestSlot) bool { return true }) }

// cancel interrupts the requests of the matching slots.
func (i *interruptTable) cancel(matches func(*requestSlot) bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, s := range i.slots {
		if !matches(s) {
			continue
		}
		s.mu.Lock()
		id := s.currentID
		s.mu.Unlock()
		s.interrupt(id)
	}
}
