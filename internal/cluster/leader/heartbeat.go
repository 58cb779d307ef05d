package leader

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A node that misses one heartbeat is unreachable at once, so that calls to its drives need not each time out.
const (
	heartbeatInterval = time.Second
	heartbeatTimeout  = 3 * time.Second
	// idleRounds is how many intervals a further group leaves between heartbeats to the members of its idle Raft group.
	idleRounds = 5
	// lostTimeout is how long a node may be unreachable before its connections are closed. The clients that it
	// forwarded may hold locks and disks, and will reconnect through another node.
	lostTimeout = 15 * time.Second
)

// firstHeartbeatTimeout is how long a new leader waits after a failover for nodes that may have died with the
// old one.
const firstHeartbeatTimeout = time.Second

// sendFirstHeartbeats finds out which nodes are reachable, before their drives are opened.
func (ns *Nodes) sendFirstHeartbeats(ctx context.Context) {
	peer.Each(ns.Peers(), func(p *Peer) { ns.sendHeartbeat(ctx, p, firstHeartbeatTimeout) })
	noteFullVoters(ns)
}

// RunHeartbeats sends heartbeats to all nodes until ctx ends. It acts on each reply in a goroutine of its own,
// so that a hung disk on one node delays no other.
func (ns *Nodes) RunHeartbeats(ctx context.Context) error {
	var reconciling sync.WaitGroup
	defer reconciling.Wait()
	var raising sync.Mutex
	reconciling.Go(func() { ns.beacon.Run(ctx, ns.Table.Identity) })
	var idle uint64 // raft.Node.IdlePeriod at the last round
	for round := 0; ; round++ {
		var next <-chan time.Time // never, while this is the only node
		if list := ns.Peers(); len(list) > 0 {
			if was := idle; ns.o.Member != nil && ns.o.Term != nil {
				// Raft's shared heartbeats show that these nodes run, and that the metadata has not changed.
				if idle = ns.o.Term.RaftNode().IdlePeriod(); idle != 0 && idle == was && round%idleRounds != 0 {
					list = slices.DeleteFunc(list, func(p *Peer) bool { return p.Unreachable() == nil && inRaft(ns.o.Term, p.Number) })
				}
			}
			if len(list) > 0 {
				peer.Each(list, func(p *Peer) { ns.sendHeartbeat(ctx, p, heartbeatTimeout) })
				preferSuccessors(ns)
				noteFullVoters(ns)
			}
			for _, p := range list {
				goUnlessBusy(&reconciling, &p.reaching, func() { askReach(ctx, ns, p, false) })
				goUnlessBusy(&reconciling, &p.reconciling, func() { ns.reconcile(ctx, p) })
			}
			next = clock.Aligned(ns.n.Clock).After(heartbeatInterval)
		}
		goUnlessBusy(&reconciling, &raising, func() { RaiseFormat(ctx, ns) })
		if ns.adopter.forgetRemoved(ctx) && next == nil {
			next = ns.n.Clock.After(heartbeatInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ns.wake:
			idle = 0
		case <-next:
		}
	}
}

// goUnlessBusy starts fn with busy held, unless that is held already.
func goUnlessBusy(all *sync.WaitGroup, busy *sync.Mutex, fn func()) {
	if busy.TryLock() {
		all.Go(func() {
			defer busy.Unlock()
			fn()
		})
	}
}

func newHeartbeat(ns *Nodes) peer.Heartbeat {
	return peer.Heartbeat{
		Leader: ns.leaderAddresses(), Members: ns.heartbeatMembers(), Term: ns.term.Load(), Level: ns.Table.Level(),
		Clock: ns.heartbeatClock(), Claim: ns.Table.Claim(), Starting: ns.starting.Load(), Revoked: ns.Table.Revocations(),
		Unreachable: ns.unreachable(),
	}
}

// unreachable returns peer.Heartbeat.Unreachable.
func (ns *Nodes) unreachable() map[member.NodeID]bool {
	nodes := map[member.NodeID]bool{}
	for _, p := range ns.Peers() {
		p.mu.Lock()
		if p.err != nil {
			nodes[p.Number] = p.lost
		}
		p.mu.Unlock()
	}
	return nodes
}

// sendHeartbeat sends one heartbeat, records the reply and the node's drives, and renews its certificate if
// that is due.
func (ns *Nodes) sendHeartbeat(ctx context.Context, p *Peer, timeout time.Duration) {
	if ns.o.Term != nil { // a starved node is slow, not gone
		timeout = ns.o.Term.RaftNode().Status().Strain.Stretch(timeout)
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var offers []remote.Offer
	beat := newHeartbeat(ns)
	beat.Hosts = ns.Serving.hostsFor(ns.Member(p.Number))
	known := speeds(ns)
	if known != nil && ns.o.Term != nil {
		beat.Slow = known.Slow(relativePosition(ns.Member(ns.o.Term.Number()), ns.Member(p.Number)))
	}
	_, before, _, _ := p.Status()
	status, err := peer.SendHeartbeat(limited, p.Link, beat)
	for i := 0; known != nil && i < len(status.Delayed); i++ {
		known.Delayed(status.Delayed[i])
	}
	if err == nil {
		err = ns.Table.CheckNodeLevel(status.Level)
	}
	if err == nil {
		offers, err = remote.Offers(limited, p.Link)
	}
	if ctx.Err() != nil {
		return
	}
	m := ns.Member(p.Number)
	if err != nil && limited.Err() != nil {
		err = member.ErrNoResponse(m.Address)
	}
	p.mu.Lock()
	changed := p.since.IsZero() || (p.err == nil) != (err == nil)
	if changed {
		p.since, p.changed = ns.n.Clock.Now(), true
	}
	if p.err = err; err == nil {
		p.offers = offers
	}
	was := p.lost
	p.lost = err != nil && ns.n.Clock.Now().Sub(p.since) >= lostTimeout
	lost := p.lost && !was
	missed := err != nil && ns.n.Clock.Now().Sub(p.since) >= announceAfter
	newServer := status.HTTP != "" && status.HTTP != p.status.HTTP
	if status.Version != "" { // it answered, though it may be too old
		p.recordStatusLocked(status, before.Settings)
	}
	p.mu.Unlock()
	if newServer {
		ns.o.ServersChanged()
	}
	switch {
	case changed && err != nil:
		p.Link.DropConnections() // fails the calls that wait for it
		ns.n.Log.Warn("node is unreachable", "node", m.Name, "address", m.Address, "err", err)
	case changed:
		ns.n.Log.Info("node is reachable", "node", m.Name, "address", m.Address, "version", status.Version)
	}
	if missed && !beat.Claim.Contested() { // clients of the living cluster must not find a copy
		ns.beacon.Announce(m.Address)
	}
	if lost {
		ns.disconnect(p.Number)
	}
	if err != nil {
		return
	}
	send := func(leaf []byte) error {
		_, err := peer.Call[api.Empty](limited, p.Link, peer.OpCertificate, leaf)
		return err
	}
	if err := ns.Table.RenewCertificate(p.Number, p.Link, send); err != nil {
		ns.n.Log.Error("cannot renew the certificate of a node; retrying", "node", m.Name, "err", err)
	}
}

// recordStatusLocked stores the reply to a heartbeat. settingsBefore is p.status.Settings when the heartbeat was
// sent. The caller holds p.mu.
func (p *Peer) recordStatusLocked(status peer.NodeStatus, settingsBefore *peer.SettingsState) {
	if status.Started != p.status.Started { // it restarted, perhaps with another configuration
		p.keysSent = time.Time{}
	}
	// The node has answered a change of settings meanwhile, and may have written this reply before that change.
	if p.status.Settings != settingsBefore {
		status.Settings = p.status.Settings
	}
	p.status = status
}

// reconcile acts on a node's last heartbeat: it probes, reopens and adds the node's drives.
func (ns *Nodes) reconcile(ctx context.Context, p *Peer) {
	m := ns.Member(p.Number)
	if m.Name == "" {
		return // just removed
	}
	p.mu.Lock()
	changed, status, err := p.changed, p.status, p.err
	p.changed = false
	p.mu.Unlock()
	if err == nil {
		if err := ns.noteReport(ctx, &status.History); err != nil && ctx.Err() == nil {
			ns.n.Log.Warn("cannot record what a node knows of the cluster's history; retrying", "node", m.Name, "err", err)
		}
		ns.settings.update(ctx, p, &m, status.Settings)
	}
	if changed {
		ns.o.Drives().ProbeNode(ctx, m.Name)
	}
	if err != nil || ctx.Err() != nil {
		return
	}
	if m.Site != status.Site || m.Rack != status.Rack {
		ns.updateLocation(ctx, m, status)
	}
	if offers, _, _, _ := p.Status(); m.Replaces != 0 {
		if err := ns.replacer.settle(ctx, m, offers, changed); err != nil && ctx.Err() == nil {
			ns.n.Log.Warn("cannot settle the drives of a replaced node; retrying", "node", m.Name, "err", err)
		}
	}
	if m.Role.HasDrives() {
		ns.adopter.adopt(ctx, p)
	}
}

// updateLocation records a node's new site or rack, and reopens its drives: the location of an open drive is
// fixed.
func (ns *Nodes) updateLocation(ctx context.Context, m member.Member, status peer.NodeStatus) {
	if err := ns.Table.Update(ctx, m.NodeID, func(m *member.Member) { m.Site, m.Rack = status.Site, status.Rack }); err != nil {
		ns.n.Log.Error("cannot record the site and rack of a node; retrying", "node", m.Name, "err", err)
		return
	}
	for _, rec := range ns.o.Drives().Table.OnNode(m.Name) {
		if err := ns.o.Drives().Reopen(ctx, rec.ID); err != nil {
			ns.n.Log.Warn("cannot reopen a drive after its node changed site or rack", "drive", rec.Name, "err", err)
		}
	}
}

// leaderAddresses returns where the leader is reached, now or after a failover.
func (ns *Nodes) leaderAddresses() []string {
	if ns.o.Term == nil {
		return ns.addresses()
	}
	var list []string
	for _, m := range ns.Table.Members() {
		if m.Voter && m.Role != member.RoleWitness || m.Leader {
			list = append(list, m.Address)
		}
	}
	return list
}

// heartbeatMembers returns the member table for peer.Heartbeat; nil without voters. A node that Raft still
// counts is listed as a voter or learner, so that it does not delete its metadata too early.
func (ns *Nodes) heartbeatMembers() []member.Member {
	if ns.o.Term == nil {
		return nil
	}
	now := ns.o.Term.RaftNode().Status().Members
	list := ns.Table.Members()
	for i := range list {
		m := &list[i]
		is := func(id raft.NodeID) bool { return voter.Is(m, id) }
		m.Voter = m.Voter || slices.ContainsFunc(now.Voters, is)
		if !m.Voter && !m.Learner && slices.ContainsFunc(now.Learners, is) {
			m.Learner = wasLearner(ns.Peer(m.NodeID))
			m.Voter = !m.Learner
		}
	}
	return list
}

// heartbeatClock returns peer.Heartbeat.Clock.
func (ns *Nodes) heartbeatClock() []int64 {
	if is := ns.clocks().cluster(time.Now()); !is.From.IsZero() {
		return []int64{is.From.UnixMilli(), is.To.UnixMilli()}
	}
	return nil
}

// register records the address that a node reports.
func (ns *Nodes) register(ctx context.Context, from member.Caller, here peer.Registration) error {
	address := here.Address
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "%q is not an address", address)
	}
	if host == "" {
		address = net.JoinHostPort(from.Address, port)
	}
	if err := refuseClone(ctx, ns, from, here.Started); err != nil {
		return err
	}
	was := ns.Member(from.NodeID).Address
	if err := ns.Table.Update(ctx, from.NodeID, func(m *member.Member) { m.Address = address }); err != nil {
		return err
	}
	ns.membersChanged(from.NodeID)
	if was != address {
		ns.n.Log.Info("a node has a new address", "node", ns.Member(from.NodeID).Name, "was", was, "address", address)
		ns.o.ServersChanged()
	}
	return nil
}
