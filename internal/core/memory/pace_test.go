package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"testing"
	"time"
)

func TestBuffersDoNotDoubleTheHeap(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	ctx, stop := context.WithCancel(t.Context())
	var pacing sync.WaitGroup
	defer pacing.Wait()
	defer stop()
	pacing.Go(func() { pace(ctx) })
	goalBecomes := func(want func(goal, live uint64) bool) {
		s := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}, {Name: "/gc/heap/live:bytes"}}
		for range 1000 {
			runtime.GC()
			if metrics.Read(s); want(s[0].Value.Uint64(), s[1].Value.Uint64()) {
				return
			}
		}
		t.Fatalf("the heap may grow to %d bytes, of which %d are live", s[0].Value.Uint64(), s[1].Value.Uint64())
	}

	buffer := make([]byte, 256<<20)
	goalBecomes(func(goal, live uint64) bool { return goal < live+2*minGarbage })
	runtime.KeepAlive(buffer)

	pointers := make([]*byte, 8<<20) // which are costly to scan
	goalBecomes(func(goal, live uint64) bool { return goal >= 2*live })
	runtime.KeepAlive(pointers)
}

func TestFootprintGrowsByNeed(t *testing.T) {
	const used = 128 << 20
	var f footprint
	after := func(collections int, apart time.Duration) (room int64) {
		for range collections {
			room = f.next(used, minGarbage, apart) - used
		}
		return room
	}
	if room := after(20, time.Second); room <= 0 || room > minGarbage/4 {
		t.Errorf("rare collections get %d bytes of room", room)
	}
	if room := after(maxEarlyCycles-1, time.Millisecond); room > minGarbage/4 {
		t.Errorf("a burst gets %d bytes", room)
	}
	if room := after(1, time.Millisecond); room < minGarbage*3/4 {
		t.Errorf("a busy process gets %d bytes", room)
	}
	if limit := f.next(maxFootprint, minGarbage, time.Second); limit != 0 {
		t.Errorf("a large process is limited to %d bytes", limit)
	}
}

func TestFootprintStaysBelowTheLimit(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	l := softLimit{configured: 2 << 30}
	for paced, want := range map[int64]int64{0: 2 << 30, 1 << 30: 1 << 30, 3 << 30: 2 << 30} {
		if l.set(&l.paced, paced); debug.SetMemoryLimit(-1) != want {
			t.Errorf("with a footprint of %d the limit is %d", paced, debug.SetMemoryLimit(-1))
		}
	}
}
