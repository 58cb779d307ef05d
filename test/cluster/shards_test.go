package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestShards: six nodes have the shards of all data, any four of which make it whole. Two nodes are lost for good at once, the
// home among them, while programs write and read. Strake makes the lost shards anew by itself, so that another node
// may go then.
func TestShards(t *testing.T) {
	harness.NightlyOnly(t)
	s := newStorm(t, 6)
	for _, m := range s.nodes {
		drives := "[repair]\nafter = \"10s\"\n" // not an hour
		for _, name := range []string{"left", "right"} {
			drives += fmt.Sprintf("[[drive]]\nname = %q\npath = \"%s-%s\"\n", name, m.data, name)
		}
		m.config(door + drives)
	}
	home := s.begin(12, "hot:4+2", "n1", "n2", "n3", "n4", "n5")
	client := s.machine()
	s.dirs = []string{s.mount(client, home), s.mount(s.machine(), home)}
	before := s.file(12 << 20)
	home.run("put", before, "/before")
	s.load()
	s.progress()
	s.restored("all shards are there")
	home.holds("/before", before)
	s.say("all of a file was read")
	if used := s.used(home); used != 6 {
		t.Errorf("the shards are on %d nodes", used)
	}

	other := s.nodes[(slices.Index(s.nodes, home)+1+s.rnd.IntN(5))%6]
	s.say("%s, the home, and %s are lost", home.host, other.host)
	first := home
	first.kill()
	other.kill()
	lost := time.Now()
	s.progress()
	home, _ = s.home(s.nodes...)
	home.holds("/before", before)
	s.say("all of a file was read")
	// A new leader waits two minutes for missing drives (drives.failoverGrace). The full load is back before it repairs.
	s.slow.Store(true)
	resume := time.AfterFunc(110*time.Second-time.Since(lost), func() { s.slow.Store(false) })
	defer resume.Stop()
	s.restored("the lost shards are there again")
	s.progress()

	if !*flagStrict { // programs may wait for longer than a minute then, for a reason that is not known yet
		s.end()
		s.check(client).holds("/before", before)
		return
	}
	left := slices.DeleteFunc(slices.Clone(s.nodes), func(m *machine) bool { return m.server == nil || m == home })
	home.run("cluster", "voters", home.host, left[0].host, left[1].host)
	home.run("cluster", "remove", first.host)
	home.run("cluster", "remove", other.host)
	home = s.voters(3, s.nodes...)
	s.say("%s, the home, is lost, too", home.host)
	home.kill()
	s.progress()
	s.end()
	s.check(client).holds("/before", before)
}

// restored waits until all data has all its shards. That takes its time on a busy machine.
func (s *storm) restored(what string) {
	s.t.Helper()
	begin := time.Now()
	s.within(5*time.Minute, what, func() string {
		s.alive()
		home, _ := s.home(s.nodes...)
		v := told[api.Status](home, "status")
		if v.Redundancy.State == api.RedundancyFull && v.Redundancy.Stored.Segments > 0 {
			return ""
		}
		return fmt.Sprintf("%+v %v", v.Redundancy, v.Problems)
	})
	s.say("%s after %v", what, time.Since(begin).Round(time.Millisecond))
}

// used is how many nodes have data.
func (s *storm) used(home *machine) int {
	s.t.Helper()
	nodes := map[string]bool{}
	for _, d := range told[api.Drives](home, "drive", "list").Drives {
		node, _, ok := strings.Cut(d.Name, "/")
		if !ok { // it was there before the cluster
			node = "n1"
		}
		if d.Segments > 0 {
			nodes[node] = true
		}
	}
	return len(nodes)
}
