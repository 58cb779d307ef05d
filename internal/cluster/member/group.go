package member

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Roster looks a node up in the latest cluster map, and reports whether it may lead the Roster's metadata group.
// It returns the zero Member for a node that is not in the cluster. It must not block.
type Roster func(NodeID) (m Member, mayLead bool)

// InGroup returns this node's membership as a further group uses it. It has the node's certificate, and stores nothing.
func (m *Membership) InGroup(group uint32, roster Roster, leaderAddresses []string) *Membership {
	in := &Membership{
		key:      m.key,
		Identity: &Identity{Cluster: m.Cluster, NodeID: m.NodeID, root: m.root, clock: m.clock, group: group, node: m.Identity, roster: roster},
	}
	in.rec.Store(&memberRecord{Name: m.Name(), Role: m.Role(), LeaderAddresses: leaderAddresses})
	return in
}

// Node returns the identity of this node in group 0.
func (i *Identity) Node() *Identity { return cmp.Or(i.node, i) }

// admit checks a peer of a further group against the roster, and returns fsapi.Unauthorized unless its number and
// key match. In group 0 it accepts every peer.
func (i *Identity) admit(c Caller) (mayLead bool, err error) {
	if i.group == 0 {
		return c.IsLeader, nil
	}
	m, mayLead := i.roster(c.NodeID)
	if m.NodeID == 0 || m.KeyFingerprint != c.KeyFingerprint {
		return false, fsapi.Errorf(fsapi.Unauthorized, "node %d is not in the cluster, as far as node %d knows", c.NodeID, i.NodeID)
	}
	return mayLead, nil
}

// identify authenticates and admits a peer. leads is the peer's claim to lead a further group, which counts only
// if the roster allows it.
func (i *Identity) identify(chain []*x509.Certificate, leads bool) (Caller, error) {
	c, err := i.authenticate(chain)
	if err != nil || i.group == 0 {
		return c, err
	}
	mayLead, err := i.admit(c)
	c.IsLeader = leads && mayLead
	return c, err
}

// Port lets the servers of a node's further groups answer on the listener of group 0. The zero Port has none. Safe for
// concurrent use.
type Port struct {
	servers sync.Map // *Server by group number
}

// Revoke closes the connections to further groups from all nodes that the rosters no longer have.
func (p *Port) Revoke() {
	for _, s := range p.servers.Range {
		s.(*Server).drop(func(a *serverConn) bool {
			c := a.caller.Load()
			if c == nil {
				return false
			}
			_, err := a.s.o.Identity.admit(*c)
			return err != nil
		})
	}
}

func groupName(group uint32, leader bool) string {
	if leader {
		return leaderPrefix + groupName(group, false)
	}
	return fmt.Sprint("group-", group)
}

// parseGroupName is the inverse of groupName. It returns group 0 for any other name.
func parseGroupName(name string) (group uint32, leader bool) {
	name, leader = strings.CutPrefix(name, leaderPrefix)
	_, _ = fmt.Sscanf(name, "group-%d", &group)
	return group, leader
}

// route returns the server for the name in a TLS handshake, or s if that group does not run here.
func (s *Server) route(name string) *Server {
	if group, _ := parseGroupName(name); s.o.Port != nil {
		if to, ok := s.o.Port.servers.Load(group); ok {
			return to.(*Server)
		}
	}
	return s
}

// identify authenticates a caller. It returns fsapi.NoDevice if the caller has dialled another group, or the
// leader of a further group that this node does not lead.
func (s *Server) identify(state tls.ConnectionState, leads bool) (Caller, error) {
	i := s.o.Identity
	switch group, leader := parseGroupName(state.ServerName); {
	case group != i.group:
		return Caller{}, fsapi.Errorf(fsapi.NoDevice, "node %d does not serve group %d now", i.NodeID, group)
	case group != 0 && leader && !i.leads && s.leader.Load() == nil:
		return Caller{}, fsapi.Errorf(fsapi.NoDevice, "node %d is not the leader of group %d, or is still taking over", i.NodeID, group)
	}
	return i.identify(state.PeerCertificates, leads)
}

// Renumber converts the members of a group that numbered its nodes itself, as releases before 0.23.0 did. Each
// member of own takes the identity of the cluster node with the same name, and keeps its Raft ID. Members without
// such a node are dropped.
func Renumber(own, nodes []Member) (list []Member) {
	for _, m := range own {
		if i := slices.IndexFunc(nodes, func(n Member) bool { return n.Name == m.Name }); i >= 0 {
			m.Replica = cmp.Or(m.Replica, m.NodeID)
			list = append(list, m.withNode(&nodes[i]))
		}
	}
	return list
}

// withNode returns m, a member of a further group, with the fields that group 0 owns copied from node. Site and rack are
// not copied: the group learns them from the node itself, because a change makes it reopen drives.
func (m Member) withNode(node *Member) Member {
	m.NodeID, m.Name, m.Address, m.KeyFingerprint, m.Joined = node.NodeID, node.Name, node.Address, node.KeyFingerprint, node.Joined
	m.Role, m.Keyless, m.AdminState, m.NFS4 = node.Role, node.Keyless, node.AdminState, true
	return m
}

// MapVersion orders the maps of a cluster.
type MapVersion struct {
	Term uint64 `json:"term"` // the fencing term of group 0
	Seq  uint64 `json:"seq"`
}

// Before reports whether v is older than w.
func (v MapVersion) Before(w MapVersion) bool {
	return v.Term < w.Term || v.Term == w.Term && v.Seq < w.Seq
}

// Follow updates a further group's table from version v of the cluster map, and records self, which comes from
// Membership.InGroup, as the leader. The group keeps its own choice of voters. Follow creates a missing table, and
// converts one that still has its own CA.
//
// It returns fsapi.NotExist if self is not among nodes. If the table already reflects a newer map, it changes only
// the leader and returns fsapi.Stale. A zero v is never stale.
func (t *Table) Follow(ctx context.Context, self *Identity, v MapVersion, nodes []Member, oneCopy OneCopy) (stale error) {
	t.updateMu.Lock()
	defer t.updateMu.Unlock()
	was, a := cmp.Or(t.current.Load(), &tableRecord{}), &authority{cert: self.root}
	next, own := *was, was.Members
	if was.ID != self.Cluster {
		next, own = tableRecord{FormatVersion: recordVersion, ID: self.Cluster, Term: was.Term, LastNodeID: was.LastNodeID}, Renumber(own, nodes)
		next.Lineage = was.Lineage
		if err := t.sealAuthority(&next, a); err != nil {
			return err
		}
	} else if v != (MapVersion{}) && v.Before(was.Map) { // an older map would drop voters, whose Raft IDs would then be reused
		v, nodes, oneCopy, stale = was.Map, own, was.Rules.OneCopy, fsapi.Errorf(fsapi.Stale, "its leader waits for the current cluster map")
	}
	next.Map, next.Members, next.Rules = v, nil, Rules{OneCopy: oneCopy}
	for _, node := range nodes {
		m := Member{Site: node.Site, Rack: node.Rack, Replica: next.LastNodeID + node.NodeID} // above all of the group's own numbers
		if i := slices.IndexFunc(own, func(o Member) bool { return o.NodeID == node.NodeID }); i >= 0 {
			m = own[i]
		} else if i := slices.IndexFunc(own, func(o Member) bool { return o.Name == node.Name }); i >= 0 {
			m.Replaces = own[i].NodeID
		}
		m.Leader = node.NodeID == self.NodeID
		next.Members = append(next.Members, m.withNode(&node))
	}
	if !slices.ContainsFunc(next.Members, isLeader) {
		return fsapi.Errorf(fsapi.NotExist, "this node is not in the cluster map")
	}
	if next.ID != was.ID || next.Rules != was.Rules || !slices.Equal(next.Members, was.Members) {
		if err := t.storeRecord(ctx, &next); err != nil {
			return err
		}
	}
	t.ca.Store(a)
	i := &Identity{
		Cluster: self.Cluster, NodeID: self.NodeID, root: self.root, clock: self.clock, group: self.group, node: self.node, roster: self.roster, leads: true,
	}
	i.SetClaim(t.Claim)
	t.identity.Store(i)
	t.current.Store(&next)
	return stale
}

// CatchUp updates a table that was restored from a backup with a newer cluster map, whose highest node number is
// last. Nodes that have joined since are added as non-voters, and replace any older node of the same name except
// the leader. Nodes that were removed since have their keys revoked. They stay in the table, because the restored
// metadata still refers to their drives.
func (t *Table) CatchUp(ctx context.Context, nodes []Member, last NodeID) error {
	err := t.updateRecord(ctx, func(r *tableRecord) error {
		for i, m := range r.Members {
			if m.NodeID <= last && !m.Leader && Find(nodes, m.NodeID).NodeID == 0 {
				r.revoke(i)
			}
		}
		for _, m := range nodes { // in the order of their numbers
			if m.NodeID > r.LastNodeID && m.Name != r.leader().Name {
				m.Leader, m.Voter, m.Learner, m.Incarnation = false, false, false, m.Incarnation+1
				r.Members = append(slices.DeleteFunc(r.Members, func(o Member) bool { return o.Name == m.Name }), m)
			}
		}
		r.LastNodeID = max(r.LastNodeID, last)
		return nil
	})
	if err != nil {
		return err
	}
	return t.RaiseLevel(ctx, OneClusterLevel, nil, ownRelease()) // a map exists only if all nodes, even lost ones, support this level
}
