package dir

import (
	"sync/atomic"
	"time"
)

const (
	// maxSmallBlob is the size in bytes up to which a blob's commit has priority over other writes.
	maxSmallBlob = 8 << 20
	// slowCommit is how long such a commit runs before other writes are throttled. Fast disks never reach it.
	slowCommit = 200 * time.Millisecond
	// shortWrite is the maximum size of a throttled write, a multiple of osfs.DirectAlign.
	shortWrite = 512 << 10
)

// commitPriority limits the latency of small commits on a slow disk. A commit is a chain of about ten dependent
// requests, each of which would queue behind a large write from every bulk copy. While a small commit is slow,
// bulk writes are split up and issued one at a time, which keeps the queue short and the disk busy. The zero
// value is ready to use. It is safe for concurrent use.
type commitPriority struct{ current atomic.Pointer[urgentCommit] }

type urgentCommit struct {
	writing chan struct{} // capacity 1: held by the write that runs
	done    chan struct{}
}

// beginCommit registers a commit of size bytes. The caller must call end when the commit has finished.
func (p *commitPriority) beginCommit(size int64) (end func()) {
	if size > maxSmallBlob {
		return func() {}
	}
	done := make(chan struct{})
	timer := time.AfterFunc(slowCommit, func() {
		c := &urgentCommit{writing: make(chan struct{}, 1), done: make(chan struct{})}
		if p.current.CompareAndSwap(nil, c) {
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

// writeSize returns how many of n bytes to write in one request.
func (p *commitPriority) writeSize(n int) int {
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
