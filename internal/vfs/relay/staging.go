package relay

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// StagingBuffer has what sessions on this machine wrote, until the leader has had it stored. What is lost with it their clients have still.
// Safe for concurrent use.
type StagingBuffer struct {
	mu    sync.Mutex
	most  int64           // guarded by mu
	term  uint64          // of the leader that may ask for it; guarded by mu
	bytes int64           // guarded by mu
	all   map[uint64]item // guarded by mu
}

// item is what one call wrote.
type item struct {
	data []byte // nobody changes it
	by   *writer
	term uint64 // of the leader that knew of it
	at   time.Time
}

// stagedTime is after how long an item is dropped: the leader's word that it is needed no more may have been lost.
const stagedTime = 10 * time.Minute

// NewStagingBuffer makes a staging buffer for some bytes.
func NewStagingBuffer(most int64) *StagingBuffer {
	return &StagingBuffer{most: most, all: map[uint64]item{}}
}

// put takes a copy of data; ok is false where there is no room.
func (s *StagingBuffer) put(by *writer, data []byte) (id uint64, ok bool) {
	s.mu.Lock()
	full := s.bytes+int64(len(data)) > s.most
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

// Get is n bytes from off of what there is by an id. They must not be changed. fsapi.NotExist; fsapi.Invalid for a range that
// it does not have.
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

// Fetch is Get for bytes that go to the leader after all. Their writer's small writes go there at once from now on.
func (s *StagingBuffer) Fetch(id uint64, off, n int64) ([]byte, error) {
	s.mu.Lock()
	by := s.all[id].by
	s.mu.Unlock()
	if by != nil {
		by.fetched.Store(true)
	}
	return s.Get(id, off, n)
}

// Done drops what the leader needs no more.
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

// Lead says which leader there is, and is to be called now and then. What an older one knew of, clients write again.
func (s *StagingBuffer) Lead(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term = max(s.term, term)
	old := time.Now().Add(-stagedTime)
	for id, i := range s.all {
		if i.term != 0 && i.term < s.term || i.at.Before(old) {
			s.dropLocked(id)
		}
	}
}

// Resize changes how many bytes it takes. What it has stays.
func (s *StagingBuffer) Resize(most int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.most = most
}
