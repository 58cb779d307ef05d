package relay

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// StagingBuffer holds the data that sessions on this node have written, in memory, until the leader has had it
// stored. It never has the only copy: clients retain their writes, so any item may be dropped. It is safe for
// concurrent use.
type StagingBuffer struct {
	mu    sync.Mutex
	limit int64           // in bytes; guarded by mu
	term  uint64          // the current leader's term, or 0 if unknown; guarded by mu
	bytes int64           // guarded by mu
	all   map[uint64]item // guarded by mu
}

// item is the data of one staged call.
type item struct {
	data []byte // immutable
	by   *writer
	term uint64 // the leader's term when the item was staged
	at   time.Time
}

// maxItemAge is the age at which an item is dropped, in case the leader's message that releases it was lost.
const maxItemAge = 10 * time.Minute

// NewStagingBuffer returns an empty buffer with a capacity of limit bytes.
func NewStagingBuffer(limit int64) *StagingBuffer {
	return &StagingBuffer{limit: limit, all: map[uint64]item{}}
}

// put stages a copy of data under a random, non-zero ID. ok is false if the buffer is full. The copy is made
// outside the lock, so concurrent calls may exceed the limit by their size.
func (s *StagingBuffer) put(by *writer, data []byte) (id uint64, ok bool) {
	s.mu.Lock()
	full := s.bytes+int64(len(data)) > s.limit
	s.mu.Unlock()
	if full {
		return 0, false
	}
	data = bytes.Clone(data)
	s.mu.Lock()
	defer s.mu.Unlock()
	for id = rand.Uint64() | 1; s.all[id].data != nil; id = rand.Uint64() | 1 {
	}
	s.all[id] = item{data, by, s.term, time.Now()}
	s.bytes += int64(len(data))
	by.staged.Add(1)
	return id, true
}

// Get returns n bytes of an item, starting at off. The caller must not modify them. It returns fsapi.NotExist
// if the item is gone, and fsapi.Invalid if the range exceeds it.
func (s *StagingBuffer) Get(id uint64, off, n int64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, ok := s.all[id]
	if !ok {
		return nil, fsapi.Errorf(fsapi.NotExist, "this node does not have the data that a client staged: it or the leader was restarted")
	}
	if off < 0 || n < 0 || n > int64(len(i.data))-off {
		return nil, fsapi.Errorf(fsapi.Invalid, "%d bytes from %d, of %d", n, off, len(i.data))
	}
	return i.data[off : off+n], nil
}

// Fetch is like Get, for data that the leader transfers to itself. Staging saved nothing in that case, so the
// handle's next small writes go directly to the leader.
func (s *StagingBuffer) Fetch(id uint64, off, n int64) ([]byte, error) {
	s.mu.Lock()
	by := s.all[id].by
	s.mu.Unlock()
	if by != nil {
		by.fetched.Store(true)
	}
	return s.Get(id, off, n)
}

// Done drops the items that the leader no longer needs.
func (s *StagingBuffer) Done(ids ...uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		s.dropLocked(id)
	}
}

func (s *StagingBuffer) dropLocked(id uint64) {
	if i, ok := s.all[id]; ok {
		s.bytes -= int64(len(i.data))
		i.by.staged.Add(-1)
		delete(s.all, id)
	}
}

// SetTerm records the current leader's term, and must be called periodically. It drops expired items and those of
// earlier terms, which clients send again to the new leader.
func (s *StagingBuffer) SetTerm(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term = max(s.term, term)
	old := time.Now().Add(-maxItemAge)
	for id, i := range s.all {
		if i.term != 0 && i.term < s.term || i.at.Before(old) {
			s.dropLocked(id)
		}
	}
}

// Resize changes the capacity, in bytes. It drops no item.
func (s *StagingBuffer) Resize(limit int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit = limit
}
