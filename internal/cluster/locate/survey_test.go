package locate

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// roundOf is a round of node 1 among voters that are recorded at old1, old2 and so on.
func roundOf(voters int, confirmed string, answers ...answer) *round {
	r := &round{self: 1, own: Greeting{Started: 1}, answers: answers, confirmed: func(at string) bool { return at == confirmed }}
	for n := 1; n <= voters; n++ {
		r.members = append(r.members, member.Member{NodeID: member.NodeID(n), Name: fmt.Sprint("n", n), Address: fmt.Sprint("old", n), KeyFingerprint: "key", Voter: true})
	}
	return r
}

func from(n member.NodeID, address string, g Greeting) answer {
	return answer{address: address, from: member.Caller{NodeID: n, KeyFingerprint: "key"}, Greeting: g}
}

// A new address is used only where a clone could not complete a second majority (D17).
func TestWhereAVoterIsReached(t *testing.T) {
	moved, third := from(2, "new2", Greeting{Started: 2}), from(3, "new3", Greeting{Started: 3})
	otherKey := moved
	otherKey.from.KeyFingerprint = "other"
	for name, c := range map[string]struct {
		r    *round
		want string // the address of node 2, or a part of its error
	}{
		"all have moved":              {roundOf(3, "", moved, third), "new2"},
		"the original answers":        {roundOf(3, "new2", moved, third, from(2, "old2", Greeting{Started: 9})), "old2"},
		"two at new addresses":        {roundOf(3, "", moved, third, from(2, "other2", Greeting{Started: 9})), "stop the clone"},
		"one at two addresses":        {roundOf(3, "", moved, third, from(2, "other2", Greeting{Started: 2})), "new2"},
		"another voter sees another":  {roundOf(3, "", moved, from(3, "old3", Greeting{Sees: map[member.NodeID]int64{2: 9}})), "stop the clone"},
		"the third is silent":         {roundOf(3, "", moved), "may be a clone"},
		"but it is the same machine":  {roundOf(3, "", from(2, "new2", Greeting{Was: "old2"})), "new2"},
		"a machine that was replaced": {roundOf(3, "", from(2, "new2", Greeting{Was: "older2"})), "may be a clone"},
		"but it is confirmed":         {roundOf(3, "new2", moved), "new2"},
		"it is configured to stay":    {roundOf(3, "", from(2, "new2", Greeting{Address: "old2", Was: "old2"}), third), "its cluster.address is old2"},
		"but a person says otherwise": {roundOf(3, "new2", from(2, "new2", Greeting{Address: "old2"}), third), "new2"},
		"one of five is silent":       {roundOf(5, "", moved, third, from(4, "old4", Greeting{})), "new2"},
		"two of five are silent":      {roundOf(5, "", moved, third), "may be a clone"},
		"another key":                 {roundOf(3, "new2", otherKey, third, answer{address: "old2", err: errors.New("silent")}), "silent"},
	} {
		n := c.r.judge().Nodes[1]
		if n.Err == nil && n.At != c.want || n.Err != nil && !strings.Contains(n.Err.Error(), c.want) {
			t.Errorf("%s: at %q, %v; want %s", name, n.At, n.Err, c.want)
		}
	}
}

func TestACloneFindsItsOriginal(t *testing.T) {
	for want, a := range map[string][]answer{
		"old1": {from(1, "old1", Greeting{Started: 9})},
		"":     {from(1, "old1", Greeting{Started: 1}), from(1, "new1", Greeting{Started: 9})},
	} {
		if got := roundOf(3, "", a...).original(); got != want {
			t.Errorf("the original is at %q, want %q", got, want)
		}
	}
}

func TestOutageSaysWhatToDo(t *testing.T) {
	s := roundOf(3, "", from(2, "new2", Greeting{}), from(3, "old3", Greeting{Trouble: "disk full"})).judge()
	if !s.HasLeaderOrQuorum() {
		t.Errorf("two of three voters cannot elect: %+v", s)
	}
	s = roundOf(3, "", from(2, "new2", Greeting{}), answer{address: "old3", err: errors.New("silent")}).judge()
	if text, todo := s.Outage(); s.HasLeaderOrQuorum() || !strings.Contains(text, "n3 (silent)") || !strings.Contains(todo, "'strake cluster find new2'") {
		t.Errorf("%s\n%s", text, todo)
	}
}

func TestAddressesAsPeopleWriteThem(t *testing.T) {
	got, err := withPorts([]string{"nas", "10.0.0.1:9", "fd00::1", "[fd00::2]", "[fd00::3]:9"})
	if want := []string{"nas:7425", "10.0.0.1:9", "[fd00::1]:7425", "[fd00::2]:7425", "[fd00::3]:9"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, %v", got, err)
	}
	for _, bad := range [][]string{nil, {""}, {":7425"}, {"a,b"}, {"http://nas:7420"}, {"nas:0"}, {"nas:x"}} {
		if _, err := withPorts(bad); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// No answer makes a node use an address at which the voter has not answered.
func FuzzGreeting(f *testing.F) {
	f.Add([]byte(`{"name":"n3","address":":1","started":3,"was":"old2","known":["x"],"confirmed":true,"sees":{"2":1},"members":[{"number":2}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var g Greeting
		if json.Unmarshal(text, &g) != nil {
			return
		}
		if n := roundOf(3, "", from(3, "new3", g)).judge().Nodes[1]; n.At != "" || n.Err == nil {
			t.Errorf("%+v", n)
		}
	})
}

// Voters that are too old give no hope of a leader, and the survey names the one that leads them.
func TestOldVoters(t *testing.T) {
	second, third := from(2, "old2", Greeting{Leads: true}), from(3, "old3", Greeting{})
	second.err, third.err = member.CheckRelease("n2", "v0.16.0"), member.CheckRelease("n3", "v0.16.0")
	if s := roundOf(3, "", third, second).judge(); s.HasLeaderOrQuorum() || s.TooOld == nil || s.TooOld.Node != "n2" {
		t.Errorf("got %+v", s)
	}
}
