package limit

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
)

// slots is a semaphore with a FIFO queue for each class of calls. Background calls are admitted first, but
// never hold more than their share of the slots.
type slots struct {
	mu sync.Mutex
	// All below is guarded by mu.
	free           int
	backgroundFree int          // unused part of the background share
	waiting        [2][]*waiter // by class
}

// waiter is a queued call.
type waiter struct {
	admitted chan struct{} // closed on admission
}

// Classes of calls.
const (
	foreground = 0
	background = 1
)

func classOf(ctx context.Context) int {
	if drive.IsBackground(ctx) {
		return background
	}
	return foreground
}

func newSlots(n, share int) *slots { return &slots{free: n, backgroundFree: max(n*share/100, 1)} }

// take waits for a slot. A nil *slots imposes no limit.
func (s *slots) take(ctx context.Context) (leave func(), err error) {
	if s == nil {
		return func() {}, ctx.Err()
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	class := classOf(ctx)
	leave = func() { s.leave(class) }
	me := &waiter{admitted: make(chan struct{})}
	s.mu.Lock()
	s.waiting[class] = append(s.waiting[class], me)
	s.admit()
	s.mu.Unlock()
	select {
	case <-me.admitted:
		return leave, nil
	case <-ctx.Done():
	}
	if !s.dequeue(class, me) { // admitted in the meantime
		leave()
	}
	return nil, ctx.Err()
}

// dequeue removes a waiter from its queue, and reports whether it was still queued.
func (s *slots) dequeue(class int, me *waiter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, other := range s.waiting[class] {
		if other == me {
			s.waiting[class] = append(s.waiting[class][:i:i], s.waiting[class][i+1:]...)
			return true
		}
	}
	return false
}

func (s *slots) leave(class int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free++
	if class == background {
		s.backgroundFree++
	}
	s.admit()
}

// admit hands out the free slots: first to background calls, up to their share, and then to foreground calls.
// Requires mu.
func (s *slots) admit() {
	for s.free > 0 && s.backgroundFree > 0 && len(s.waiting[background]) > 0 {
		s.backgroundFree--
		s.admitNext(background)
	}
	for s.free > 0 && len(s.waiting[foreground]) > 0 {
		s.admitNext(foreground)
	}
}

func (s *slots) admitNext(class int) {
	s.free--
	close(s.waiting[class][0].admitted)
	s.waiting[class] = s.waiting[class][1:]
}
