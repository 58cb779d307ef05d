package stream

import (
	"sync"
	"sync/atomic"
)

// maxIdle limits the idle goroutines that a WorkerPool keeps.
const maxIdle = 64

// WorkerPool runs functions concurrently on reusable goroutines. Reuse saves growing a new stack, which is a large
// part of the cost of a short request. The pool does not limit concurrency. It is safe for concurrent use.
type WorkerPool struct {
	work chan func()
	idle atomic.Int32
	all  sync.WaitGroup
	once sync.Once
}

// NewWorkerPool returns an empty pool. Call Close to release its goroutines.
func NewWorkerPool() *WorkerPool { return &WorkerPool{work: make(chan func())} }

// Do runs f on an idle goroutine, or on a new one. It never blocks, and must not be called after Close.
func (c *WorkerPool) Do(f func()) {
	select {
	case c.work <- f:
	default:
		c.all.Go(func() { c.run(f) })
	}
}

func (c *WorkerPool) run(f func()) {
	for more := true; more; {
		f()
		if c.idle.Add(1) > maxIdle {
			c.idle.Add(-1)
			return
		}
		f, more = <-c.work
		c.idle.Add(-1)
	}
}

// Close stops the idle goroutines and waits for all running functions.
func (c *WorkerPool) Close() {
	c.once.Do(func() { close(c.work) })
	c.all.Wait()
}
