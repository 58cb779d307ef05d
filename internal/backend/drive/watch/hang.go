package watch

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// hangAfter is how long a probe may go unanswered. It allows for a handshake on a saturated link.
	hangAfter = 10 * time.Second
	// hangProbePause follows an answered probe, since requests may be billed.
	hangProbePause = 30 * time.Second
)

// hangDetector distinguishes a hung bucket from a slow one, sooner than the minute that calls take to time out. It
// keeps at most one probe in flight, and any response from the drive restarts the wait of hangAfter.
type hangDetector struct {
	reads     atomic.Int64 // in flight, by clients that have no other copy
	responses atomic.Int64 // counts the calls that were answered or made progress

	mu sync.Mutex
	// All below is guarded by mu.
	seen        int64     // responses at silentSince
	silentSince time.Time // zero unless a probe is in flight
	nextProbe   time.Time
}

// Hangs reports whether the calls in flight are waiting in vain. That is so if the drive is unreachable, or if it
// has Options.Metered and has answered nothing for hangAfter, not even a probe. If onlyForReads is set, Hangs
// returns false unless a client's read depends on the drive.
//
// Hangs starts the probe and does not block, so call it repeatedly, and only while a call is overdue.
func (d *Drive) Hangs(onlyForReads bool) bool {
	h := &d.hang
	if onlyForReads && h.reads.Load() == 0 {
		return false
	}
	if s := d.Status(); s.State != Online {
		return fsapi.FailureOf(s.LastErr) == fsapi.FailureUnavailable
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now, responses := time.Now(), h.responses.Load()
	switch {
	case h.silentSince.IsZero():
		if !d.opts.Metered || now.Before(h.nextProbe) { // a disk may just be spinning up
			return false
		}
		go d.probeForHang()
	case responses == h.seen:
		return now.Sub(h.silentSince) >= hangAfter
	}
	h.seen, h.silentSince = responses, now
	return false
}

func (d *Drive) probeForHang() {
	err := d.Probe(d.open)
	h := &d.hang
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.silentSince = (time.Time{}); fsapi.FailureOf(err) != fsapi.FailureUnavailable {
		h.nextProbe = time.Now().Add(hangProbePause)
	}
}
