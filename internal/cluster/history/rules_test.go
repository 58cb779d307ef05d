package history

import (
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
)

func TestRules(t *testing.T) {
	recovered := member.History{ID: "copy", Era: 7}
	isolated := func(_, other *member.Lineage) { other.Isolated = true }
	moved := func(_, other *member.Lineage) { other.Isolated, other.Moved = true, true }
	settled := func(_, other *member.Lineage) { other.Isolated, other.Moved, other.Settled = true, true, true }
	consulted := func(_, other *member.Lineage) { other.Consulted = []member.NodeID{9} }
	rival := func(own, _ *member.Lineage) { own.Rivals = member.Histories{recovered} }
	contested := func(own, other *member.Lineage) { other.Rivals = member.Histories{own.History} }
	replaced := func(own, other *member.Lineage) { own.Former, other.Former = member.Histories{recovered}, nil }
	sibling := func(_, other *member.Lineage) { other.Former = nil }
	for _, c := range []struct {
		name string
		// One letter for each voter: - is down, s has just started, l has had a leader, o runs the other history,
		// b does so after the group had served without it, and c is where its leader calls from. The recovered machine
		// runs as the first.
		voters  string
		silence time.Duration
		change  func(own, other *member.Lineage)
		follows bool
	}{
		{"an election", "-ll", time.Hour, consulted, false},
		{"a cold start with a quorum", "-ss", time.Hour, nil, false},
		{"a cold start, the original first", "s--", time.Hour, nil, false},
		{"a cold start beside a trial", "-s-", time.Minute, isolated, false},
		{"a cold start beside a known trial", "-s-", time.Hour, rival, false},
		{"a trial that others have refused", "---", time.Hour, contested, false},
		{"the only voter restarts", "-", time.Second, nil, false},
		{"the only voter runs", "l", time.Hour, consulted, false},
		{"one voter went alone", "oll", time.Hour, nil, false},
		{"one voter went alone, and another restarts", "ol-", time.Second, nil, false},
		{"a trial has got one voter", "sos", time.Hour, nil, false},
		{"a trial has got one voter of five", "-osss", time.Hour, nil, false},
		{"a cut-off voter went alone, and the others restart", "bss", time.Hour, nil, false},
		{"the same, one after the other", "bs-", time.Minute, nil, false},
		{"an old leader returns", "---", time.Hour, replaced, false},
		{"a node of another recovery returns", "oss", time.Hour, sibling, false},
		{"a trial gets a voter's address after a power cut", "oss", time.Hour, moved, false},
		{"the same, and the voters boot one by one", "os-", time.Minute, moved, false},
		{"the same with the only voter", "o", time.Minute, moved, false},
		{"a known trial gets a voter's address", "oss", time.Hour, rival, false},
		{"a trial in a container starts before its host's voter", "css", time.Hour, isolated, false},
		{"the same, and the voters boot one by one", "cs-", time.Minute, isolated, false},
		{"one of the returning voters has served", "osl", time.Hour, nil, false},

		{"old voters return to one that had reached nobody", "oss", 0, isolated, true},
		{"a proven recovery has got a voter's address", "oss", 0, settled, true},
		{"a cut-off voter went alone, and the majority stays away", "bs-", isolatedGrace, nil, true},
		{"old voters return together", "oss", 0, nil, true},
		{"the old leader returns with them", "scs", 0, nil, true},
		{"a survivor that the recovery asked", "-l-", 0, consulted, true},
		{"the only voter was rebuilt in place", "c", 0, nil, true},
		{"a new machine with the old disks", "-s-", restartGrace, nil, true},
		{"a new machine with only a backup", "---", isolatedGrace, isolated, true},
		{"most voters have adopted a rival", "loo", 0, rival, true},
	} {
		own := new(member.Lineage)
		other := &member.Lineage{History: recovered, Former: member.Histories{own.History}, Founder: 1}
		if c.change != nil {
			c.change(own, other)
		}
		var peers []member.Member
		var answers []locate.Answer
		var outlived []member.NodeID
		callerAt := "spare"
		for i, state := range c.voters {
			m := member.Member{NodeID: member.NodeID(i + 1), Address: fmt.Sprint(i), Voter: true}
			peers = append(peers, m)
			h := locate.Holding{Lineage: own, Voters: []string{"some"}, Led: state == 'l', Silence: c.silence}
			switch state {
			case '-':
				continue
			case 'c':
				callerAt = m.Address
				continue
			case 'b':
				h.Lineage, outlived = other, append(outlived, m.NodeID)
			case 'o':
				h.Lineage = other
			}
			answers = append(answers, locate.Answer{
				Asked: m, From: member.Caller{NodeID: m.NodeID}, Holdings: locate.Holdings{Groups: map[uint32]locate.Holding{0: h}},
			})
		}
		e := &evidence{self: 9, own: own, other: other, outlived: outlived, sinceSeen: c.silence}
		e.gather(0, peers, answers, callerAt)
		if why := e.objection(); (why == nil) != c.follows {
			t.Errorf("%s: the objection is %v", c.name, why)
		}
	}
}

func TestLegacyWait(t *testing.T) {
	own := member.Lineage{History: member.History{ID: "copy", Era: 7}, Isolated: true, Origin: "n1"}
	answer := func(n member.NodeID, h locate.Holding) locate.Answer {
		name := fmt.Sprint("n", n)
		return locate.Answer{
			Asked: member.Member{NodeID: n, Name: name, Address: name}, From: member.Caller{NodeID: n},
			Holdings: locate.Holdings{Groups: map[uint32]locate.Holding{0: h}},
		}
	}
	self, voter := answer(1, locate.Holding{Lineage: &own}), locate.Holding{Term: 3, Voters: []string{"n1", "n2", "n3"}}
	for name, c := range map[string]struct {
		answers       []locate.Answer
		atOnce, later bool
	}{
		"nobody answers":        {[]locate.Answer{self}, false, false},
		"a node has a leader":   {[]locate.Answer{self, answer(4, locate.Holding{Term: 3})}, false, false},
		"a majority runs":       {[]locate.Answer{self, answer(2, voter), answer(3, voter)}, false, false},
		"at another address":    {[]locate.Answer{answer(2, voter)}, false, true},
		"at the leader's place": {[]locate.Answer{self, answer(4, locate.Holding{})}, true, true},
	} {
		var w LegacyWait
		now := time.Now()
		if w.Over(0, &own, c.answers, now) != c.atOnce || w.Over(0, &own, c.answers, now.Add(isolatedGrace)) != c.later {
			t.Errorf("%s: want %v at once, and %v later", name, c.atOnce, c.later)
		}
	}
}

// TestOutlived: a node that the group has served without stays marked under a new leader, until it answers.
func TestOutlived(t *testing.T) {
	var r record
	for i, step := range []struct {
		unreachable map[member.NodeID]bool
		want        int
	}{{map[member.NodeID]bool{2: false}, 0}, {map[member.NodeID]bool{2: true}, 1}, {map[member.NodeID]bool{2: false}, 1}, {nil, 0}} {
		if r.noteUnreachable(step.unreachable); len(r.Outlived) != step.want {
			t.Errorf("step %d: %v", i, r.Outlived)
		}
	}
}
