package live

import (
	"strconv"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func newRig() (*Hub, *clocktest.Manual, *Recorder) {
	hub, clock := &Hub{}, clocktest.NewManual(time.Unix(1000, 0))
	return hub, clock, NewRecorder(hub, clock, func(pid uint32) string { return "program" + strconv.Itoa(int(pid)) })
}

func callAt(start time.Time, op string, ino fsapi.Ino, pid uint32, written int64) *Call {
	return &Call{Op: op, Start: start, Took: 3 * time.Microsecond, Ino: ino, Written: written, Caller: vfs.Caller{Door: "fuse:/mnt", Pid: pid}}
}

func TestRecorder(t *testing.T) {
	hub, clock, r := newRig()
	if hub.HasObservers() {
		t.Fatal("somebody listens though nobody asked")
	}
	r.Listen()
	for range 3 {
		for range 10 {
			hub.Notify(t.Context(), callAt(clock.Now(), "write", 7, 1, 100))
		}
		failed := callAt(clock.Now(), "lookup", 1, 2, 0)
		failed.Err, failed.Name = fsapi.Errorf(fsapi.IO, "no"), "x"
		hub.Notify(t.Context(), failed)
		clock.Advance(time.Second)
	}
	w := r.Last(2 * time.Second)
	if got := w.To.Sub(w.From); got != 2*time.Second {
		t.Errorf("the window has %v", got)
	}
	if s := w.Ops["write"]; s.Calls != 20 || s.Written != 2000 || s.Mean() != 3*time.Microsecond || s.Quantile(0.99) != 4*time.Microsecond {
		t.Errorf("writes: %+v", s)
	}
	if w.All.Calls != 22 || w.All.Errors != 2 || w.Doors["fuse"].Calls != 22 {
		t.Errorf("all: %+v, fuse: %+v", w.All.Sum, w.Doors["fuse"])
	}
	if s := w.Clients[Client{Door: "fuse:/mnt", Program: "program1"}]; s == nil || s.Calls != 20 {
		t.Errorf("client: %+v", s)
	}
	if s := w.Files[Inode{Ino: 7}]; s == nil || s.Calls != 20 || len(w.Files) != 1 {
		t.Errorf("files: %+v", w.Files)
	}
	if all := r.Last(time.Hour); all.All.Calls != 33 {
		t.Errorf("all in all %d calls", all.All.Calls)
	}
	clock.Advance(IdleTimeout + time.Second)
	hub.Notify(t.Context(), callAt(clock.Now(), "write", 7, 1, 100))
	if hub.HasObservers() {
		t.Error("it listens on though nobody has asked for long")
	}
	r.Listen()
	if n := r.Last(MaxWindow).All.Calls; n != 0 {
		t.Errorf("%d calls of before", n)
	}
}

// Whatever clients do, there is a bound, and what is hot is found among what is not.
func TestRecorderIsBounded(t *testing.T) {
	hub, clock, r := newRig()
	r.Listen()
	const many = 20000
	for i := range many {
		hub.Notify(t.Context(), callAt(clock.Now(), "read", fsapi.Ino(100+i), uint32(10+i), 0))
		if i%10 == 0 {
			hub.Notify(t.Context(), callAt(clock.Now(), "read", 7, 1, 0))
		}
	}
	clock.Advance(time.Second)
	w := r.Last(time.Second)
	if len(w.Clients) > maxClients || len(w.Files) > maxFiles {
		t.Errorf("%d clients, %d files", len(w.Clients), len(w.Files))
	}
	n := w.Others.Calls
	for _, s := range w.Clients {
		n += s.Calls
	}
	if n != many+many/10 {
		t.Errorf("%d calls are of some client", n)
	}
	if s := w.Files[Inode{Ino: 7}]; s == nil || s.Calls < many/20 {
		t.Errorf("the hot file: %+v", s)
	}
}
