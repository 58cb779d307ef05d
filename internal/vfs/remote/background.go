package remote

import "sync"

// backgroundTasks is a sync.WaitGroup whose Go may be called during or after Wait, as when a handle is closed together
// with its FS. Wait does not cover such a late task, which finds FS.ctx cancelled. Safe for concurrent use.
type backgroundTasks struct {
	mu      sync.Mutex
	waiting bool // guarded by mu
	group   sync.WaitGroup
}

func (b *backgroundTasks) Go(task func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waiting {
		go task()
		return
	}
	b.group.Go(task)
}

func (b *backgroundTasks) Wait() {
	b.mu.Lock()
	b.waiting = true
	b.mu.Unlock()
	b.group.Wait()
}
