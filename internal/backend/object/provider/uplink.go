package provider

import (
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
)

const (
	// maxSmallUpload is the size in bytes up to which an upload has priority over those of more than twice its size.
	maxSmallUpload = 8 << 20
	// yieldAfter is for how long a small upload runs before others yield to it. On a fast line they never do.
	yieldAfter = 200 * time.Millisecond
	// yieldFactor ends the priority of an upload once larger ones have sent this multiple of its size: it then waits for the
	// provider, not for the line.
	yieldFactor = 4
	// maxYield bounds one pause, so that no provider takes the connection for idle.
	maxYield = 2 * time.Second
)

// uplink shares bandwidth among the uploads of a Store. TCP and the Pacer divide it equally, so a small commit
// that competes with nine segments would get a tenth. While a small upload runs, all larger ones but the oldest
// therefore pause. The small one gets half of the bandwidth, and the link is never idle. The zero value is
// ready, and is safe for concurrent use.
type uplink struct {
	mu      sync.Mutex
	uploads []*uploadAttempt // oldest first; guarded by mu
	changed chans.Broadcast  // notified when an upload that yields may be able to go on
}

// join adds an attempt until leave is called. background means that no client waits for it.
func (u *uplink) join(s *uploadAttempt, background bool) (leave func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if s.size <= maxSmallUpload && !background {
		s.priorityFrom, s.priorityBytes = time.Now().Add(yieldAfter), yieldFactor*s.size
	}
	u.uploads = append(u.uploads, s)
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.uploads = slices.DeleteFunc(u.uploads, func(o *uploadAttempt) bool { return o == s })
		u.changed.Notify()
	}
}

// precedes reports whether s has priority over o. REQUIRES uplink.mu.
func (s *uploadAttempt) precedes(o *uploadAttempt) bool {
	return s.priorityBytes > 0 && 2*s.size < o.size
}

// yield blocks while s must leave the line to a smaller upload, for at most maxYield, or until its attempt ends.
func (u *uplink) yield(s *uploadAttempt) {
	changed := u.blocked(s)
	if changed == nil {
		return
	}
	for timeout := time.After(maxYield); changed != nil; changed = u.blocked(s) {
		select {
		case <-changed:
		case <-timeout:
			return
		case <-s.ctx.Done():
			return
		}
	}
}

// blocked returns a channel to wait on, or nil if s may send.
func (u *uplink) blocked(s *uploadAttempt) <-chan struct{} {
	u.mu.Lock()
	defer u.mu.Unlock()
	older := u.uploads[:max(slices.Index(u.uploads, s), 0)]
	for _, small := range u.uploads {
		if small.precedes(s) && !time.Now().Before(small.priorityFrom) &&
			slices.ContainsFunc(older, func(o *uploadAttempt) bool { return small.precedes(o) && o.left.Load() > 0 }) {
			return u.changed.Next()
		}
	}
	return nil
}

// charge records that s has sent n bytes.
func (u *uplink) charge(s *uploadAttempt, n int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	changed := s.left.Load() <= 0
	for _, small := range u.uploads {
		if small.precedes(s) {
			small.priorityBytes -= n
			changed = changed || small.priorityBytes <= 0
		}
	}
	if changed {
		u.changed.Notify()
	}
}
