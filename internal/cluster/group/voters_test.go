package group

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
)

// TestPickVoters: a group gets the nodes with the fewest votes, but never at the price of a site's failure.
func TestPickVoters(t *testing.T) {
	nodes := func(role member.Role, sites string) (list []member.Member) {
		for i, site := range sites {
			list = append(list, member.Member{NodeID: member.NodeID(i + 1), Name: string(rune('a' + i)), Role: role, Site: string(site)})
		}
		return list
	}
	votes := map[string]int{"a": 1, "b": 1, "c": 1}
	for sites, want := range map[string]string{"111111": "def", "1111": "abd", "123111": "bcd", "123123": "def"} {
		all := nodes(member.RoleFull, sites)
		if got := strings.Join(pickVoters(all[:3], nil, all, votes), ""); got != want {
			t.Errorf("in the sites %s the voters are %s, want %s", sites, got, want)
		}
	}
	if got := pickVoters(nodes(member.RoleStorage, "111"), nil, nodes(member.RoleFull, "111111"), votes); got != nil {
		t.Errorf("the group would not trust the leader of the first, and has the voters %v", got)
	}
}
