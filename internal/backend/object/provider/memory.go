package provider

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/chans"
)

const (
	// MaxSinglePut is Traits.MaxSinglePut for providers that bill each part. It is the size of the largest segment.
	MaxSinglePut = 64 << 20
	// DefaultHold is the default size of a Memory in bytes: enough to upload one segment while filling the next.
	DefaultHold = 128 << 20
)

// Memory limits the bytes that stores buffer in order to send a large object in one request. That saves money:
// as a multipart upload, an object of four parts costs six requests. The first part of each object is not
// charged to the limit.
//
// A store that writes alone may use all of the memory. Otherwise each writing store may use an equal share, or
// enough for one object if that is more, while memory is free. A store whose requests hang therefore keeps only
// its share, or the amount that it had before the others began. A store waits only for its own uploads to
// release memory, never for another store, and otherwise falls back to a multipart upload.
//
// Memory is safe for concurrent use.
type Memory struct {
	max int64 // bytes

	mu sync.Mutex
	// All below is guarded by mu.
	reserved int64           // bytes reserved by all stores
	writing  int             // number of stores with writers that may reserve memory
	change   chans.Broadcast // notified by budget.update
}

// NewMemory returns a Memory with a limit of max bytes.
func NewMemory(max int64) *Memory { return &Memory{max: max} }

// budget accounts for one store's use of a Memory. If m is nil, nothing can be reserved. It is safe for
// concurrent use.
type budget struct {
	m         *Memory
	maxObject int64 // size in bytes of the largest object to buffer
	part      int64 // size in bytes of its first part, which needs no reservation

	// All below is guarded by m.mu.
	reserved int64 // bytes
	writers  int   // open writers that may reserve memory
	sending  int   // buffered objects in flight, which release their memory even if they fail
}

// size returns the size in bytes of the largest object to buffer, or 0 if buffering is off.
func (b *budget) size() int64 {
	if b.m == nil || b.m.max == 0 {
		return 0
	}
	return b.maxObject
}

// reserve reserves n bytes, waiting for the store's uploads in flight if necessary. It returns false if ctx
// ends or there is no such upload: writers that waited for each other's buffers would deadlock. m must not be
// nil.
func (b *budget) reserve(ctx context.Context, n int64) bool {
	m := b.m
	for {
		m.mu.Lock()
		if b.fitsLocked(n) {
			b.reserved += n
			m.reserved += n
			m.mu.Unlock()
			return true
		}
		if b.sending == 0 || n > m.max {
			m.mu.Unlock()
			return false
		}
		change := m.change.Next()
		m.mu.Unlock()
		select {
		case <-change:
		case <-ctx.Done():
			return false
		}
	}
}

// fitsLocked reports whether n more bytes fit both the total limit and the store's share. Requires m.mu.
func (b *budget) fitsLocked(n int64) bool {
	share := b.m.max / int64(max(b.m.writing, 1))
	return b.m.reserved+n <= b.m.max && b.reserved+n <= max(share, b.maxObject-b.part)
}

// open registers a writer that may reserve memory.
func (b *budget) open() { b.update(0, 0, 1) }

// close unregisters such a writer.
func (b *budget) close() { b.update(0, 0, -1) }

// release returns n reserved bytes.
func (b *budget) release(n int64) { b.update(-n, 0, 0) }

// send registers the upload of an object with n reserved bytes. done ends it and releases them.
func (b *budget) send(n int64) (done func()) {
	b.update(0, 1, 0)
	return func() { b.update(-n, -1, 0) }
}

func (b *budget) update(held int64, sending, writers int) {
	m := b.m
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	before := b.writers > 0
	b.reserved += held
	m.reserved += held
	b.sending += sending
	b.writers += writers
	switch after := b.writers > 0; {
	case after && !before:
		m.writing++
	case before && !after:
		m.writing--
	}
	m.change.Notify()
}
