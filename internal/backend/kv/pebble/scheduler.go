package pebble

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// scheduler limits the compactions of one database as Pebble's default scheduler does, but without its timer, which
// wakes the process ten times a second. The timer only notices that a further compaction is allowed, and flushes report
// that, too.
//
// Lock order: granting, the database's lock, mu.
type scheduler struct {
	db pebble.DBForCompaction

	granting chan struct{} // a lock, held by grant. Waiting for a sync.Mutex would stop the simulated time of tests

	mu      sync.Mutex
	running int  // compactions that hold a slot
	closed  bool // nothing is granted any more
}

var _ pebble.CompactionScheduler = (*scheduler)(nil)

// newScheduler returns the scheduler for one call of pebble.Open.
func newScheduler() *scheduler { return &scheduler{granting: make(chan struct{}, 1)} }

// Register implements pebble.CompactionScheduler.
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) { s.db = db }

// Unregister implements pebble.CompactionScheduler. When it returns, the database is no longer called.
func (s *scheduler) Unregister() {
	s.granting <- struct{}{}
	defer func() { <-s.granting }()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

// TrySchedule implements pebble.CompactionScheduler.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.hasSlotLocked() {
		return false, nil
	}
	s.running++
	return true, s
}

func (s *scheduler) hasSlotLocked() bool {
	return !s.closed && s.running < s.db.GetAllowedWithoutPermission()
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. The caller holds the database's lock, which
// grant needs.
func (s *scheduler) UpdateGetAllowedWithoutPermission() { go s.grant() }

// Done implements pebble.CompactionGrantHandle.
func (s *scheduler) Done() {
	s.addRunning(-1)
	s.grant()
}

// grant starts the waiting compactions for which there is a slot.
func (s *scheduler) grant() {
	s.granting <- struct{}{}
	defer func() { <-s.granting }()
	for s.hasSlot() {
		if waiting, _ := s.db.GetWaitingCompaction(); !waiting {
			return
		}
		if started := s.db.Schedule(s); !started {
			return
		}
		s.addRunning(1)
	}
}

func (s *scheduler) hasSlot() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasSlotLocked()
}

func (s *scheduler) addRunning(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running += n
}

// Started, MeasureCPU and CumulativeStats implement pebble.CompactionGrantHandle. The limit needs none of them.
func (*scheduler) Started()                                          {}
func (*scheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
