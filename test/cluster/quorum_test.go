package cluster

import (
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// onNodes checks that each of the machines has a replica of a file of one segment.
func (m *machine) onNodes(path string, machines ...*machine) {
	m.t.Helper()
	segments := told[api.Explain](m, "explain", path).Segments
	for _, on := range machines {
		name := on.host + "/main"
		if on.host == "n1" { // the first node's drive is older than the cluster
			name = "main"
		}
		if len(segments) != 1 || !slices.Contains(segments[0].Copies[0].Drives, name) {
			m.t.Errorf("%s is not on %s: %+v", path, name, segments)
		}
	}
}

// TestWriteQuorumHolds: with the default rules, a write is on two nodes or waits, whichever node is out of service.
func TestWriteQuorumHolds(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	leader, _ := n.home(all...)
	others := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == leader })
	resting, away := others[0], others[1]
	leader.run("cluster", "cordon", resting.host)
	away.kill()
	leader.prints("node "+away.host+" is unreachable", "status")
	leader.run("put", n.file(2<<20), "/cordoned")
	leader.onNodes("/cordoned", leader, resting)

	away.start()
	leader.safe()
	leader.run("cluster", "drain", resting.host)
	away.kill()
	leader.prints("until node "+away.host+" is back, writes that need a drive wait", "status")
	file, done := n.file(2<<20), make(chan string, 1)
	go func() {
		_, failure := leader.try("put", file, "/drained")
		done <- failure
	}()
	leader.prints("must be on 2 nodes", "status")
	away.start()
	if failure := <-done; failure != "" {
		t.Fatal(failure)
	}
	leader.onNodes("/drained", leader, away)
}
