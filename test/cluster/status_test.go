package cluster

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// TestStatusAnywhere: who watches any node hears how the whole store is, with the exit code that the home has.
func TestStatusAnywhere(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one, two, three := all[0], all[1], all[2]
	for _, m := range all {
		m.config(door)
	}
	one.start()
	one.run("cluster", "init", "--manual")
	two.join(one)
	three.join(one)
	one.drives(3)
	for _, m := range all { // the store is empty, and nothing that is written would survive a node
		if text := m.run("status"); !strings.HasPrefix(text, "something needs attention") || !strings.Contains(text, "'strake cluster voters'") {
			t.Errorf("%s says:\n%s", m.host, text)
		}
		v, code := m.check()
		if code != "1" || !slices.ContainsFunc(v.Findings, func(f api.ClusterFinding) bool { return f.Kind == api.WeakOneCopy }) {
			t.Errorf("the check on %s exits with %q: %+v", m.host, code, v.Findings)
		}
	}
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("put", n.file(5<<20), "/file")
	one.whole()

	says := func(home, node *machine, word, code string) {
		t.Helper()
		node.until("it says what the home says", func() string {
			want, wcode := home.try("status", "--check")
			got, gcode := node.try("status", "--check")
			if got != want || gcode != wcode || !strings.HasPrefix(got, word+": ") || gcode != code {
				return want + wcode + "\n" + got + gcode
			}
			a, b := told[api.Status](home, "status"), told[api.Status](node, "status")
			if a.Health != b.Health || !slices.Equal(a.Problems, b.Problems) || !reflect.DeepEqual(a.Survival, b.Survival) || b.Survival.AnyNode != (word == "ok") {
				return fmt.Sprintf("%v %+v\n%v %+v", a.Problems, a.Survival, b.Problems, b.Survival)
			}
			return ""
		})
	}
	lost := func(node *machine, why string) {
		t.Helper()
		node.until("it says that nobody knows", func() string {
			if got, code := node.try("status", "--check"); !strings.HasPrefix(got, "lost: ") || !strings.Contains(got, why) || code != "exit status 2" {
				return got + code
			}
			return ""
		})
	}
	says(one, three, "attention", "exit status 1") // it has no voters
	two.kill()
	three.until("it knows of the dead node", func() string {
		if text := three.run("status"); !strings.Contains(text, "node n2 is unreachable") || three.on("n2").State != api.NodeUnreachable {
			return text
		}
		return ""
	})
	says(one, three, "attention", "exit status 1")
	one.kill()
	lost(three, "the leader of the cluster cannot be reached from node n3")

	one.start()
	two.start()
	one.drives(3)
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all...)
	home.whole()
	for _, m := range all {
		says(home, m, "ok", "")
	}
	var rest []*machine
	for _, m := range all {
		if m != home {
			rest = append(rest, m)
		}
	}
	rest[0].kill()
	says(home, rest[1], "attention", "exit status 1")
	replaceDeadVoter(home, rest[0], n.machine()).kill()
	home.kill()
	home.away = true
	lost(rest[1], "the cluster has no leader")
}

// replaceDeadVoter does what the check advises for a voter that is gone for good. It returns spare.
func replaceDeadVoter(leader, dead, spare *machine) *machine {
	advice := func(want string) (todo string) {
		leader.t.Helper()
		leader.until("the advice for a dead voter", func() string {
			v, _ := leader.check()
			for _, f := range v.Findings {
				if todo = f.Remedy; f.Kind == "node_away" && f.Subject == dead.host && strings.Contains(todo, want) {
					return ""
				}
			}
			return fmt.Sprintf("%q is not in %+v", want, v.Findings)
		})
		return todo
	}
	advice("add a node NEW with 'strake cluster invite'")
	spare.config(door)
	spare.join(leader)
	for _, command := range regexp.MustCompile(`'strake (cluster [^']+)'`).FindAllStringSubmatch(advice(" "+spare.host+"'"), -1) {
		leader.run(strings.Fields(command[1])...)
	}
	for _, v := range told[api.Cluster](leader, "cluster", "status").Nodes {
		if v.Name == dead.host {
			leader.t.Errorf("the advice did not remove %s", dead.host)
		}
	}
	return spare
}
