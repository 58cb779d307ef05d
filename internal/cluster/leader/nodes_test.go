package leader

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
)

// A position leaves out the site and rack that a node shares with the leader.
func TestRelativePosition(t *testing.T) {
	leader := member.Member{Name: "n1", Site: "a", Rack: "1"}
	for want, m := range map[string]member.Member{
		"//n2": {Name: "n2", Site: "a", Rack: "1"}, "/2/n2": {Name: "n2", Site: "a", Rack: "2"}, "b/1/n2": {Name: "n2", Site: "b", Rack: "1"}, "//n3": {Name: "n3", Site: "a", Rack: "1"},
	} {
		if got := relativePosition(leader, m); got != want {
			t.Errorf("%+v: %s, want %s", m, got, want)
		}
	}
}

// A heartbeat that a change of settings overtakes does not bring back the settings from before the change.
func TestOvertakenHeartbeat(t *testing.T) {
	reply := func(digest string) peer.NodeStatus {
		return peer.NodeStatus{Settings: &peer.SettingsState{Digest: digest}}
	}
	p := &Peer{status: reply("old")}
	before := p.status.Settings
	p.status.Settings = reply("changed").Settings
	p.recordStatusLocked(reply("old"), before)
	if got := p.status.Settings.Digest; got != "changed" {
		t.Errorf("after the overtaken heartbeat: %s", got)
	}
	p.recordStatusLocked(reply("next"), p.status.Settings)
	if got := p.status.Settings.Digest; got != "next" {
		t.Errorf("after the next heartbeat: %s", got)
	}
}

// The clock of most nodes is right, and of two nobody knows which is.
func TestClocks(t *testing.T) {
	for _, c := range []struct {
		ahead []time.Duration // of the leader's clock: n1 is the leader
		want  string
	}{
		{[]time.Duration{0, 30 * time.Second, -20 * time.Second}, ""},
		{[]time.Duration{0, time.Hour, 0}, "the clock of node n2 is 1h0m0s ahead"},
		{[]time.Duration{0, time.Hour, time.Hour}, "the clock of node n1 is 1h0m0s behind"},
		{[]time.Duration{0, -2 * time.Minute, -2 * time.Minute, -2 * time.Minute, 0}, "the clock of node n1 is 2m0s ahead; the clock of node n5 is 2m0s ahead"},
		{[]time.Duration{0, -time.Hour}, "the clocks of n2 and n1 are 1h0m0s apart"},
		{[]time.Duration{0, time.Second}, ""},
		{[]time.Duration{0}, ""},
	} {
		var list []api.ClusterNode
		for i, ahead := range c.ahead {
			list = append(list, api.ClusterNode{Name: fmt.Sprintf("n%d", i+1), State: api.NodeOnline, ClockAhead: ahead})
		}
		list = append(list, api.ClusterNode{Name: "away", State: api.NodeUnreachable, ClockAhead: time.Hour})
		var lines []string
		for _, p := range clockProblems(list) {
			if p.Level != problem.Info {
				lines = append(lines, p.Line)
			}
		}
		if got := strings.Join(lines, "; "); got != c.want {
			t.Errorf("%v: %q, want %q", c.ahead, got, c.want)
		}
	}
}
