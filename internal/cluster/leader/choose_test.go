package leader

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
)

// nodes reads "name", "name@site" or "name@site/rack". n1 is the leader, and names with w are witnesses.
func nodes(text string) (list []member.Member) {
	for word := range strings.FieldsSeq(text) {
		name, place, _ := strings.Cut(word, "@")
		m := member.Member{Name: name, Role: member.RoleFull, Leader: name == "n1"}
		m.Site, m.Rack, _ = strings.Cut(place, "/")
		if name[0] == 'w' {
			m.Role = member.RoleWitness
		}
		list = append(list, m)
	}
	return list
}

func TestCompleteVoters(t *testing.T) {
	for _, c := range []struct{ voters, spare, want string }{
		{"n1", "n2", ""},
		{"n1", "n2 n3 n4", "n1 n2 n3"},
		{"n1 n2 n3", "n4 n5", ""},
		{"n1 n3", "n4", "n1 n3 n4"},
		{"n1 n2 n3 n4", "n5 n6", "n1 n2 n3 n4 n5"},
		{"n1@a", "n2@a n3@b n4@b n5@c", "n1 n3 n5"},
		{"n1@a/1", "n2@a/1 n3@a/2 n4@a/3", "n1 n3 n4"},
		{"n1", "w2 n3", "n1 n3 w2"},
		{"n1", "w2 n3 n4", "n1 n3 n4"},
		{"n1@a", "w2@c n3@a n4@b", "n1 n4 w2"},
		{"n1", "w2 w3", ""}, // a quorum would have no node that can lead
	} {
		if got := strings.Join(member.Names(completeVoters(nodes(c.voters), nodes(c.spare))), " "); got != c.want {
			t.Errorf("%s with spare %s: %q, want %q", c.voters, c.spare, got, c.want)
		}
	}
}

func TestSpreadVoters(t *testing.T) {
	for _, c := range []struct{ voters, spare, want string }{
		{"n1 n2 n3", "n4", ""},
		{"n1 n2 w3", "n4", ""},
		{"n1@a n2@b n3@c", "n4@d", ""},
		{"n1@a n2@a n3@b", "n4@b", ""},
		{"n1@a n2@a n3@b", "n4@c", "n1 n4 n3"}, // not the leader
		{"n1@a/1 n2@a/1 n3@a/1", "n4@a/2", "n1 n2 n4"},
		{"n1@a n2@a w3@b", "w4@c", ""},
	} {
		if got := strings.Join(member.Names(spreadVoters(nodes(c.voters), nodes(c.spare))), " "); got != c.want {
			t.Errorf("%s with spare %s: %q, want %q", c.voters, c.spare, got, c.want)
		}
	}
}
