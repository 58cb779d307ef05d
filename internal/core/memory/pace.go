package memory

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// minGarbage is the minimum allocation, in bytes, between two collections.
const minGarbage = 32 << 20

// PaceGC keeps garbage in proportion to what a collection costs, until ctx ends. By default Go lets it grow to the size of the live
// heap. But most of a server's heap is buffers without pointers, which the collector does not scan: they would double the
// memory and save no time. It also has the process reuse its memory before it takes more: see footprint.
// GOGC in the environment takes precedence.
func PaceGC(ctx context.Context) {
	if os.Getenv("GOGC") == "" {
		go pace(ctx)
	}
}

// pace sets the targets after each collection.
func pace(ctx context.Context) {
	defer runtimeLimit.set(&runtimeLimit.paced, 0)
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}, {Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"}, {Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/objects:bytes"},
	}
	value := func(i int) int64 { return int64(s[i].Value.Uint64()) }
	var f footprint
	for last := time.Now(); ctx.Err() == nil; {
		cycle, collected := context.WithCancel(ctx)
		runtime.AddCleanup(new(*byte), func(done context.CancelFunc) { done() }, collected) // a pointer, since smaller objects share their block
		metrics.Read(s)
		live, garbage := value(0), max(minGarbage, 2*value(1))
		overhead := value(2) - value(3) - value(4) - value(5)
		debug.SetGCPercent(int(min(100, 1+100*garbage/max(live, 1))))
		runtimeLimit.set(&runtimeLimit.paced, f.next(live+overhead, garbage, time.Since(last)))
		last = time.Now()
		<-cycle.Done()
	}
}

// footprint is a soft memory limit that grows by need. Under it, the runtime collects early and returns scattered free
// pages when it needs a large buffer. It follows the live data at once, but makes room for garbage only when collections
// keep following each other closely.
type footprint struct {
	limit       int64 // bytes
	earlyCycles int   // consecutive collections that came early for lack of room
}

const (
	minFootprint = 128 << 20
	// Beyond maxFootprint there is no such limit: it would save a small share, and slow a writer that fills its buffers.
	maxFootprint   = 160 << 20
	maxEarlyCycles = 6
	// busyAllocation is in bytes a second. A collection is early if it comes sooner than it would at this rate with enough room.
	busyAllocation = 128 << 20
)

// next returns the limit, or 0 for none, to apply after a collection. used is the bytes still in use, garbage
// the headroom that a busy process should get, and elapsed the time since the previous collection.
func (f *footprint) next(used, garbage int64, elapsed time.Duration) int64 {
	tight := used + used/32 + garbage/8 // the runtime stays 3 % below its limit
	ample := tight + garbage/2          // used includes the garbage that arose during the collection
	if f.earlyCycles++; ample <= f.limit || elapsed.Seconds()*busyAllocation > float64(garbage) {
		f.earlyCycles = 0
	}
	if f.limit = max(f.limit, tight, minFootprint); f.earlyCycles >= maxEarlyCycles {
		f.limit = max(f.limit, ample)
	}
	if f.limit > maxFootprint {
		return 0
	}
	return f.limit
}
