package local

import "sync"

// fairMutex is a first-in, first-out mutex that may be held for as long as drive I/O takes, so that
// a goroutine that locks it again and again cannot starve others. Waiting for it lets the clock of
// a synctest bubble advance, which waiting for a sync.Mutex does not. The zero value is unlocked.
type fairMutex struct {
	mu      sync.Mutex
	held    bool            // guarded by mu
	waiters []chan struct{} // each is closed to hand over the mutex; guarded by mu
}

// Lock waits behind all earlier callers.
func (t *fairMutex) Lock() {
	t.mu.Lock()
	if !t.held {
		t.held = true
		t.mu.Unlock()
		return
	}
	granted := make(chan struct{})
	t.waiters = append(t.waiters, granted)
	t.mu.Unlock()
	<-granted
}

// TryLock takes the mutex if it is free.
func (t *fairMutex) TryLock() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held {
		return false
	}
	t.held = true
	return true
}

// Unlock hands the mutex to the longest waiter.
func (t *fairMutex) Unlock() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.held {
		panic("local: unlock of an unlocked fairMutex")
	}
	if len(t.waiters) == 0 {
		t.held, t.waiters = false, nil
		return
	}
	close(t.waiters[0])
	t.waiters = t.waiters[1:]
}
