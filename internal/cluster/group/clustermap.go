package group

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// Open prepares the drives of a further group. On a leader of group 0 without voters, as after a restore, it
// gives the node's parts a certificate and a cluster map, which a node with an agent already has.
func (gs *Groups) Open(ctx context.Context) error {
	if gs.o.Host.States()[gs.o.Config.Group].Ready { // not in group 0, nor in a tool
		gs.o.Drives.Sharing.Prepare(ctx, gs.driveSource())
	}
	if gs.o.Voters || gs.o.Config.Group != 0 || gs.o.Nodes.Fence() == 0 {
		return nil
	}
	recs, err := gs.records(ctx)
	if _, absent := gs.o.FS.Stat(gs.o.Dir.Groups()); err != nil || len(recs) == 0 && absent != nil {
		return err
	}
	m, err := gs.o.Nodes.Table.LeaderMembership(ctx, gs.o.FS, gs.o.Dir.Cluster())
	if err != nil {
		return err
	}
	gs.o.Host.SetMembership(m)
	if gs.o.Nodes.Table.Level() >= member.OneClusterLevel {
		_, err = gs.updateMap(ctx)
	}
	return err
}

// Publish brings the cluster map up to date on all reachable nodes. The first map converts the groups of earlier
// releases, so it returns fsapi.NotSupported until all nodes are upgraded. Without further groups it does nothing.
func (gs *Groups) Publish(ctx context.Context) error {
	if recs, err := gs.records(ctx); err != nil || len(recs) == 0 {
		return err
	}
	if err := gs.o.Nodes.RequireVersion(ctx, member.OneClusterLevel); err != nil {
		return err
	}
	if m, _ := gs.o.Host.Map(); m == nil { // a restored leader may have learned of its first group just now
		if err := gs.Open(ctx); err != nil {
			return err
		}
	}
	m, err := gs.updateMap(ctx)
	if m == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var sent errgroup.Group
	for _, p := range gs.o.Nodes.Peers() {
		if _, status, _, err := p.Status(); err == nil && status.Map != m.Version {
			sent.Go(func() error {
				_, err := peer.Call[api.Empty](ctx, p.Link, peer.OpMap, m)
				return fsapi.Wrap(fsapi.KindOf(err), err, "send the cluster map to node "+m.Member(p.Number).Name)
			})
		}
	}
	return cmp.Or(sent.Wait(), err)
}

// updateMap builds the cluster map from the current state, and installs it on this node if it has changed. The
// metadata is synced first, so that a map never shows uncommitted state. The map is returned even if it cannot be
// stored here.
func (gs *Groups) updateMap(ctx context.Context) (*peer.Map, error) {
	gs.changing.Lock()
	defer gs.changing.Unlock()
	recs, err := gs.records(ctx)
	if err != nil {
		return nil, err
	}
	was, _ := gs.o.Host.Map()
	t := gs.o.Nodes.Table
	m := &peer.Map{Version: member.MapVersion{Term: t.Term()}, OneCopy: t.Rules().OneCopy, Members: t.Members(), LastNode: t.LastNodeID()}
	use := map[uint32]*drives.Use{}
	for i := range recs {
		r, stored := &recs[i], recs[i].Voters
		g := peer.GroupSpec{Number: r.Number, Removed: r.Removed, Voters: was.Group(r.Number).Voters}
		gs.mu.Lock()
		if st := gs.seen[r.Number]; st.Leader != "" {
			if g.Voters = st.voters(); g.Voters == nil { // it is new or restored
				g.Voters = []string{st.Leader}
			}
		}
		gs.mu.Unlock()
		if !r.Settled && gs.o.Voters { // a restored record may be older than the group's store
			g.Founder = member.NodeID(r.Founder)
		}
		if g.Want = gs.wantedVoters(recs, r, g.Voters); !slices.Equal(stored, r.Voters) {
			if err := gs.put(ctx, r); err != nil {
				return nil, err
			}
		}
		m.Groups, use[r.Number] = append(m.Groups, g), newestReport(gs.parts(r.Number)).Drives
	}
	if m.Drives, err = gs.o.Drives.Sharing.Catalog(ctx, gs.driveSource().Self, cmp.Or(was, m).Drives, use); err != nil {
		return nil, err
	}
	if was != nil {
		if m.Version.Seq = was.Version.Seq; reflect.DeepEqual(m, was) {
			return was, nil
		}
		m.Version.Seq++
	}
	if err := gs.o.Meta.Sync(ctx); err != nil {
		return nil, err
	}
	return m, gs.o.Host.SetMap(m, !gs.o.Voters)
}

// reports returns the parts of the reachable nodes, by node and group.
func (gs *Groups) reports() map[member.NodeID]map[uint32]peer.GroupPartState {
	self, _ := gs.o.Nodes.Table.Leader()
	all := map[member.NodeID]map[uint32]peer.GroupPartState{self.NodeID: gs.o.Host.States()}
	for _, p := range gs.o.Nodes.Peers() {
		if _, status, _, err := p.Status(); err == nil && p.Number != self.NodeID {
			all[p.Number] = status.Groups
		}
	}
	return all
}

// parts returns the parts that reachable nodes have in a group.
func (gs *Groups) parts(number uint32) map[member.NodeID]peer.GroupPartState {
	parts := map[member.NodeID]peer.GroupPartState{}
	for node, groups := range gs.reports() {
		if p, has := groups[number]; has {
			parts[node] = p
		}
	}
	return parts
}

// adopt records the running groups that group 0 does not know, because it was restored from an older backup (D22).
func (gs *Groups) adopt(ctx context.Context) error {
	gs.changing.Lock()
	defer gs.changing.Unlock()
	recs, err := gs.AllRecords(ctx)
	for node, groups := range gs.reports() {
		for number, p := range groups {
			if err == nil && node != 0 && p.Term != 0 && !slices.ContainsFunc(recs, func(r Record) bool { return r.Number == number }) {
				err = gs.put(ctx, &Record{Number: number, Created: gs.o.Clock.Now().UTC(), Settled: true})
			}
		}
	}
	return err
}

// report periodically updates the peer.GroupReport of the further group that this node leads, until ctx ends.
func (gs *Groups) report(ctx context.Context) {
	defer gs.o.Host.Report(gs.o.Config.Group, peer.GroupReport{})
	for {
		gs.o.Host.Report(gs.o.Config.Group, peer.GroupReport{
			Term: gs.o.Nodes.Fence(), Pending: gs.o.Nodes.Auto.Pending(), Calm: gs.idleDigest(ctx), Drives: gs.o.Drives.Sharing.Use(),
		})
		if clock.Sleep(ctx, clock.Aligned(gs.o.Clock), reconcileInterval) != nil {
			return
		}
	}
}

// idleDigest returns peer.GroupReport.Calm: a checksum of the group's nodes and notices, or 0 if the group must
// be polled.
func (gs *Groups) idleDigest(ctx context.Context) uint32 {
	c, err := gs.o.Nodes.Describe()
	open, nerr := gs.o.Notices(ctx)
	if err != nil || nerr != nil || gs.meter.load("").CallsPerSecond > 0 {
		return 0
	}
	sum := crc32.NewIEEE()
	for i := range c.Nodes {
		v := &c.Nodes[i]
		if gs.o.Nodes.Table.AdminStateOf(v.Name) != member.InService { // group 0 needs the progress of a cordon or drain
			return 0
		}
		fmt.Fprintln(sum, v.Name, v.State, v.Voter)
	}
	for i := range open.Notices {
		fmt.Fprintln(sum, open.Notices[i].Text)
	}
	return sum.Sum32()
}

// driveSource returns the drive catalog of the cluster map, which the drives of a further group follow.
func (gs *Groups) driveSource() drives.Source {
	self, _ := gs.o.Nodes.Table.Leader()
	return drives.Source{Self: self.Name, Place: gs.o.Place, Catalog: func() (*drives.Catalog, <-chan struct{}) {
		if m, changed := gs.o.Host.Map(); leader.FollowsMap(gs.o.Nodes) {
			return m.Drives, changed
		}
		return nil, nil
	}}
}

func newestReport(parts map[member.NodeID]peer.GroupPartState) (r peer.GroupReport) {
	for _, p := range parts {
		if p.Term > r.Term {
			r = p.GroupReport
		}
	}
	return r
}
