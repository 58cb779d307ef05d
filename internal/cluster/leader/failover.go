package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// isVoter reports whether a node has a vote in Raft now. A node that has lost its metadata has none, though Raft lists its
// old incarnation until the new one has caught up.
func (ns *Nodes) isVoter(n member.NodeID) bool {
	if !inRaft(ns.o.Term, n) {
		return false
	}
	m := ns.Member(n)
	return m.Leader || ns.o.Term.RaftID(n) == voter.ID(&m)
}

// hasJoinedVoters is isVoter for reports. It is false until the change that adds the node has left joint consensus: an
// operator who sees the new voter may switch an old one off.
func (ns *Nodes) hasJoinedVoters(n member.NodeID) bool {
	if !ns.isVoter(n) {
		return false
	}
	id := ns.o.Term.RaftID(n)
	return !ns.o.Term.RaftNode().Status().Members.Joining(id)
}

// inRaft reports whether Raft lists any incarnation of a node as a voter. t may be nil.
func inRaft(t Term, n member.NodeID) bool { return t != nil && t.RaftID(n) != 0 }

// VotesWithout returns how many voters would be in sync if the nodes that gone selects failed, and how many an
// election needs. Without voters the leader counts as the only one.
func (ns *Nodes) VotesWithout(gone func(member.Member) bool) (left, need int) {
	self, _ := ns.Table.Leader()
	if !gone(self) {
		left = 1
	}
	if ns.o.Term == nil {
		return left, 1
	}
	for _, p := range ns.Peers() {
		if p.Number != self.NodeID && ns.inSync(p) && !gone(ns.Member(p.Number)) {
			left++
		}
	}
	return left, len(ns.o.Term.RaftNode().Status().Members.Voters)/2 + 1
}

// transferLeadership stops this server, and hands the leadership to the voter that req names.
func (a *Admin) transferLeadership(ctx context.Context, req api.Named) (out api.ClusterChanged, err error) {
	m, err := a.ns.Table.ByName(req.Name)
	if err != nil {
		return out, err
	}
	switch {
	case m.Role == member.RoleWitness:
		return out, fsapi.Errorf(fsapi.Invalid, "%s is a witness: it has no keys, and cannot be the leader. Name another voter", m.Name)
	case a.term == nil || !m.Voter:
		return out, fsapi.Errorf(fsapi.Invalid, "%s is not a voter, and cannot be the leader: see 'strake cluster voters'", m.Name)
	case m.Leader:
		return out, fsapi.Errorf(fsapi.Exist, "%s is the leader already", m.Name)
	}
	p, _, err := a.ns.peerByName(m.Name)
	if err := a.ns.AwaitSettled(ctx, 0, func() bool { return p == nil || a.ns.inSync(p) || !inTransition(a.ns, p) }); err != nil {
		return out, err
	}
	if err != nil || p.Unreachable() != nil {
		return out, fsapi.Errorf(fsapi.Busy, "%s is unreachable", m.Name)
	}
	if m.AdminState == member.Draining {
		return out, fsapi.Errorf(fsapi.Busy, "%s is drained, and would step down again: first run 'strake cluster uncordon %[1]s'", m.Name)
	}
	if !a.ns.isVoter(m.NodeID) {
		return out, fsapi.Errorf(fsapi.Busy, "%s does not have the metadata yet: 'strake status' says why", m.Name)
	}
	if err := checkSuccessor(ctx, a.ns, p); err != nil {
		return out, fsapi.Errorf(fsapi.Busy, "%s cannot take over: %v. Choose another voter, or see 'strake status'", m.Name, err)
	}
	a.term.SetSuccessor(func() member.NodeID { return m.NodeID })
	a.ns.stepDown()
	out.Note = m.Name + " becomes the leader once all pending writes are stored"
	return out, nil
}

// checkSuccessor returns why a voter could not lead now. It asks the node, since its last heartbeat may be seconds old.
func checkSuccessor(ctx context.Context, ns *Nodes, p *Peer) error {
	r := ns.o.Term.RaftNode()
	ctx, cancel := context.WithTimeout(ctx, r.Status().Strain.Stretch(2*heartbeatTimeout))
	defer cancel()
	status, err := peer.SendHeartbeat(ctx, p.Link, newHeartbeat(ns))
	var trial peer.Reach
	if err == nil {
		trial, _ = peer.Call[peer.Reach](ctx, p.Link, peer.OpReach, peer.ReachRequest{}) // an earlier release may not know the call
	}
	p.mu.Lock()
	keysErr := p.keysErr
	p.mu.Unlock()
	switch now := time.Now(); {
	case err != nil:
		return fmt.Errorf("it is unreachable: %w", err)
	case status.Trouble != "":
		return fmt.Errorf("it is out of sync: %s", status.Trouble)
	case status.Full:
		return errors.New("the disk of its metadata is nearly full")
	case keysErr != nil:
		return keysErr
	case trial.CannotLead != "":
		return errors.New(trial.CannotLead)
	case ns.clocks().cluster(now).skew(status.Clock(now)).Abs() > MaxClockSkew:
		return errors.New("its clock is wrong")
	case r.AwaitInSync(ctx, ns.o.Term.RaftID(p.Number)) != nil:
		return errors.New("it is out of sync: it is still catching up with the metadata")
	}
	return nil
}

// inSync reports whether a node is a voter with working metadata, by its last heartbeat.
func (ns *Nodes) inSync(p *Peer) bool {
	_, status, _, err := p.Status()
	return err == nil && status.Trouble == "" && ns.isVoter(p.Number)
}

// successors returns the candidates whose dry run has not failed.
func successors(ns *Nodes) []member.NodeID {
	return slices.DeleteFunc(candidates(ns), func(n member.NodeID) bool {
		p := ns.Peer(n)
		return p == nil || p.lastReach().CannotLead != ""
	})
}

// candidates returns the voters that could win the next term, best first. They are in sync, are not witnesses and have a
// correct clock. Voters that are slow, nearly full or lack files come last, and draining ones are returned only if there
// is no other.
func candidates(ns *Nodes) []member.NodeID {
	var fit, strained, draining []member.NodeID
	slow := slowNodes(ns)
	now := time.Now()
	is := ns.clocks().cluster(now)
	for _, p := range ns.Peers() {
		_, status, _, _ := p.Status()
		if p.Number == ns.o.Term.Number() || !ns.inSync(p) || ns.Member(p.Number).Role == member.RoleWitness ||
			is.skew(status.Clock(now)).Abs() > MaxClockSkew {
			continue
		}
		switch m := ns.Member(p.Number); {
		case m.AdminState == member.Draining:
			draining = append(draining, p.Number)
		case status.Full || slow[m.Name].Text != "" || len(p.lastReach().BadFiles) > 0:
			strained = append(strained, p.Number)
		default:
			fit = append(fit, p.Number)
		}
	}
	if fit = append(fit, strained...); len(fit) == 0 {
		return draining
	}
	return fit
}

// successor chooses the next leader for a planned failover; 0: there is none.
func (ns *Nodes) successor() member.NodeID { return cmp.Or(successors(ns)...) }

// preferSuccessors passes the successors to Raft, which sees the voters' logs but not their clocks. Raft needs
// the list in advance, because it ends the term by itself as soon as this node's clock is found to be skewed.
func preferSuccessors(ns *Nodes) {
	if ns.o.Term == nil {
		return
	}
	var ids []raft.NodeID
	for _, n := range successors(ns) {
		ids = append(ids, ns.o.Term.RaftID(n))
	}
	ns.o.Term.RaftNode().PreferSuccessors(ids)
}

// handoverTarget is the successor, unless that is draining too; zero: there is none.
func (ns *Nodes) handoverTarget() (m member.Member) {
	if ns.o.Term == nil {
		return m
	}
	if to := ns.Member(ns.successor()); to.AdminState != member.Draining {
		return to
	}
	return m
}

// stepDownIfDrained stops this server if its node is drained and another voter can take over.
func (v *voterSync) stepDownIfDrained() {
	if self, _ := v.ns.Table.Leader(); self.AdminState != member.Draining {
		return
	}
	if to := v.ns.handoverTarget(); to.NodeID != 0 {
		v.ns.n.Log.Info("this node is drained: stepping down as leader", "next", to.Name)
		v.ns.stepDown()
	}
}
