package raft

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
)

// logModel is what a log should hold.
type logModel struct {
	state   logState
	entries []string // term and data of those after logState.compacted
}

func entryText(e *pb.Entry) string {
	return fmt.Sprintf("%d %v %x", e.GetTerm(), e.GetType(), e.GetData())
}

// read is what a log holds. It fails where the parts do not fit.
func (m *logModel) read(t *testing.T, l *raftLog) {
	t.Helper()
	m.state = l.durableState()
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	if first != m.state.compacted.index+1 {
		t.Fatalf("first entry %d after %d", first, m.state.compacted.index)
	}
	for i := first; i <= last; {
		entries, err := l.Entries(i, last+1, 1000)
		must(t, err)
		for _, e := range entries {
			if term, err := l.Term(i); e.GetIndex() != i || err != nil || term != e.GetTerm() {
				t.Fatalf("entry %d says that it is %d; term %d, %v", i, e.GetIndex(), term, err)
			}
			m.entries = append(m.entries, entryText(e))
			i++
		}
	}
}

func (m *logModel) text() string {
	s := m.state
	return fmt.Sprintf("%d %v %v %d %d %v %v", s.node, s.hard, s.compacted, s.tablesID, s.confIndex, s.conf.GetVoters(), m.entries)
}

// change makes up a save.
func (m *logModel) change(r *rand.Rand) (next logModel, entries []*pb.Entry) {
	s := m.state
	next.entries = slices.Clone(m.entries)
	last := s.compacted.index + uint64(len(m.entries))
	switch r.IntN(12) {
	case 0: // a snapshot
		s.compacted = logPosition{index: last + r.Uint64N(10), term: s.hard.term}
		s.hard.commit = max(s.compacted.index, s.hard.commit)
		s.tablesID++
		s.confIndex, s.conf = s.compacted.index, &pb.ConfState{Voters: []uint64{r.Uint64N(9) + 1}}
		next.entries, last = nil, s.compacted.index
	case 1, 2: // some are not needed any more
		if n := s.hard.commit - s.compacted.index; n > 0 {
			k := 1 + r.Uint64N(n)
			s.compacted.index += k
			_, _ = fmt.Sscan(next.entries[k-1], &s.compacted.term)
			next.entries = next.entries[k:]
		}
	case 3:
		s.hard.commit += r.Uint64N(last - s.hard.commit + 1)
	}
	if r.IntN(4) > 0 {
		s.hard.term += r.Uint64N(2)
		from := s.hard.commit + r.Uint64N(last-s.hard.commit+1) // what is not committed may be replaced
		next.entries = next.entries[:from-s.compacted.index]
		for range 1 + r.IntN(5) {
			from++
			e := &pb.Entry{Index: new(from), Term: new(s.hard.term), Type: pb.EntryNormal.Enum(), Data: make([]byte, r.IntN(3000))}
			e.Data = append(e.Data, byte(r.Uint32()))
			entries = append(entries, e)
			next.entries = append(next.entries, entryText(e))
		}
	}
	next.state = s
	return next, entries
}

// TestLogSurvives saves at random while writes fail and the power is cut. What was
// acknowledged is there; of a save that failed, all or nothing.
func TestLogSurvives(t *testing.T) {
	harness.Slow(t)
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { logLife(t, seed) })
	}
}

func logLife(t *testing.T, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 1))
	disk := newSimDisk(osfstest.NewMem(osfstest.MemOptions{}))
	must(t, disk.MkdirAll("/log", 0o700))
	must(t, disk.SyncDir("/"))
	m := logModel{state: logState{node: 3, tablesID: 1, conf: &pb.ConfState{Voters: []uint64{3}}}}
	must(t, createLog(disk.fault, "/log", m.state))
	if err := createLog(disk.fault, "/log", m.state); fsapi.KindOf(err) != fsapi.Exist {
		t.Fatalf("a second log in one place: %v", err)
	}
	for range 8 {
		l, err := openLog(disk.fault, "/log")
		must(t, err)
		l.rotateBytes = 20 << 10
		var got logModel
		got.read(t, l)
		if got.text() != m.text() {
			t.Fatalf("opened with\n%s\nwant\n%s", got.text(), m.text())
		}
		tried := m
		for range r.IntN(40) {
			next, entries := m.change(r)
			if r.IntN(10) == 0 {
				errno := []syscall.Errno{syscall.EIO, syscall.ENOSPC}[r.IntN(2)]
				disk.trip.Store(&errno)
			}
			if err := l.save(next.state, entries); err != nil {
				if r.IntN(2) == 0 { // the power fails before it could be written anew
					tried = next
					break
				}
				disk.trip.Store(nil)
				continue
			}
			disk.trip.Store(nil)
			must(t, l.removeObsoleteFiles())
			m, tried = next, next
		}
		disk = disk.powerOff(r, osfstest.AnyCrash(r))
		l.close()
		// A save without an answer may have come to the disk.
		l, err = openLog(disk, "/log")
		must(t, err)
		got = logModel{}
		got.read(t, l)
		l.close()
		if got.text() == tried.text() {
			m = tried
		}
	}
}

// TestLogDamage: a log that lost what was durable is refused. A torn end is none.
func TestLogDamage(t *testing.T) {
	disk := osfstest.NewMem(osfstest.MemOptions{})
	must(t, disk.MkdirAll("/log", 0o700))
	s := logState{node: 1, tablesID: 1, conf: &pb.ConfState{Voters: []uint64{1}}}
	must(t, createLog(disk, "/log", s))
	l, err := openLog(disk, "/log")
	must(t, err)
	ends := []int64{l.end}
	for i := range uint64(10) {
		must(t, l.save(s, []*pb.Entry{{Index: new(i + 1), Term: new(uint64(1)), Data: make([]byte, 100)}}))
		ends = append(ends, l.end)
	}
	name := l.files[len(l.files)-1].Name()
	l.close()
	for i, at := range ends[:10] {
		c := disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashKeep)
		f, err := c.OpenFile(name, 2, 0)
		must(t, err)
		b := make([]byte, 1)
		_, err = f.ReadAt(b, at+50)
		must(t, err)
		_, err = f.WriteAt([]byte{b[0] ^ 1}, at+50)
		must(t, err)
		l, err := openLog(c, "/log")
		if i < 9 {
			if fsapi.KindOf(err) != fsapi.Corrupt {
				t.Errorf("with frame %d of 10 damaged the log opens: %v", i, err)
			}
			continue
		}
		must(t, err) // the last one may never have been acknowledged
		if last, _ := l.LastIndex(); last != 9 {
			t.Errorf("with the last of 10 frames torn there are %d entries", last)
		}
	}
}

// TestLogLosesItsEnd: a node must not take the rest of a truncated log for all that it has acknowledged.
func TestLogLosesItsEnd(t *testing.T) {
	disk := osfstest.NewMem(osfstest.MemOptions{})
	must(t, disk.MkdirAll("/log", 0o700))
	s := logState{node: 1, tablesID: 1, conf: &pb.ConfState{Voters: []uint64{1}}}
	must(t, createLog(disk, "/log", s))
	var name string
	var end int64
	for i := range uint64(2) { // each entry is in a file of its own, and makes it grow
		l, err := openLog(disk, "/log")
		must(t, err)
		must(t, l.save(s, []*pb.Entry{{Index: new(i + 1), Term: new(uint64(1)), Data: make([]byte, 2*zeroFillBytes)}}))
		name, end = l.files[len(l.files)-1].Name(), l.end
		l.close()
	}
	for _, size := range []int64{0, headerLen, end / 4, end - 1, end + frameHeader} {
		c := disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashKeep)
		f, err := c.OpenFile(name, os.O_RDWR, 0)
		must(t, err)
		must(t, f.Truncate(size))
		_, err = openLog(c, "/log")
		if size > end {
			must(t, err) // only zero fill is gone
		} else if fsapi.KindOf(err) != fsapi.Corrupt {
			t.Errorf("with %d of %d bytes of its newest file the log opens: %v", size, end, err)
		}
	}
	must(t, disk.Remove(name))
	if _, err := openLog(disk, "/log"); fsapi.KindOf(err) != fsapi.Corrupt {
		t.Errorf("without its newest file the log opens: %v", err)
	}
}
