package history

import (
	"math"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Resolution describes a ring of Keep slots, each of which holds the mean over an interval of Every.
type Resolution struct {
	Every time.Duration
	Keep  int
}

// Resolutions are the default: ten seconds for two hours, two minutes for a day, half an hour
// for a month.
func Resolutions() []Resolution {
	return []Resolution{{10 * time.Second, 720}, {2 * time.Minute, 720}, {30 * time.Minute, 1488}}
}

// maxSeries limits the number of series in a ring. Samples of further series are dropped.
const maxSeries = 512

// Options of Open.
type Options struct {
	FS   osfs.FS
	Path string // of the file
	// Resolutions are from fine to coarse; nil: Resolutions().
	Resolutions []Resolution
}

// Log holds the history of named metrics at several resolutions. Safe for concurrent use.
type Log struct {
	o     Options
	mu    sync.Mutex
	rings []*ring // by resolution; guarded by mu
}

// ring holds a circular buffer for each series at one resolution. Slots without a sample are NaN.
type ring struct {
	Resolution
	last   int64 // number of the newest slot: the time since 1970 divided by Every; 0: none
	seen   int   // samples that this process has added to the newest slot
	values map[string][]float32
}

// Series holds evenly spaced values by metric name. Missing values are NaN.
type Series struct {
	Start  time.Time // of the first value
	Every  time.Duration
	Values map[string][]float32
}

func newRing(r Resolution) *ring { return &ring{Resolution: r, values: map[string][]float32{}} }

// Add records one sample of each metric. If the clock has been set back, it discards the slots after now.
func (l *Log) Add(now time.Time, metrics map[string]float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.rings {
		r.add(now, metrics)
	}
}

// slot returns the buffer index of slot number n.
func (r *ring) slot(n int64) int { return int(n % int64(r.Keep)) }

func (r *ring) add(now time.Time, metrics map[string]float64) {
	n := now.UnixNano() / int64(r.Every)
	if n <= 0 {
		return
	}
	if n < r.last {
		r.clear(n, r.last)
		r.last, r.seen = n, 0
	}
	r.advance(n)
	for name, v := range metrics {
		values := r.values[name]
		if values == nil {
			if len(r.values) >= maxSeries {
				continue
			}
			values = unknown(r.Keep)
			r.values[name] = values
		}
		at := &values[r.slot(n)]
		if math.IsNaN(float64(*at)) || r.seen == 0 {
			*at = float32(v)
		} else {
			*at += (float32(v) - *at) / float32(r.seen+1)
		}
	}
	r.seen++
}

// advance makes n the newest slot, and clears the slots that it reuses.
func (r *ring) advance(n int64) {
	if n == r.last {
		return
	}
	r.clear(r.last, n)
	for name, values := range r.values { // drop expired series, such as those of a removed drive
		if empty(values) {
			delete(r.values, name)
		}
	}
	r.last, r.seen = n, 0
}

// clear resets the slots in the range (after, to] to NaN.
func (r *ring) clear(after, to int64) {
	for i := max(after, to-int64(r.Keep)) + 1; i <= to; i++ {
		for _, values := range r.values {
			values[r.slot(i)] = float32(math.NaN())
		}
	}
}

func unknown(n int) []float32 {
	values := make([]float32, n)
	for i := range values {
		values[i] = float32(math.NaN())
	}
	return values
}

func empty(values []float32) bool {
	for _, v := range values {
		if !math.IsNaN(float64(v)) {
			return false
		}
	}
	return true
}

// Since returns the values from the given time on, at the finest resolution that reaches back that far.
func (l *Log) Since(from time.Time) Series {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.rings[len(l.rings)-1]
	for _, finer := range l.rings {
		if oldest := time.Unix(0, (finer.last-int64(finer.Keep)+1)*int64(finer.Every)); !from.Before(oldest) {
			r = finer
			break
		}
	}
	return r.since(from)
}

func (r *ring) since(from time.Time) Series {
	first := max(from.UnixNano()/int64(r.Every), r.last-int64(r.Keep)+1)
	out := Series{Start: time.Unix(0, first*int64(r.Every)), Every: r.Every, Values: map[string][]float32{}}
	for name, values := range r.values {
		part := make([]float32, 0, max(0, r.last-first+1))
		for i := first; i <= r.last; i++ {
			part = append(part, values[r.slot(i)])
		}
		if !empty(part) {
			out.Values[name] = part
		}
	}
	return out
}
