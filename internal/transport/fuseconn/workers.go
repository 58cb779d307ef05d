package fuseconn

import (
	"runtime"
	"sync/atomic"
	"time"
)

// workerPool sizes the set of goroutines that read and serve requests, so that a blocked request never stalls the
// others for long.
//
// One worker is fastest while requests are served from memory: the kernel wakes readers in rotation, and a wake-up
// costs more than such a request. But a request may block on a disk or on a later request. So the last idle worker
// starts another before it serves a request that is expected to be slow. If all workers block unexpectedly, the monitor
// adds more. Surplus workers exit after a request.
type workerPool struct {
	size         atomic.Int32
	idle         atomic.Int32
	requests     atomic.Uint64 // total received
	slowRequests atomic.Uint64 // of these, expected to be slow

	fastWindows int         // windows since the last slow request; used by the monitor only
	slow        atomic.Bool // requests were slow on average in the last window
	maxIdle     atomic.Int32
	minSize     atomic.Int32  // grows under CPU-bound load
	saturated   chan struct{} // capacity 1: wakes the monitor when no worker is idle
}

func (c *Conn) startWorkers(n int) {
	c.workers.size.Add(int32(n))
	c.workers.idle.Add(int32(n))
	for range n {
		c.spawn(c.runWorker)
	}
}

// markBusy records that a worker has received a request. If that may be slow, it makes sure that another worker is idle.
func (c *Conn) markBusy(slow bool) {
	w := &c.workers
	w.requests.Add(1)
	idle := w.idle.Add(-1)
	if slow = slow || w.slow.Load(); slow {
		w.slowRequests.Add(1)
	}
	if idle > 0 {
		return
	}
	if slow {
		w.maxIdle.Store(2)
		c.startWorkers(1)
	}
	select {
	case w.saturated <- struct{}{}:
	default:
	}
}

// tryRetire removes the calling worker from the pool if it is surplus, and reports whether it did.
func (w *workerPool) tryRetire() bool {
	for idle := w.idle.Load(); idle > w.maxIdle.Load() && w.size.Load() > w.minSize.Load(); idle = w.idle.Load() {
		if w.idle.CompareAndSwap(idle, idle-1) {
			w.size.Add(-1)
			return true
		}
	}
	return false
}

// Sampling intervals of the monitor. A sample costs as much as several requests, so the interval grows while the
// workers make progress.
const (
	minSampleInterval  = 500 * time.Microsecond
	maxSampleInterval  = 4 * time.Millisecond
	slowSampleInterval = 8 * time.Millisecond // while requests are slow, when a worker is always idle anyway
	// samplesPerWindow is how many samples precede a decision on the pool's size.
	samplesPerWindow = 16
	// fastWindowsToShrink is how many windows without a slow request reset maxIdle.
	fastWindowsToShrink = 8
	// slowLatency is the mean latency above which requests count as blocking rather than CPU-bound.
	slowLatency = 100 * time.Microsecond
)

// runMonitor resizes the pool. It sleeps as long as some worker is always idle.
func (c *Conn) runMonitor() {
	for {
		select {
		case <-c.ending:
			return
		case <-c.workers.saturated:
		}
		for c.monitorWindow() {
		}
	}
}

// monitorWindow samples the pool for one window, and reports whether it was ever saturated.
func (c *Conn) monitorWindow() bool {
	w := &c.workers
	s := windowStats{begin: time.Now(), requestsAtStart: w.requests.Load(), slowAtStart: w.slowRequests.Load(), minIdle: w.idle.Load()}
	interval, requests := minSampleInterval, s.requestsAtStart
	for range samplesPerWindow {
		if w.slow.Load() {
			interval = slowSampleInterval
		}
		select {
		case <-c.ending:
			return false
		case <-time.After(interval):
		}
		interval = min(2*interval, maxSampleInterval)
		before := requests
		requests = w.requests.Load()
		if s.sample(w) == 0 && requests == before { // all workers are blocked
			s.stalled = true
			w.maxIdle.Store(2)
			c.startWorkers(int(w.size.Load()))
			interval = minSampleInterval
		}
	}
	if s.adjustPool(w) {
		c.startWorkers(1)
	}
	return s.minIdle == 0
}

// windowStats accumulates the samples of one window.
type windowStats struct {
	begin           time.Time
	requestsAtStart uint64
	slowAtStart     uint64
	minIdle         int32
	idleSum         int32 // idle workers, summed over the samples
	busySum         int32 // busy workers, likewise
	// stalled is set if a sample found all workers blocked.
	stalled bool
}

// sample records the pool's state and returns the number of idle workers.
func (s *windowStats) sample(w *workerPool) int32 {
	idle := w.idle.Load()
	s.minIdle = min(s.minIdle, idle)
	s.idleSum += idle
	s.busySum += w.size.Load() - idle
	return idle
}

// adjustPool sets the pool's limits from the window's load, and reports whether to start another worker.
func (s *windowStats) adjustPool(w *workerPool) bool {
	served := w.requests.Load() - s.requestsAtStart
	slow := time.Since(s.begin)*time.Duration(s.busySum) > slowLatency*samplesPerWindow*time.Duration(served)
	w.slow.Store(slow)
	if w.fastWindows++; slow || s.stalled || w.slowRequests.Load() != s.slowAtStart {
		w.fastWindows = 0
	}
	if w.fastWindows >= fastWindowsToShrink {
		w.maxIdle.Store(1)
	}
	minSize := w.minSize.Load()
	switch {
	case slow || s.minIdle > 0:
		w.minSize.Store(max(1, minSize-1))
	case 8*s.idleSum < s.busySum && int(minSize) < min(runtime.GOMAXPROCS(0), runtime.NumCPU()):
		w.minSize.Store(minSize + 1)
		return w.size.Load() <= minSize
	}
	return false
}
