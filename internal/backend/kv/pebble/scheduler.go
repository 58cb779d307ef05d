package pebble

import "github.com/cockroachdb/pebble/v2"

// scheduler is Pebble's default compaction scheduler without its timer, which wakes the process ten times a second for
// each database. The timer only notices that a further compaction is allowed, and flushes report that, too.
type scheduler struct{ pebble.CompactionScheduler }

// newScheduler returns the scheduler for one call of pebble.Open.
func newScheduler() scheduler {
	return scheduler{pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()}
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. Returning a free slot starts the compactions
// that wait. That takes the database's lock, which the caller holds. Nothing is granted after the database has closed.
func (s scheduler) UpdateGetAllowedWithoutPermission() {
	go func() {
		if ok, slot := s.TrySchedule(); ok {
			slot.Done()
		}
	}()
}
