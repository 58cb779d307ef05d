package upkeep

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// segmentLocks prevents the parts of a segment from being deleted while others are written. Without it, a part that is
// not recorded yet would look like an orphan, and a writer could mistake a part that is about to be deleted for its
// own. A segment has any number of writers or one deleter. Safe for concurrent use.
type segmentLocks struct {
	mu sync.Mutex
	m  map[fsapi.SegmentID]*segmentLock // guarded by mu
}

type segmentLock struct {
	writers  int
	deleting chan struct{} // closed when the deleter unlocks; nil if there is no deleter
}

func newSegmentLocks() *segmentLocks { return &segmentLocks{m: make(map[fsapi.SegmentID]*segmentLock)} }

// lockForWrite registers the caller as a writer of the segment, after waiting for any deleter.
func (sl *segmentLocks) lockForWrite(ctx context.Context, id fsapi.SegmentID) (unlock func(), err error) {
	for {
		sl.mu.Lock()
		l := sl.m[id]
		if l == nil {
			l = &segmentLock{}
			sl.m[id] = l
		}
		deleting := l.deleting // the deleter resets the field
		if deleting == nil {
			l.writers++
			sl.mu.Unlock()
			return func() { sl.unlockWrite(id) }, nil
		}
		sl.mu.Unlock()
		select {
		case <-deleting:
		case <-ctx.Done():
			return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the deletion of parts of segment "+id.String())
		}
	}
}

func (sl *segmentLocks) unlockWrite(id fsapi.SegmentID) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if sl.m[id].writers--; sl.m[id].writers == 0 {
		delete(sl.m, id)
	}
}

// tryUpgradeToDelete lets the only writer of a segment delete parts; new writers wait. Release this lock before the
// write lock.
func (sl *segmentLocks) tryUpgradeToDelete(id fsapi.SegmentID) (unlock func(), ok bool) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	l := sl.m[id]
	if l.writers > 1 || l.deleting != nil {
		return nil, false
	}
	done := make(chan struct{})
	l.deleting = done
	return func() {
		sl.mu.Lock()
		defer sl.mu.Unlock()
		l.deleting = nil
		close(done)
	}, true
}

// tryLockForDelete lets the caller delete parts of a segment. It fails if the segment is locked.
func (sl *segmentLocks) tryLockForDelete(id fsapi.SegmentID) (unlock func(), ok bool) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if sl.m[id] != nil {
		return nil, false
	}
	done := make(chan struct{})
	sl.m[id] = &segmentLock{deleting: done}
	return func() {
		sl.mu.Lock()
		defer sl.mu.Unlock()
		delete(sl.m, id)
		close(done)
	}, true
}
