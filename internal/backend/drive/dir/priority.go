package dir

import (
	"sync/atomic"
	"time"
)

const (
	// maxSmallBlob is the size in bytes up to which a blob's commit goes before the writes of other blobs.
	maxSmallBlob = 8 << 20
	// slowCommit is how long such a commit runs before they make room for it. On a fast disk they never do.
	slowCommit = 200 * time.Millisecond
	// shortWrite is the most bytes of one write meanwhile, a multiple of osfs.DirectAlign.
	shortWrite = 512 << 10
)

// commitPriority keeps a slow disk's queue short for the commit of a small blob. That is a chain of about ten requests,
// each of which would wait behind a block of every copy. Writes are then short and go one at a time, so the disk stays
// busy. The zero value is ready. Safe for concurrent use.
type commitPriority struct{ current atomic.Pointer[urgentCommit] }

type urgentCommit struct {
	writing chan struct{} // capacity 1: held by the write that runs
	done    chan struct{}
}

// beginCommit announces the commit of size bytes, until end is called.
func (p *commitPriority) beginCommit(size int64) (end func()) {
	if size > maxSmallBlob {
		return func() {}
	}
	done := make(chan struct{})
	timer := time.AfterFunc(slowCommit, func() {
		if c := (&urgentCommit{make(chan struct{}, 1), make(chan struct{})}); p.current.CompareAndSwap(nil, c) {
			<-done
			p.current.Store(nil)
			close(c.done)
		}
	})
	return func() {
		timer.Stop()
		close(done)
	}
}

// piece returns how many of n bytes to write in one request.
func (p *commitPriority) piece(n int) int {
	if p.current.Load() != nil {
		return min(n, shortWrite)
	}
	return n
}

// beginWrite waits until a write may run, at most until the urgent commit ends. The caller holds no lock, and calls end.
func (p *commitPriority) beginWrite() (end func()) {
	if c := p.current.Load(); c != nil {
		select {
		case c.writing <- struct{}{}:
			return func() { <-c.writing }
		case <-c.done:
		}
	}
	return func() {}
}
