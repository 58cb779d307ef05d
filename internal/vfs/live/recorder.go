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

// Bounds of what a Recorder holds.
const (
	// MaxWindow is how far back it remembers.
	MaxWindow = 30 * time.Second
	// Patience is how long after the last question it goes on listening.
	Patience = time.Minute

	maxClients = 256 // of a second
	maxFiles   = 512 // of a second
	maxDoors   = 32  // of a second
)

const cells = int64(MaxWindow/time.Second) + 1

// buckets of latencies: the n-th counts calls that took less than 2^n microseconds.
const buckets = 28

// Sum is what some calls come to.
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

// Mean is what a call took.
func (s *Sum) Mean() time.Duration {
	if s.Calls == 0 {
		return 0
	}
	return s.Took / time.Duration(s.Calls)
}

// Spread is a Sum that also knows how the calls differ.
type Spread struct {
	Sum
	took [buckets]int64
}

func (s *Spread) add(o *Sum, bucket int) {
	s.Sum.add(o)
	s.took[bucket] += o.Calls
}

func (s *Spread) merge(o *Spread) {
	s.Sum.add(&o.Sum)
	for i, n := range o.took {
		s.took[i] += n
	}
}

// Quantile is what the share q of the calls took at most, up to a factor of two.
func (s *Spread) Quantile(q float64) time.Duration {
	want := int64(q * float64(s.Calls))
	for i, n := range s.took {
		if want -= n; want < 0 {
			return time.Microsecond << i
		}
	}
	return 0
}

// Client is who makes calls.
type Client struct {
	Door    string
	Address string
	Uid     uint32
	Known   bool // Uid is the user's
	Program string
}

// Inode is a file or directory of a volume.
type Inode struct {
	FS  vfs.FS
	Ino fsapi.Ino
}

// Window is what happened within some seconds.
type Window struct {
	From, To time.Time
	All      Spread
	Ops      map[string]*Spread
	Doors    map[string]*Spread
	Clients  map[Client]*Sum
	Files    map[Inode]*Sum
	// Others are calls of clients for whom there was no room in Clients.
	Others Sum
}

func newWindow() *Window {
	return &Window{Ops: map[string]*Spread{}, Doors: map[string]*Spread{}, Clients: map[Client]*Sum{}, Files: map[Inode]*Sum{}}
}

// cell is what happened in one second.
type cell struct {
	second int64 // since 1970
	*Window
}

// Recorder adds up calls of files, for as long as somebody asks now and then. It takes a few
// megabytes at most, whatever clients do. Safe for concurrent use.
type Recorder struct {
	// SkipRelayed leaves out the calls with vfs.Caller.Relayed. Set it before Listen.
	SkipRelayed bool

	hub   *Hub
	clock clock.Clock
	names func(pid uint32) string

	mu    sync.Mutex
	asked time.Time   // when somebody asked last; zero: it does not listen. Guarded by mu
	since time.Time   // when it began to listen; guarded by mu
	cells [cells]cell // by second; guarded by mu
}

// NewRecorder makes one that does not listen yet. names tells the program of a thread.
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
	if r.asked.IsZero() {
		return
	}
	if end.Sub(r.asked) > Patience {
		r.asked, r.cells = time.Time{}, [cells]cell{}
		r.hub.Remove(r)
		return
	}
	w := r.atLocked(end.Unix())
	w.All.add(&one, bucket)
	spread(w.Ops, c.Op, 1<<10).add(&one, bucket)
	if who.Door != "" {
		door, _, _ := strings.Cut(who.Door, ":") // fuse:DIR
		spread(w.Doors, door, maxDoors).add(&one, bucket)
	}
	if s := sum(w.Clients, who, maxClients, false); s != nil {
		s.add(&one)
	} else {
		w.Others.add(&one)
	}
	if c.Ino != 0 && c.Name == "" {
		sum(w.Files, Inode{c.FS, c.Ino}, maxFiles, true).add(&one)
	}
}

// atLocked is what happened in a second. REQUIRES r.mu.
func (r *Recorder) atLocked(second int64) *Window {
	c := &r.cells[second%cells]
	if c.Window == nil || c.second < second {
		*c = cell{second, newWindow()}
	}
	return c.Window
}

// spread is the entry of a key. Beyond most keys all others share one.
func spread(m map[string]*Spread, key string, most int) *Spread {
	s := m[key]
	if s == nil && len(m) >= most {
		key = "other"
		s = m[key]
	}
	if s == nil {
		s = &Spread{}
		m[key] = s
	}
	return s
}

// sum is the entry of a key. Where there are most already, it takes the place of the least of
// a few others if it may replace one, and is nil if not. What is hot stays: it would have to
// be the least of them all each time.
func sum[K comparable](m map[K]*Sum, key K, most int, replace bool) *Sum {
	if s := m[key]; s != nil {
		return s
	}
	if len(m) >= most {
		if !replace {
			return nil
		}
		var least K
		n, seen := int64(-1), 0
		for k, s := range m { // begins anywhere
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

// Listen says that somebody asks. It returns since when calls are counted, which is now where
// nobody asked for a while.
func (r *Recorder) Listen() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	if r.asked.IsZero() || now.Sub(r.asked) > Patience {
		r.since, r.cells = now, [cells]cell{}
		r.hub.Add(r)
	}
	r.asked = now
	return r.since
}

// Last is what happened within the last seconds, up to the end of the last whole one; d is
// rounded up to seconds, of which there is one at least. It belongs to the caller.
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
	if all.To.Sub(all.From) < time.Second { // it has just begun: what there is
		all.To, end = r.clock.Now(), end+1
	}
	for _, c := range r.cells {
		if c.Window == nil || c.second < first || c.second >= end {
			continue
		}
		all.All.merge(&c.All)
		all.Others.add(&c.Others)
		for k, s := range c.Ops {
			spread(all.Ops, k, 1<<10).merge(s)
		}
		for k, s := range c.Doors {
			spread(all.Doors, k, maxDoors+1).merge(s)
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
