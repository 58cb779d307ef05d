package drives

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
)

// At boot, drives may appear after this process has started: the network is not up yet, or a NAS is
// not mounted.
const (
	// arrivalTimeout is how long after a start readers wait for drives that are not open. It equals the
	// time that they wait for one that stops responding.
	arrivalTimeout = bucketCallTimeout
	// restartTimeout replaces it for disks and nodes on a machine that has been up for longer than
	// bootTime: a disk that is missing then is not late, and its readers should learn so.
	restartTimeout = HealthInterval + 2*time.Second
	bootTime       = 10 * time.Minute
	// arrivalInterval is how often waiting readers poll.
	arrivalInterval = 100 * time.Millisecond
)

// arrivals is the period after a start in which readers wait for drives that are not open yet.
type arrivals struct {
	begun time.Time // zero: no drive is expected
	boot  bool      // the machine had just booted then
}

// ExpectArrivals begins the period in which AwaitArrival waits.
func (t *Table) ExpectArrivals() {
	a := arrivals{t.n.Clock.Now(), booting()}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.arrivals = a
}

// booting reports whether the machine started less than bootTime ago. An unknown uptime counts as booting.
func booting() bool {
	text, err := os.ReadFile("/proc/uptime")
	if err != nil {
		return host.Uptime() < bootTime
	}
	var up float64
	_, err = fmt.Sscan(string(text), &up)
	return err != nil || up < bootTime.Seconds()
}

// awaited reports whether readers still wait for a drive at a time after the start. They wait only
// for one that could not be opened yet and is not retired.
func awaited(t *Table, id fsapi.DriveID, after time.Duration, boot bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	rec, why := t.recs[id], t.errs[id]
	if why == nil || refuses(why) || WantedState(rec) == drive.Retired {
		return false
	}
	return after < restartTimeout || after < arrivalTimeout && (boot || rec.Kind == KindBucket)
}

// AwaitArrival returns true when one of the drives is open, and false when none is expected
// any more: the period is over, or the drives refuse this store.
func (t *Table) AwaitArrival(ctx context.Context, drives []fsapi.DriveID) bool {
	t.mu.Lock()
	n, begun, boot := t.n, t.arrivals.begun, t.arrivals.boot
	t.mu.Unlock()
	if begun.IsZero() {
		return false
	}
	for n.Clock.Now().Sub(begun) < arrivalTimeout {
		expected := false
		for _, id := range drives {
			if _, err := t.Set.Drive(id); err == nil {
				return true
			}
			expected = expected || awaited(t, id, n.Clock.Now().Sub(begun), boot)
		}
		if !expected {
			return false
		}
		if clock.Sleep(ctx, n.Clock, arrivalInterval) != nil {
			return false
		}
	}
	return false
}
