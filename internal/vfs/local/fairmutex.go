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
func (m *fairMutex) Lock() {
	m.mu.Lock()
	if !m.held {
		m.held = true
		m.mu.Unlock()
		return
	}
	granted := make(chan struct{})
	m.waiters = append(m.waiters, granted)
	m.mu.Unlock()
	<-granted
}

// TryLock takes the mutex if it is free.
func (m *fairMutex) TryLock() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.held {
		return false
	}
	m.held = true
	return true
}

// Unlock hands the mutex to the longest waiter.
func (m *fairMutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.held {
		panic("local: unlock of an unlocked fairMutex")
	}
	if len(m.waiters) == 0 {
		m.held, m.waiters = false, nil
		return
	}
	close(m.waiters[0])
	m.waiters = m.waiters[1:]
}
