package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// TestFollowersCutOffFromEachOther: the leader reaches both followers, but they could elect no successor.
func TestFollowersCutOffFromEachOther(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(door)
	}
	all[0].start()
	all[0].run("cluster", "init", "--manual")
	all[1].join(all[0])
	all[2].join(all[0])
	all[0].drives(3)
	all[0].run("policy", "set", "/", "copies=hot:2")
	all[0].run("cluster", "voters", "n1", "n2", "n3")
	leader := n.voters(3, all...)
	followers := slices.DeleteFunc(all, func(m *machine) bool { return m == leader })
	expect := func(safe bool) {
		t.Helper()
		n.until("status follows the network", func() string {
			s := told[api.Status](leader, "status")
			if s.Survival.AnyNode != safe || strings.Contains(fmt.Sprint(s.Problems), "cannot reach") == safe {
				return fmt.Sprintf("%v %+v", s.Problems, s.Survival)
			}
			return ""
		})
	}
	expect(true)
	followers[0].ns.IP("route add unreachable " + followers[1].address)
	expect(false)
	followers[0].ns.IP("route del unreachable " + followers[1].address)
	expect(true)
}
