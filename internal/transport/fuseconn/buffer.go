package fuseconn

import (
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// requestBuffer holds one request of any size, and then its reply.
type requestBuffer []byte

// The data of a WRITE and of a reply starts at a page boundary, where copying is fastest. Headers and structs precede it.
const (
	dataOffset    = 4096
	requestOffset = dataOffset - (inHeaderSize + 40) // struct fuse_write_in has 40 bytes
	maxXattr      = 64 << 10
)

// residentBytes covers every request but a large WRITE, which a crash may fail anyway. The rest takes no memory until it is used.
const residentBytes = dataOffset + 128<<10

// newRequestBuffer returns a buffer whose start is in memory. A killed process can still take a request from the queue, but gets no
// more pages. If the copy needs one, the kernel fails the request with EIO instead of keeping it for the next process.
func newRequestBuffer(size, page int) *requestBuffer {
	b := make(requestBuffer, size)
	for i := 0; i < min(size, residentBytes); i += page {
		b[i] = 1
	}
	return &b
}

func (b requestBuffer) requestSpace() []byte { return b[requestOffset:] }

// message returns the request after n bytes were read.
func (b requestBuffer) message(n int) []byte { return b[requestOffset : requestOffset+n] }

func (b requestBuffer) replySpace() []byte { return b[dataOffset:] }

// bufferPool recycles request buffers, with a soft limit on how many are in use. Safe for concurrent use.
type bufferPool struct {
	inUse     chan struct{} // semaphore
	overLimit atomic.Int32  // buffers in use without a slot in inUse
	spare     atomic.Int32  // buffers beyond the limit that were returned since a slot was last free
	free      *sync.Pool
}

// maxBufferWait is how long the limit delays the next request.
const maxBufferWait = time.Second

func newBufferPool(maxWrite int, maxMemory int64) bufferPool {
	page := unix.Getpagesize()
	size := dataOffset + max((maxWrite+page-1)/page*page, maxXattr+page)
	return bufferPool{
		inUse: make(chan struct{}, max(1, maxMemory/int64(size))),
		free:  &sync.Pool{New: func() any { return newRequestBuffer(size, page) }},
	}
}

// get returns a buffer. At the limit it waits, but then exceeds the limit to avoid a deadlock: all running requests may
// be waiting for the next one, such as an unlock or an interrupt.
func (b *bufferPool) get() *requestBuffer {
	select {
	case b.inUse <- struct{}{}:
	default:
		b.awaitSlot()
	}
	return b.free.Get().(*requestBuffer)
}

func (b *bufferPool) awaitSlot() {
	// All slots may wait for an outage to end. Other requests must not take a second each meanwhile.
	if n := b.spare.Load(); n > 0 && b.spare.CompareAndSwap(n, n-1) {
		b.overLimit.Add(1)
		return
	}
	select {
	case b.inUse <- struct{}{}:
	case <-time.After(maxBufferWait):
		b.overLimit.Add(1)
	}
}

func (b *bufferPool) put(r *requestBuffer) {
	b.free.Put(r)
	for n := b.overLimit.Load(); n > 0; n = b.overLimit.Load() {
		if b.overLimit.CompareAndSwap(n, n-1) {
			b.spare.Add(1)
			return
		}
	}
	b.spare.Store(0)
	<-b.inUse
}
