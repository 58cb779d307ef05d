package cluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// oldGroup starts a cluster of the older version, in which group 1 has its own port and its own names for the drives. The
// story's volume and the bucket of loadS3 are in that group.
func oldGroup(t *testing.T, nodes int, copies string) (s *storm, home *machine) {
	other := otherVersion(t)
	s = newStorm(t, nodes)
	for _, m := range s.nodes {
		m.other = other
		m.config(doors)
	}
	home = s.begin(nodes, copies, "n1", "n2", "n3")
	home.run("cluster", "group", "add")
	s.groups(1, s.nodes...)
	if !home.hasGroupPort() {
		t.Skip("the groups of the older version need no conversion")
	}
	if first, further := home.driveNames(), home.driveNames("--group", "1"); slices.Equal(first, further) {
		t.Fatalf("both groups call the drives %v, so none would be renamed", first)
	}
	s.volume = harness.GroupVolume
	for _, name := range []string{s.volume, "shop"} {
		home.run("volume", "create", name, "--group", "1")
	}
	return s, home
}

// TestOtherVersionConverts: a cluster with a further group is upgraded node by node, while programs work in that group.
// Each node is killed at another step of the conversion.
func TestOtherVersionConverts(t *testing.T) {
	s, home := oldGroup(t, 4, "hot:2")
	client, old := s.machine(), s.machine()
	old.other = home.other
	s.dirs = []string{s.mount(client, home), s.mount(old, home)}
	s.oldDir = s.dirs[1]
	before := s.file(5 << 20)
	home.run("put", before, "/before")
	s.load()
	s.loadS3(client, home)
	s.progress()

	home = s.firstLeader(s.nodes...)
	others := slices.DeleteFunc(slices.Clone(s.nodes), func(m *machine) bool { return m == home })
	upgrade := func(program string, m *machine) {
		s.install(program, doors, m)
		s.groups(1, s.nodes...)
	}
	upgrade(s.bin, others[0])
	upgrade(old.other, others[0]) // there is a way back until the last node is upgraded
	for _, m := range others {
		upgrade(s.bin, m)
	}

	killed := make(chan *machine, len(others))
	for i, m := range others {
		go m.killAt(t.Context(), conversionSteps[(i+int(*flagSeed))%len(conversionSteps)], killed)
	}
	home.stop()
	home.other = s.bin
	home.start()
	for range others {
		select {
		case m := <-killed:
			s.say("%s was killed during its conversion", m.host)
			m.start()
		case <-time.After(harness.Timeout):
			t.Fatal("a node does not convert its part")
		}
	}
	leader, _ := s.leaderOf(1, s.nodes...) // it converts the members, the drives and the keys
	leader.kill()
	leader.start()
	s.progress()
	s.converted(s.nodes...)
	s.progress()
	s.end()
	home = s.check(client)
	home.holds("/before", before)
	home.run("fsck", "--online")

	// The older version's mount can lose closed files, so the cluster does not pass its check until that mount has ended.
	s.firstLeader(s.nodes...).prints("can lose closed files", "cluster", "check")
	old.run("umount", s.oldDir)
	s.firstLeader(s.nodes...).safe()
}

// conversionSteps report whether a node has got so far: it has a cluster map, has stopped its old part, and has
// dropped the old certificate.
var conversionSteps = []func(*machine) bool{
	func(m *machine) bool {
		_, err := os.Stat(filepath.Join(m.data, "cluster", "map"))
		return err == nil
	},
	func(m *machine) bool {
		log, _ := os.ReadFile(m.log.Name()) // else the wait fails
		return bytes.Contains(log, []byte("converting this node's part"))
	},
	func(m *machine) bool {
		_, err := os.Stat(filepath.Join(m.data, "groups", "1", "cluster", "member"))
		return os.IsNotExist(err)
	},
}

// killAt kills the server as soon as it has reached a step, and then sends the machine.
func (m *machine) killAt(ctx context.Context, reached func(*machine) bool, killed chan<- *machine) {
	for server := m.server; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if reached(m) {
			server.Kill()
			killed <- m
			return
		}
	}
}

// TestOtherVersionRestored: a group that the older version has recovered from a kit converts and gets voters again,
// whether the lost nodes are replaced before the upgrade or after it.
func TestOtherVersionRestored(t *testing.T) {
	for _, grows := range []string{"before", "after"} {
		t.Run(grows, func(t *testing.T) {
			s, home := oldGroup(t, 3, "hot:2")
			kit, before, after := filepath.Join(t.TempDir(), "kit"), s.file(2<<20), s.file(2<<20)
			home.run("put", before, "/before")
			home.run("kit", "new", "-o", kit)
			home.run("flush", "--copies")
			home.in(1).run("flush", "--copies")
			args := []string{"recover", kit, "--yes"}
			for _, m := range s.nodes {
				m.kill()
				args = append(args, "--drive", filepath.Join(m.data, "drives", "main"))
			}
			harness.Until(t, "the processes of the group have ended", func() bool {
				return !slices.ContainsFunc(s.nodes, func(m *machine) bool { return len(m.servers()) > 0 })
			})

			one := s.machine()
			one.other = home.other
			one.config(door)
			one.run(args...)
			one.start()
			one.host = told[api.Cluster](one, "cluster", "status").Self
			one.prints("before", "ls", "/", "--volume", s.volume)
			one.run("put", after, "/after")
			all := []*machine{one}
			upgrade := func() {
				for _, m := range slices.Backward(all) {
					m.stop()
					m.other = s.bin
					m.start()
				}
				one.prints("before", "ls", "/", "--volume", s.volume)
			}
			grow := func() {
				for _, m := range s.nodes {
					if m.host != one.host {
						one.run("cluster", "remove", m.host)
					}
				}
				for range 2 {
					m := s.machine()
					m.other = one.other
					m.config(door)
					m.join(one)
					all = append(all, m)
				}
				one.run("cluster", "voters", one.host, all[1].host, all[2].host)
				s.voters(3, all...)
			}
			if grows == "after" {
				upgrade()
			}
			grow()
			if grows == "before" {
				// New drives start this job, and the older version would not retry it if the upgrade made it fail.
				for _, m := range all[1:] {
					one.in(1).prints(m.host+"/main", "drive", "list")
				}
				one.in(1).run("job", "start", "--wait", "spread")
				upgrade()
			}
			s.converted(all...)
			s.firstLeader(all...).safe()
			one.kill()
			all[1].holds("/before", before)
			all[1].holds("/after", after)
			all[2].run("put", after, "/last")
		})
	}
}

// converted waits until group 1 is like one that this version has made, and any node may fail.
func (n *network) converted(nodes ...*machine) {
	n.t.Helper()
	n.until("no node has a port or a process for the group", func() string {
		if i := slices.IndexFunc(nodes, func(m *machine) bool { return m.hasGroupPort() || len(m.servers()) > 0 }); i >= 0 {
			return nodes[i].host + " has"
		}
		return ""
	})
	n.groups(1, nodes...)
	home := n.firstLeader(nodes...)
	n.until("the groups have the same names for the drives", func() string {
		if first, further := home.driveNames(), home.driveNames("--group", "1"); !slices.Equal(first, further) {
			return fmt.Sprint(first, further)
		}
		return ""
	})
}

// hasGroupPort reports whether the machine listens on the port that group 1 had before 0.23.0.
func (m *machine) hasGroupPort() bool {
	m.t.Helper()
	out, err := m.outside(m.t.Context(), "ss", "-Htln").Output()
	if err != nil {
		m.t.Fatal(err)
	}
	return strings.Contains(string(out), ":7426 ")
}

// driveNames returns the sorted names in 'drive list'.
func (m *machine) driveNames(flags ...string) (names []string) {
	m.t.Helper()
	for _, d := range told[api.Drives](m, append([]string{"drive", "list"}, flags...)...).Drives {
		names = append(names, d.Name)
	}
	slices.Sort(names)
	return names
}
