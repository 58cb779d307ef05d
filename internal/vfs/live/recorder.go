package live

import (
	"context"
	"math/bits"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Limits of a Recorder.
const (
	// MaxWindow is the longest period that Last can return.
	MaxWindow = 30 * time.Second
	// IdleTimeout is how long a Recorder keeps recording after the last call of Listen.
	IdleTimeout = time.Minute

	maxClients = 256 // per second
	maxFiles   = 512 // per second
	maxDoors   = 32  // per second
)

const cells = int64(MaxWindow/time.Second) + 1

// buckets is the size of a latency histogram. Bucket n counts the calls that took less than 2^n microseconds
// and fit no earlier bucket.
const buckets = 28

// Sum holds the totals of a set of calls.
type Sum struct {
	Calls, Errors int64
	Read, Written int64         // bytes
	Took          time.Duration // of all calls together
}

func (s *Sum) add(o *Sum) {
	s.Calls += o.Calls
	s.Errors += o.Errors
	s.Read += o.Read
	s.Written += o.Written
	s.Took += o.Took
}

// Mean returns the average duration of a call, or 0 if there was none.
func (s *Sum) Mean() time.Duration {
	if s.Calls == 0 {
		return 0
	}
	return s.Took / time.Duration(s.Calls)
}

// Histogram is a Sum with a latency histogram.
type Histogram struct {
	Sum
	took [buckets]int64
}

func (s *Histogram) add(o *Sum, bucket int) {
	s.Sum.add(o)
	s.took[bucket] += o.Calls
}

func (s *Histogram) merge(o *Histogram) {
	s.Sum.add(&o.Sum)
	for i, n := range o.took {
		s.took[i] += n
	}
}

// Quantile returns the q-quantile of the latency, for 0 ≤ q < 1, rounded up to a power of two of microseconds.
func (s *Histogram) Quantile(q float64) time.Duration {
	want := int64(q * float64(s.Calls))
	for i, n := range s.took {
		if want -= n; want < 0 {
			return time.Microsecond << i
		}
	}
	return 0
}

// Client identifies the origin of calls.
type Client struct {
	Door    string
	Address string
	Uid     uint32
	Known   bool // whether Uid is valid
	Program string
}

// Inode is a file or directory of a volume.
type Inode struct {
	FS  vfs.FS
	Ino fsapi.Ino
}

// Window aggregates the calls of a period: in total, and by operation, door, client and file.
type Window struct {
	From, To time.Time
	All      Histogram
	Ops      map[string]*Histogram
	Doors    map[string]*Histogram
	Clients  map[Client]*Sum
	Files    map[Inode]*Sum
	// Others sums the calls of the clients that did not fit into Clients.
	Others Sum
}

func newWindow() *Window {
	return &Window{Ops: map[string]*Histogram{}, Doors: map[string]*Histogram{}, Clients: map[Client]*Sum{}, Files: map[Inode]*Sum{}}
}

// cell holds the calls that ended in one second.
type cell struct {
	second int64 // since 1970
	*Window
}

// Recorder aggregates the calls of the File layer in a ring of one-second cells. It records only while Listen
// is called regularly, and otherwise removes itself from the hub. All its maps are bounded, so it takes a few
// megabytes at most. It is safe for concurrent use.
type Recorder struct {
	// SkipRelayed leaves out the calls with vfs.Caller.Relayed. Set it before Listen.
	SkipRelayed bool

	hub   *Hub
	clock clock.Clock
	names func(pid uint32) string

	mu         sync.Mutex
	lastListen time.Time   // time of the last Listen; zero while not recording; guarded by mu
	since      time.Time   // when the recording began; guarded by mu
	cells      [cells]cell // by second; guarded by mu
}

// NewRecorder returns a Recorder that starts to record at the first Listen. names returns the name of the
// program to which a thread belongs.
func NewRecorder(hub *Hub, c clock.Clock, names func(pid uint32) string) *Recorder {
	return &Recorder{hub: hub, clock: c, names: names}
}

var _ Observer = (*Recorder)(nil)

// Called implements Observer.
func (r *Recorder) Called(_ context.Context, c *Call) {
	if c.Layer != File || r.SkipRelayed && c.Caller.Relayed {
		return
	}
	one := Sum{Calls: 1, Read: c.Read, Written: c.Written, Took: c.Took}
	if c.Failed() {
		one.Errors = 1
	}
	bucket := min(bits.Len64(uint64(max(c.Took, 0)/time.Microsecond)), buckets-1)
	who := Client{Door: c.Caller.Door, Address: c.Caller.Address, Uid: c.Caller.Uid, Known: c.Caller.HasUid}
	if c.Caller.Pid != 0 {
		who.Program = r.names(c.Caller.Pid)
	}
	end := c.Start.Add(c.Took)

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lastListen.IsZero() {
		return
	}
	if end.Sub(r.lastListen) > IdleTimeout {
		r.lastListen, r.cells = time.Time{}, [cells]cell{}
		r.hub.Remove(r)
		return
	}
	w := r.windowLocked(end.Unix())
	w.All.add(&one, bucket)
	histogramFor(w.Ops, c.Op, 1<<10).add(&one, bucket)
	if who.Door != "" {
		door, _, _ := strings.Cut(who.Door, ":") // fuse:DIR
		histogramFor(w.Doors, door, maxDoors).add(&one, bucket)
	}
	if s := sumFor(w.Clients, who, maxClients, false); s != nil {
		s.add(&one)
	} else {
		w.Others.add(&one)
	}
	if c.Ino != 0 && c.Name == "" {
		sumFor(w.Files, Inode{c.FS, c.Ino}, maxFiles, true).add(&one)
	}
}

// windowLocked returns the window of a Unix second, and recycles the cell if it holds an older one. REQUIRES r.mu.
func (r *Recorder) windowLocked(second int64) *Window {
	c := &r.cells[second%cells]
	if c.Window == nil || c.second < second {
		*c = cell{second, newWindow()}
	}
	return c.Window
}

// histogramFor returns m[key], and creates it if necessary. Once m has limit keys, new keys share the entry "other".
func histogramFor(m map[string]*Histogram, key string, limit int) *Histogram {
	s := m[key]
	if s == nil && len(m) >= limit {
		key = "other"
		s = m[key]
	}
	if s == nil {
		s = &Histogram{}
		m[key] = s
	}
	return s
}

// sumFor returns m[key], and creates it if necessary. If m already has limit keys, it returns nil, or with
// replace evicts the entry with the fewest calls among eight sampled ones. Busy entries therefore survive.
func sumFor[K comparable](m map[K]*Sum, key K, limit int, replace bool) *Sum {
	if s := m[key]; s != nil {
		return s
	}
	if len(m) >= limit {
		if !replace {
			return nil
		}
		var least K
		n, seen := int64(-1), 0
		for k, s := range m { // map iteration starts at a random entry
			if n < 0 || s.Calls < n {
				least, n = k, s.Calls
			}
			if seen++; seen == 8 {
				break
			}
		}
		delete(m, least)
	}
	s := &Sum{}
	m[key] = s
	return s
}

// Listen starts the recording, or extends it by IdleTimeout. It returns the time at which the recording began.
func (r *Recorder) Listen() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	if r.lastListen.IsZero() || now.Sub(r.lastListen) > IdleTimeout {
		r.since, r.cells = now, [cells]cell{}
		r.hub.Add(r)
	}
	r.lastListen = now
	return r.since
}

// Last aggregates the period d that ends with the last complete second. d is rounded up to whole seconds, from
// one second to MaxWindow. The caller owns the result.
func (r *Recorder) Last(d time.Duration) *Window {
	r.mu.Lock()
	defer r.mu.Unlock()
	end := r.clock.Now().Unix()
	first := end - max(int64((min(d, MaxWindow)+time.Second-1)/time.Second), 1)
	all := newWindow()
	all.From, all.To = time.Unix(first, 0), time.Unix(end, 0)
	if all.From.Before(r.since) {
		all.From = r.since
	}
	if all.To.Sub(all.From) < time.Second { // the recording has just begun, so include the current second
		all.To, end = r.clock.Now(), end+1
	}
	for _, c := range r.cells {
		if c.Window == nil || c.second < first || c.second >= end {
			continue
		}
		all.All.merge(&c.All)
		all.Others.add(&c.Others)
		for k, s := range c.Ops {
			histogramFor(all.Ops, k, 1<<10).merge(s)
		}
		for k, s := range c.Doors {
			histogramFor(all.Doors, k, maxDoors+1).merge(s)
		}
		merge(all.Clients, c.Clients)
		merge(all.Files, c.Files)
	}
	return all
}

func merge[K comparable](into, from map[K]*Sum) {
	for k, s := range from {
		if into[k] == nil {
			into[k] = &Sum{}
		}
		into[k].add(s)
	}
}
