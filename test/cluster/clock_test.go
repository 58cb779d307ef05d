package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestClockIsWrong: a home whose clock is wrong lets another node be it, and is not the home again until its
// clock is right. No file gets a wrong time meanwhile, nor one before those of earlier files.
func TestClockIsWrong(t *testing.T) {
	n := newNetwork(t, "wrongclock")
	all := n.trio("hot:2", 0)
	home, _ := n.home(all...)
	dir := n.machine().mount(home, all[0])
	last := time.Time{}
	write := func() {
		t.Helper()
		name := filepath.Join(dir, "file")
		if err := os.WriteFile(name, []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		st, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		if at := st.ModTime(); at.Before(last) || time.Since(at).Abs() > time.Minute {
			t.Errorf("a file was written at %v by its time; the one before at %v, and it is %v", at, last, time.Now())
		}
		last = st.ModTime()
	}
	for _, ahead := range []time.Duration{10 * time.Minute, -10 * time.Minute} {
		write()
		old := home
		old.clock(ahead)
		n.until("another node is the home", func() string {
			write()
			home, _ = n.home(all...)
			if home == old {
				return "it is the same"
			}
			return ""
		})
		old.says("the clock of node " + old.host + " is 10m0s")
		home.says("the clock of node " + old.host + " is 10m0s")
		old.clock(0)
		n.until("nothing is wrong", func() string {
			if out := old.run("status") + home.run("status"); strings.Contains(out, "clock") {
				return out
			}
			return ""
		})
	}
}

// TestOnlyRightClockCannotLead: the node whose clock is in the middle has a full disk. One of the others is the home then.
func TestOnlyRightClockCannotLead(t *testing.T) {
	s := newStorm(t, 3, "wrongclock")
	for _, m := range s.nodes {
		mounted(t, m.data, "mode=0700,size=400m")
	}
	home := s.begin(3, "hot:2", "n1", "n2", "n3")
	others := slices.DeleteFunc(slices.Clone(s.nodes), func(m *machine) bool { return m == home })
	for i, m := range others {
		m.clock(time.Duration(2*i-1) * 10 * time.Minute)
	}
	for _, m := range others {
		m.says("the clock of node " + m.host + " is 10m0s")
	}
	defer keepFull(t, home.data)()
	s.within(3*time.Minute, "one of the others is the home", func() string {
		// Small files go through the Raft log, and use up the space that the full node has preallocated for it.
		if _, failure := others[0].try("put", s.file(32<<10), "/file"); failure != "" {
			return failure
		}
		all := ""
		for _, m := range others {
			out, _ := m.try("status")
			all += out
		}
		if !strings.Contains(all, "voter "+home.host+" is out of sync") { // only a leader knows that
			return all
		}
		return ""
	})
}
