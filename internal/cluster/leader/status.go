package leader

import (
	"context"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
)

// Describe returns the nodes and their state: fsapi.NotExist without a cluster.
func (ns *Nodes) Describe() (api.Cluster, error) {
	self, ok := ns.Table.Leader()
	if !ok {
		return api.Cluster{Nodes: []api.ClusterNode{}}, fsapi.Errorf(fsapi.NotExist, "this server is in no cluster: 'strake cluster init' makes one")
	}
	out := api.Cluster{ID: ns.Table.Identity().Cluster.String(), Self: self.Name, Nodes: []api.ClusterNode{}, Authority: ns.Table.Identity().CAFingerprint()}
	rules := ns.Table.Rules()
	out.Automatic, out.OneCopy = rules.Automatic, string(rules.OneCopy)
	slow := slowNodes(ns)
	for _, m := range ns.Table.Members() {
		v := api.ClusterNode{
			NodeID: uint32(m.NodeID), Name: m.Name, Leader: m.Leader, Address: m.Address, Site: m.Site, Rack: m.Rack,
			State: api.NodeOnline, Version: api.Version(),
		}
		v.Voter, v.Role, v.Slow = ns.hasJoinedVoters(m.NodeID), m.Role.Name(), slow[m.Name].Text
		if m.Leader && ns.o.Term == nil {
			v.Drives = len(ns.o.Drives().Table.OnNode(""))
		} else {
			ns.describePeer(&v)
		}
		out.Nodes = append(out.Nodes, v)
	}
	return out, nil
}

// Count counts the nodes; nil without a cluster.
func (ns *Nodes) Count() *api.NodeCount {
	members := ns.Table.Members()
	if members == nil {
		return nil
	}
	cordoned := member.Where(members, func(m member.Member) bool { return m.AdminState != member.InService })
	c := &api.NodeCount{Total: len(members), Cordoned: member.Names(cordoned)}
	for _, p := range ns.Peers() {
		if p.Unreachable() != nil {
			c.Unreachable++
		}
	}
	return c
}

func (ns *Nodes) describePeer(v *api.ClusterNode) {
	v.Drives = len(ns.o.Drives().Table.OnNode(v.Name))
	p := ns.Peer(member.NodeID(v.NodeID))
	if p == nil {
		return // just removed
	}
	offers, status, since, err := p.Status()
	v.Version, v.HTTP, v.URLs = status.Version, forward.ReachedAt(status.HTTP, v.Address), status.URLs
	if !since.IsZero() {
		v.Since = &since
	}
	if leaf := p.Link.PeerCertificate(); leaf != nil {
		v.CertificateExpires = &leaf.NotAfter
	}
	if err != nil {
		v.State, v.Error = api.NodeUnreachable, err.Error()
		if old := tooOld(ns, p.Number); old != nil {
			v.Version = old.Release
		}
		return
	}
	v.Voter, v.Strain = v.Voter && status.Trouble == "", status.Strain
	v.Learner = isLearning(ns, new(ns.Member(p.Number)), &status)
	v.ClockAhead = status.Clock(time.Now()).Sub(ns.clocks().machine().Round(0)).Round(time.Second)
	for i := range offers {
		if o := &offers[i]; o.Error != "" {
			v.Problems = append(v.Problems, "drive "+o.Name+": "+strings.TrimPrefix(o.Error, "drive "+o.Name+": "))
		}
	}
	v.Problems = append(v.Problems, ns.adopter.refusals(offers)...)
}

// Samples returns the metrics of the nodes.
func (ns *Nodes) Samples() (out []telemetry.Sample) {
	c, err := ns.Describe()
	if err != nil {
		return nil
	}
	is := func(yes bool) int {
		if yes {
			return 1
		}
		return 0
	}
	s, err := ns.o.Tally().Summary(context.Background())
	counted := err == nil && s.Ready
	for i := range c.Nodes {
		v := &c.Nodes[i]
		m := ns.Member(member.NodeID(v.NodeID))
		left, need := ns.VotesWithout(func(o member.Member) bool { return o.NodeID == m.NodeID })
		out = append(out,
			telemetry.Gauge("node_up", "1 while a node of the cluster answers.", is(v.State == api.NodeOnline), "node", v.Name),
			telemetry.Gauge("node_slow", "1 while a node is much slower than the others, by its link or by all its drives.", is(v.Slow != ""), "node", v.Name),
			telemetry.Gauge("node_resting", "1 while a node is cordoned or drained.", is(m.AdminState != member.InService), "node", v.Name),
			telemetry.Gauge("node_required", "1 if all files would be unavailable without this node.", is(left < need), "node", v.Name))
		if counted {
			out = append(out, telemetry.Gauge("node_only_bytes", "Bytes that could not be read without a node.",
				s.Units[redundancy.Machine][v.Name].Unreadable.Bytes, "node", v.Name))
		}
		if v.CertificateExpires != nil {
			out = append(out, telemetry.Gauge("node_certificate_end_timestamp_seconds",
				"When the certificate of a node ends. It is renewed 30 days before.", telemetry.UnixSeconds(*v.CertificateExpires),
				"node", v.Name))
		}
		if v.State == api.NodeOnline && !v.Leader {
			out = append(out, telemetry.Gauge("node_clock_ahead_seconds", "How far the clock of a node is ahead of the leader's.",
				v.ClockAhead.Seconds(), "node", v.Name))
		}
	}
	return out
}
