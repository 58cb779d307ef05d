package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// noCompaction is for tests that count the leader's traffic: it reads and writes the segments that it compacts.
const noCompaction = "[gc]\ninterval = \"1h\"\n"

// traffic is the bytes that the machine's network card has received and sent.
func (m *machine) traffic() (bytes int) {
	m.t.Helper()
	out, err := m.outside(m.t.Context(), "cat", "/proc/net/dev").Output()
	if err != nil {
		m.t.Fatal(err)
	}
	_, line, _ := strings.Cut(string(out), "eth0:")
	for _, column := range []int{0, 8} {
		n, err := strconv.Atoi(strings.Fields(line)[column])
		if err != nil {
			m.t.Fatal(err)
		}
		bytes += n
	}
	return bytes
}

// TestNodesRepair: the data of a lost node is copied again and scrubbed, and passes the leader by.
func TestNodesRepair(t *testing.T) {
	const size = 48 << 20
	s := newStorm(t, 4)
	for _, m := range s.nodes {
		m.config(door + "[segment]\nsize = \"2MiB\"\n")
	}
	home := s.begin(4, "hot:2", "n1", "n2", "n3")
	home.run("cluster", "cordon", home.host) // so that it is neither source nor target
	file := s.file(size)
	home.run("put", file, "/file")
	home.whole()

	drives := told[api.Drives](home, "drive", "list").Drives
	lost := drives[slices.IndexFunc(drives, func(d api.Drive) bool { return strings.HasPrefix(d.Name, "n4/") })]
	if lost.Segments < 4 {
		t.Fatalf("drive %s has %d segments", lost.Name, lost.Segments)
	}
	before := home.traffic()
	s.nodes[3].kill()
	home.until("the node is missed", func() string {
		if v := told[api.Status](home, "status"); v.Redundancy.State == api.RedundancyFull {
			return fmt.Sprint(v.Problems)
		}
		return ""
	})
	home.run("cluster", "remove", "n4")
	home.whole()
	home.run("job", "start", "scrub", "deep", "--wait")
	if now, _ := s.home(s.nodes[:3]...); now != home {
		t.Fatalf("%s has become the leader, although no voter has failed", now.host)
	}
	passed := home.traffic() - before
	s.say("%d bytes passed the leader's card", passed)
	if passed > size/8 { // by way of the leader, it would be more than three times the size
		t.Errorf("%d bytes passed the leader's card, to repair and scrub %d", passed, size)
	}
	if n := home.in(s.group).counts(`strake_upkeep_tasks_total{result="failed"}`); n > 0 {
		t.Errorf("%.0f tasks failed", n)
	}
	s.nodes[slices.IndexFunc(s.nodes, func(m *machine) bool { return m != home })].kill()
	home.holds("/file", file)
}
