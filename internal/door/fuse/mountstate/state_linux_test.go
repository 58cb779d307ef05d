package mountstate

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func newState(t *testing.T, writesBytes int) *State {
	t.Helper()
	s, err := New(writesBytes)
	if err != nil || s.File() == nil {
		t.Fatalf("there is no state with a file: %v", err)
	}
	t.Cleanup(s.Close)
	return s
}

// reopen opens a state as the next process does.
func reopen(t *testing.T, s *State) (*State, error) {
	t.Helper()
	fd, err := unix.Dup(int(s.File().Fd()))
	if err != nil {
		t.Fatal(err)
	}
	next, err := Open(os.NewFile(uintptr(fd), "state"))
	if err == nil {
		t.Cleanup(next.Close)
	}
	return next, err
}

// The next release reads this memory. A change of these figures needs a new formatVersion, and ends every running mount.
func TestLayout(t *testing.T) {
	if unsafe.Sizeof(uintptr(0)) != 8 {
		t.Skip("the figures are those of 64-bit systems")
	}
	got := []uintptr{
		unsafe.Sizeof(Header{}), unsafe.Offsetof(Header{}.Deadline), unsafe.Offsetof(Header{}.tableEnds),
		unsafe.Sizeof(Handle{}), unsafe.Sizeof(Lock{}), unsafe.Sizeof(Unsynced{}), totalBytes,
	}
	if want := []uintptr{139536, 56, 164, 56, 56, 56, 851705856}; formatVersion != 1 || !slices.Equal(got, want) {
		t.Errorf("version %d has the layout %v, want %v", formatVersion, got, want)
	}
}

func TestOtherVersionIsRefused(t *testing.T) {
	s := newState(t, 1<<20)
	s.version++
	if _, err := reopen(t, s); !errors.Is(err, fsapi.NotSupported) {
		t.Errorf("Open: %v", err)
	}
}

// After any sequence of calls, the next process finds the newest records whole, and knows whether older ones gave way.
func TestRing(t *testing.T) {
	const size = 4096
	s, random := newState(t, size), rand.New(rand.NewPCG(1, 2))
	var want []Record
	var overrun Stamp
	for i := range Stamp(2000) {
		if random.IntN(100) == 0 {
			s.Writes.Reset()
			want, overrun = nil, 0
		}
		b := bytes.Repeat([]byte{byte(i)}, random.IntN(300))
		want = append(want, Record{s.Writes.Head(), i, b})
		s.Writes.Append(i, b[:len(b)/3], b[len(b)/3:])
		for s.Writes.Head()-want[0].Position > size {
			if overrun = want[0].Stamp; s.Writes.Has(want[0].Position) {
				t.Fatalf("step %d: the ring claims to have a record that was overwritten", i)
			}
			want = want[1:]
		}
		if i%50 != 0 {
			continue
		}
		var err error
		if s, err = reopen(t, s); err != nil {
			t.Fatal(err)
		}
		got := slices.Collect(s.Writes.All())
		same := func(a, b Record) bool {
			return a.Position == b.Position && a.Stamp == b.Stamp && bytes.Equal(a.Bytes, b.Bytes)
		}
		if !slices.EqualFunc(got, want, same) || s.Writes.Overrun() != overrun {
			t.Fatalf("step %d: %d records and the overrun %d, want %d and %d", i, len(got), s.Writes.Overrun(), len(want), overrun)
		}
	}
}

func TestTablesAndRequestsPassToNextProcess(t *testing.T) {
	s := newState(t, 1<<20)
	add := func(s *State, ino fsapi.Ino) *Slot[Handle] { return s.Handles.Add(func(h *Handle) { h.Ino = ino }) }
	add(s, 1)
	s.Handles.Remove(add(s, 2))
	add(s, 3)
	s.Handles.Remove(add(s, 4))
	s.Requests.Begin(10)
	slot := s.Requests.Begin(12)
	s.Requests.End(10)

	next, err := reopen(t, s)
	if err != nil {
		t.Fatal(err)
	}
	add(next, 5)
	add(next, 6)
	var inos []fsapi.Ino
	for h := range next.Handles.All() {
		inos = append(inos, h.Value.Ino)
	}
	if want := []fsapi.Ino{1, 3, 5, 6}; !slices.Equal(inos, want) {
		t.Errorf("the handles are those of %v, want %v", inos, want)
	}
	if r := &next.Requests; r.Find(12) != slot || r.Find(10) != -1 || r.Begin(14) == slot {
		t.Errorf("the requests are %v, want 12 in slot %d, and 14", r.List(), slot)
	}
}
