package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// CI's share of 'tools/test groups'.
func TestCheckInGroup(t *testing.T) {
	t.Setenv(harness.GroupEnv, "1")
	TestCheck(t)
}

// enterGroup continues a story in group 1 if harness.InGroup says so. Its nodes become the voters of that group, and
// its commands and clients use a new volume there. Bystanders join, and vote with n1 in group 0. Their drives are cold,
// so the story's data stays on its own nodes.
func (n *network) enterGroup(nodes ...*machine) {
	n.t.Helper()
	if !harness.InGroup() {
		return
	}
	one := nodes[0]
	for i := range harness.GroupNodes - len(nodes) {
		m := n.machineAt(101 + i)
		m.config(fmt.Sprintf("[[drive]]\nname = \"cold\"\ntier = \"cold\"\npath = \"%s-cold\"\n", m.data) + n.settings)
		m.join(one)
		n.bystanders = append(n.bystanders, m)
	}
	one.run("cluster", "auto") // in a manual cluster, all groups have the same voters
	all, voters := slices.Concat(nodes, n.bystanders), []*machine{one, n.bystanders[0], n.bystanders[1]}
	one.run("cluster", "voters", one.host, voters[1].host, voters[2].host)
	n.until("the bystanders vote", func() string {
		_, c := n.home(all...)
		for _, v := range c.Nodes {
			if v.Voter != (named(voters, v.Name) != nil) {
				return fmt.Sprintf("%+v", c.Nodes)
			}
		}
		return ""
	})
	n.until("the former voters have restarted, and the group is created", func() string {
		_, failure := one.try("cluster", "group", "create")
		return failure
	})
	g := n.groups(1, all...)[0]
	if slices.ContainsFunc(nodes, func(m *machine) bool { return !slices.Contains(g.Voters, m.host) }) {
		n.t.Fatalf("the voters of group 1 are %v", g.Voters)
	}
	one.run("volume", "create", harness.GroupVolume, "--group", "1")
	n.volume, n.group = harness.GroupVolume, 1
}

// named returns the machine with a host name, or nil.
func named(machines []*machine, host string) *machine {
	if i := slices.IndexFunc(machines, func(m *machine) bool { return m.host == host }); i >= 0 {
		return machines[i]
	}
	return nil
}

// scoped adds the story's volume or group to a command that would otherwise use the default one.
func (n *network) scoped(args []string) []string {
	is := func(commands ...string) bool {
		return slices.ContainsFunc(commands, func(c string) bool { return strings.HasPrefix(strings.Join(args, " "), c+" ") })
	}
	switch {
	case n.volume != "" && is("put", "cat", "mount", "policy set") && !slices.Contains(args, "--volume"):
		return append(slices.Clone(args), "--volume", n.volume)
	case n.group != 0 && is("cluster move"):
		return append(slices.Clone(args), "--group", fmt.Sprint(n.group))
	}
	return args
}

// prefix is what comes before a path at a door that serves all volumes: nothing for the default volume, otherwise
// lead and the name.
func (n *network) prefix(lead string) string {
	if n.volume == "" {
		return ""
	}
	return lead + n.volume
}

// setCopies gives the default volume and the story's own a number of copies.
func (m *machine) setCopies(copies string) {
	m.t.Helper()
	m.run("policy", "set", "/", "copies="+copies, "--volume", "main")
	if m.volume != "" {
		m.run("policy", "set", "/", "copies="+copies)
	}
}

// firstLeader is the leader of group 0.
func (n *network) firstLeader(machines ...*machine) *machine {
	n.t.Helper()
	m, _ := n.leaderOf(0, slices.Concat(machines, n.bystanders)...)
	return m
}
