package stream

import (
	"sync"
	"sync/atomic"
)

// maxIdle limits the idle goroutines that a WorkerPool keeps.
const maxIdle = 64

// Crew runs functions concurrently on reusable goroutines. Reuse saves growing a new stack, which is a large
// part of the cost of a short request. The pool does not limit concurrency. It is safe for concurrent use.
type Crew struct {
	work chan func()
	idle atomic.Int32
	all  sync.WaitGroup
	once sync.Once
}

// NewCrew returns an empty pool. Call Close to release its goroutines.
func NewCrew() *Crew { return &Crew{work: make(chan func())} }

// Do runs f on an idle goroutine, or on a new one. It never blocks, and must not be called after Close.
func (c *Crew) Do(f func()) {
	select {
	case c.work <- f:
	default:
		c.all.Go(func() { c.run(f) })
	}
}

func (c *Crew) run(f func()) {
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

// End stops the idle goroutines and waits for all running functions.
func (c *Crew) End() {
	c.once.Do(func() { close(c.work) })
	c.all.Wait()
}
