package watch

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Op names a class of calls.
type Op int

// The classes. Close does not affect a drive's state.
const (
	Create Op = iota
	Write
	Commit
	Read
	Stat
	List // from one blob to the next
	Delete
	Replace
	Capacity
	Close
	opCount
)

// String is the class's name.
func (o Op) String() string {
	return [...]string{"create", "write", "commit", "read", "stat", "list", "delete", "replace", "measure", "close"}[o]
}

// Buckets of latencies: the n-th counts calls of at most FirstBucket·2^n, the
// last all that took longer.
const (
	Buckets     = 22
	FirstBucket = 64 * time.Microsecond
)

// Stats holds the cumulative metrics of one class of calls.
type Stats struct {
	Calls  int64 // completed or abandoned
	Errors int64 // failed calls, except for NotExist, Exist and cancellation
	Bytes  int64 // read or written
	// Latency is an exponentially weighted moving average with weight 1/8, like TCP's round-trip time (RFC 6298).
	Latency   time.Duration
	Histogram [Buckets]int64 // of latencies
}

// Stats returns the metrics of a class.
func (d *Drive) Stats(o Op) Stats {
	d.ops[o].mu.Lock()
	defer d.ops[o].mu.Unlock()
	return d.ops[o].stats
}

// Ops returns all classes.
func Ops() (ops []Op) {
	for o := range opCount {
		ops = append(ops, o)
	}
	return ops
}

// meter measures a class of calls.
type meter struct {
	mu    sync.Mutex
	stats Stats // guarded by mu
}

func (m *meter) add(took time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.stats
	s.Calls++
	if isDriveError(err) {
		s.Errors++
	}
	if s.Calls == 1 {
		s.Latency = took
	} else {
		s.Latency += (took - s.Latency) / 8
	}
	n := 0
	for limit := FirstBucket; n < Buckets-1 && took > limit; n++ {
		limit *= 2
	}
	s.Histogram[n]++
}

func isDriveError(err error) bool {
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, ErrStalled) {
		return false
	}
	switch fsapi.KindOf(err) {
	case fsapi.NotExist, fsapi.Exist, fsapi.Interrupted:
		return false
	}
	return true
}

func (m *meter) addBytes(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stats.Bytes += int64(n)
}
