package locate

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// Survey is the cluster as one node finds it without the leader's help.
type Survey struct {
	Nodes  []Node // in the order of the member table; empty if this node knows no table
	Leader string // the address of a node that claims to lead, or ""
	// TooOld describes a node that was refused because its release is too old, preferably the leader. It may be
	// nil.
	TooOld *member.TooOldError
}

// Node is a member with the result of greeting it.
type Node struct {
	member.Member
	Greeting Greeting
	At       string // the address at which it answered, or ""
	Err      error  // why it cannot take part in the cluster, or nil
	// Unconfirmed is set if the node answered at a new address that is not used, because the node may be a clone
	// or is still configured with its old address.
	Unconfirmed bool
}

// Votes returns how many voters could take part in an election, and how many there are.
func (s *Survey) Votes() (able, all int) {
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Voter {
			if all++; n.Err == nil {
				able++
			}
		}
	}
	return able, all
}

// HasLeaderOrQuorum reports whether there is a leader, or enough voters to elect one.
func (s *Survey) HasLeaderOrQuorum() bool {
	able, all := s.Votes()
	return s.Leader != "" || able > all/2
}

// Outage describes which voters a cluster without a quorum lacks, and what the administrator should do.
func (s *Survey) Outage() (text, todo string) {
	var missing, unconfirmed []string
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if n.Voter && n.Err != nil {
			missing = append(missing, fmt.Sprintf("%s (%s)", n.Name, problem.OneLine(n.Err)))
		}
		if n.Unconfirmed {
			unconfirmed = append(unconfirmed, n.At)
		}
	}
	able, all := s.Votes()
	text = fmt.Sprintf("the cluster has no leader, and everything waits: it needs %d of its %d voters, and has %d. Missing: %s",
		all/2+1, all, able, strings.Join(missing, "; "))
	if len(unconfirmed) > 0 {
		return text, fmt.Sprintf("If the machine has moved, and nothing runs at its old address, run 'strake cluster find %s' on this node.",
			strings.Join(unconfirmed, " "))
	}
	return text, "Start the missing voters. If their addresses have changed, run 'strake cluster find ADDRESS...' with the new ones. " +
		"If they run, this node is cut off from them. If they are gone for good, see 'strake cluster recover'."
}

// round holds the answers from greeting all known addresses once, and the state needed to evaluate them.
type round struct {
	self      member.NodeID
	own       Greeting
	members   []member.Member
	answers   []answer
	redirects map[member.NodeID]string // the redirects in effect
	confirmed func(address string) bool
}

// answersOf returns the successful answers from m. A leader matches without its key, because the leader of a
// cluster without voters has no key on record.
func (r *round) answersOf(m *member.Member) (list []*answer) {
	for i := range r.answers {
		if a := &r.answers[i]; a.from.NodeID == m.NodeID && (a.from.KeyFingerprint == m.KeyFingerprint || a.from.IsLeader) && a.err == nil {
			list = append(list, a)
		}
	}
	return list
}

// original returns this node's recorded address if another process answers there with this node's identity, which
// means that this one is a clone. Otherwise it returns "".
func (r *round) original() string {
	for i := range r.members {
		m := &r.members[i]
		if m.NodeID == r.self && slices.ContainsFunc(r.answersOf(m), func(a *answer) bool { return a.address == m.Address && a.Started != r.own.Started }) {
			return m.Address
		}
	}
	return ""
}

// judge builds the Survey, applying the rules for moved voters and clones in the package comment.
func (r *round) judge() (s Survey) {
	for i := range r.answers {
		a := &r.answers[i]
		if a.Leads && a.err == nil {
			s.Leader = a.address
		}
		if old, ok := errors.AsType[*member.TooOldError](a.err); ok && (s.TooOld == nil || a.Leads) {
			s.TooOld = old
		}
	}
	voters, silent := 0, 0
	for i := range r.members {
		if m := &r.members[i]; m.Voter {
			if voters++; m.NodeID != r.self && len(r.answersOf(m)) == 0 {
				silent++
			}
		}
	}
	for i := range r.members {
		n := r.find(&r.members[i])
		moved := n.At != "" && n.At != n.Address && n.At != r.redirects[n.NodeID] && n.NodeID != r.self
		switch {
		case n.Err != nil || !n.Voter:
		case moved && n.Greeting.Address == n.Address && !r.confirmed(n.At):
			n.Unconfirmed, n.Err = true, fsapi.Errorf(fsapi.NoDevice, "it answers at %s, but its cluster.address is %s, where it does not", n.At, n.Address)
		case moved && silent+1 > voters/2 && n.Greeting.Was != n.Address && !r.confirmed(n.At):
			n.Unconfirmed, n.Err = true, fsapi.Errorf(fsapi.NoDevice,
				"it answers at the new address %s, but that may be a clone of the machine at %s", n.At, n.Address)
		case n.Greeting.Trouble != "":
			n.Err = fsapi.Errorf(fsapi.IO, "%s", n.Greeting.Trouble)
		}
		s.Nodes = append(s.Nodes, n)
	}
	return s
}

// find returns where a member answers, preferring its recorded address, then its current redirect, then a
// confirmed address. It refuses a new address if two processes answer as that member.
func (r *round) find(m *member.Member) Node {
	if m.NodeID == r.self {
		return Node{Member: *m, Greeting: r.own, At: m.Address}
	}
	list := r.answersOf(m)
	for _, at := range []string{m.Address, r.redirects[m.NodeID]} {
		if i := slices.IndexFunc(list, func(a *answer) bool { return a.address == at }); i >= 0 {
			return Node{Member: *m, Greeting: list[i].Greeting, At: at}
		}
	}
	if len(list) == 0 {
		n := Node{Member: *m, Err: fsapi.Errorf(fsapi.NoDevice, "another node of the cluster answers at %s", m.Address)}
		if i := slices.IndexFunc(r.answers, func(a answer) bool { return a.address == m.Address && a.err != nil }); i >= 0 {
			n.Err = r.answers[i].err
		}
		return n
	}
	best := list[max(slices.IndexFunc(list, func(a *answer) bool { return r.confirmed(a.address) }), 0)]
	twice := slices.ContainsFunc(r.answers, func(a answer) bool {
		seen, ok := a.Sees[m.NodeID]
		return ok && seen != best.Started || a.from.NodeID == m.NodeID && a.err == nil && a.Started != best.Started
	})
	if twice {
		return Node{Member: *m, Err: fsapi.Errorf(fsapi.Exist, "two machines answer as this node, one of them at %s: stop the clone", best.address)}
	}
	return Node{Member: *m, Greeting: best.Greeting, At: best.address}
}
