package group

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// The records hold the desired state, which Run publishes in the cluster map. Every step can be repeated, so a new
// leader continues wherever the last one stopped.

const (
	reconcileInterval = 2 * time.Second
	callTimeout       = 5 * time.Second  // for a request without a deadline
	countInterval     = 30 * time.Second // between counts of a group's volumes
)

// Run reconciles all groups until ctx ends. In a further group, it reports on that one.
func (gs *Groups) Run(ctx context.Context) error {
	var measuring sync.WaitGroup
	defer measuring.Wait()
	if gs.o.Voters {
		measuring.Go(func() { gs.measure(ctx) })
	}
	if gs.o.Config.Group != 0 {
		measuring.Go(func() { gs.o.Drives.Sharing.Follow(ctx, gs.driveSource()) })
		gs.report(ctx)
		return nil
	}
	for {
		recs, err := gs.ReconcileAll(ctx, false)
		if err != nil && ctx.Err() == nil {
			gs.o.Log.Error("cannot read the records of the groups", "err", err)
		}
		gs.rebalance(ctx, recs)
		var next <-chan time.Time // stays nil outside a cluster
		// A restored leader may still find groups to adopt.
		if len(recs) > 0 || err != nil || !gs.o.Voters && gs.o.Nodes.Table.Level() >= member.OneClusterLevel {
			next = gs.o.Clock.After(reconcileInterval)
		} else if gs.o.Nodes.Fence() != 0 {
			next = gs.o.Clock.After(countInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-gs.wake:
		case <-next:
		}
	}
}

// ReconcileAll is one pass of Run in group 0, and returns the records. With always, it also polls the groups that have
// reported no change, so that Problems is current.
func (gs *Groups) ReconcileAll(ctx context.Context, always bool) ([]Record, error) {
	gs.polling.Lock()
	defer gs.polling.Unlock()
	adoptErr := gs.adopt(ctx)
	publishErr := gs.Publish(ctx) // the known groups need their map regardless
	unpublished := cmp.Or(adoptErr, publishErr)
	recs, err := gs.records(ctx)
	peer.Each(recs, func(r Record) { gs.reconcile(ctx, &r, always, unpublished) })
	return recs, err
}

// reconcile takes the next steps for one group, and records its state.
func (gs *Groups) reconcile(ctx context.Context, r *Record, always bool, unpublished error) {
	gs.mu.Lock()
	was := gs.seen[r.Number]
	gs.mu.Unlock()
	st := State{Volumes: was.Volumes, problems: was.problems, counted: was.counted}
	parts := gs.parts(r.Number)
	st.report = newestReport(parts)
	st.report.Drives = nil // a pointer would break the comparison below
	var err error
	if r.Removed {
		st.Err = fsapi.Errorf(fsapi.NotExist, "group %d is being removed", r.Number)
		err = gs.discard(ctx, r, parts)
	} else {
		if !always && st.report.Calm != 0 && st.report == was.report && was.Err == nil && gs.o.Clock.Now().Sub(was.counted).Abs() < countInterval {
			st, st.Pending = was, ""
		} else {
			gs.poll(ctx, r, &st)
		}
		err = gs.converge(ctx, r, &st, parts)
	}
	if !errors.Is(unpublished, fsapi.NotSupported) || !r.Settled || r.Removed { // a pending rolling upgrade is no problem
		err = cmp.Or(unpublished, err)
	}
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		st.Pending = problem.OneLine(err)
	}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	if st.Leader != was.Leader {
		gs.leaderChanged = gs.o.Clock.Now()
	}
	if gs.seen[r.Number] = st; r.Ended {
		delete(gs.seen, r.Number)
	}
	if st.Pending != was.Pending && st.Pending != "" {
		gs.o.Log.Info("a group is waiting", "group", r.Number, "waits", st.Pending)
	}
}

// pollNodes asks a group for its nodes and its leader.
func (gs *Groups) pollNodes(ctx context.Context, r *Record, st *State) {
	c, err := call(ctx, gs, r, apiv1.ShowCluster, api.Empty{})
	if err == nil && c.Outage != nil { // one node's view during an outage is no basis for decisions
		c.Nodes, err = nil, fsapi.Errorf(fsapi.NoDevice, "%s", c.Outage.Text)
	}
	st.nodes, st.Err = c.Nodes, err
	for i := range c.Nodes {
		if c.Nodes[i].Leader {
			st.Leader = c.Nodes[i].Name
		}
	}
}

// poll asks a group for its state. It counts the volumes less often, because that can take long.
func (gs *Groups) poll(ctx context.Context, r *Record, st *State) {
	if r.Settled || st.report.Term != 0 {
		gs.pollNodes(ctx, r, st)
	}
	if st.Err != nil {
		return
	}
	if !r.Settled {
		st.Err = fsapi.Errorf(fsapi.NoDevice, "group %d is being created", r.Number)
		return
	}
	st.Load, _ = call(ctx, gs, r, apiv1.GroupLoad, api.Empty{}) // the group works without it
	notices, err := call(ctx, gs, r, apiv1.ListNotices, api.NoticesReq{OnlyActive: true})
	st.problems, st.Err = notices.Notices, err
	if now := gs.o.Clock.Now(); err == nil && now.Sub(st.counted) > countInterval {
		if st.Volumes, st.Err = gs.countVolumes(ctx, r); st.Err == nil {
			st.counted = now
		}
	}
}

// countVolumes counts the volumes that users created in a group.
func (gs *Groups) countVolumes(ctx context.Context, r *Record) (n int, err error) {
	list, err := call(ctx, gs, r, apiv1.ListVolumes, api.VolumesReq{})
	for i := range list.Volumes {
		v := &list.Volumes[i]
		if !v.Deleting && (v.Name != gs.o.Config.Volume.Name || v.Inodes > 1) { // every store has a default volume
			n++
		}
	}
	return n, err
}

// converge takes the next steps for a group that should exist. The error says what it waits for.
func (gs *Groups) converge(ctx context.Context, r *Record, st *State, parts map[member.NodeID]peer.GroupPartState) error {
	m, _ := gs.o.Host.Map()
	founder := parts[member.NodeID(r.Founder)]
	switch want := m.Group(r.Number).Want; {
	case m == nil:
		syncErr := gs.syncAdminStates(ctx, r, st)
		return cmp.Or(st.Err, syncErr)
	case !r.Settled && gs.o.Nodes.Member(member.NodeID(r.Founder)).Name == "":
		return fsapi.Errorf(fsapi.NotExist, "the node that should create it is gone: run 'strake cluster group remove %d', and add another", r.Number)
	case !r.Settled && founder.Error != "":
		return fsapi.Errorf(fsapi.Busy, "the node that creates it does not serve its part: %s", founder.Error)
	case st.report.Pending != "":
		return fsapi.Errorf(fsapi.Busy, "%s", st.report.Pending)
	case len(st.nodes) == 0:
		return st.Err
	case len(want) >= minVoters && !slices.Equal(want, st.voters()):
		return fsapi.Errorf(fsapi.Busy, "its voters are changing to %s", strings.Join(want, ", "))
	case r.Settled:
		return nil
	}
	if err := gs.copyPolicy(ctx, r); err != nil {
		return err
	}
	gs.o.Log.Info("a group is ready for volumes", "group", r.Number)
	defer gs.Wake()
	return gs.change(ctx, r.Number, func(r *Record) { r.Settled = true })
}

// change updates a record, unless the group is being removed.
func (gs *Groups) change(ctx context.Context, number uint32, fn func(*Record)) error {
	gs.changing.Lock()
	defer gs.changing.Unlock()
	recs, err := gs.records(ctx)
	i := slices.IndexFunc(recs, func(r Record) bool { return r.Number == number })
	if err != nil || i < 0 || recs[i].Removed {
		return cmp.Or(err, fsapi.Errorf(fsapi.Busy, "group %d is being removed", number))
	}
	fn(&recs[i])
	return gs.put(ctx, &recs[i])
}

// syncAdminStates cordons and drains the nodes of an unconverted group as they are in the first, as a rolling upgrade
// may do.
func (gs *Groups) syncAdminStates(ctx context.Context, r *Record, st *State) error {
	var errs []error
	for i := range st.nodes {
		v := &st.nodes[i]
		want := gs.o.Nodes.Table.AdminStateOf(v.Name)
		if string(want) == v.AdminState {
			continue
		}
		route := map[member.AdminState]apiv1.JSON[api.Named, api.ClusterChanged]{
			member.InService: apiv1.UncordonNode, member.Cordoned: apiv1.CordonNode, member.Draining: apiv1.DrainNode,
		}[want]
		if _, err := call(ctx, gs, r, route, api.Named{Name: v.Name}); err != nil {
			errs = append(errs, fsapi.Wrap(fsapi.KindOf(err), err, path.Base(route.Path)+" node "+v.Name))
			continue
		}
		v.AdminState = string(want)
	}
	return errors.Join(errs...)
}

// copyPolicy gives a new group's default volume the storage policy of the first group's.
func (gs *Groups) copyPolicy(ctx context.Context, r *Record) error {
	rec, err := gs.o.Meta.VolumeByName(ctx, gs.o.Config.Volume.Name)
	if err != nil {
		return err
	}
	text := rec.Policy.String()
	_, err = call(ctx, gs, r, apiv1.SetVolume, api.VolumeSet{Name: rec.Name, Policy: &text})
	return fsapi.Wrap(fsapi.KindOf(err), err, "give it the policy of the first group")
}

// discard ends the record of a removed group when no node has a part in it any more.
func (gs *Groups) discard(ctx context.Context, r *Record, parts map[member.NodeID]peer.GroupPartState) error {
	gs.changing.Lock()
	defer gs.changing.Unlock()
	if m, _ := gs.o.Host.Map(); !m.Group(r.Number).Removed { // removeGroup clears its mark again if it finds a volume
		return fsapi.Errorf(fsapi.Busy, "its nodes have not been told yet")
	}
	for _, m := range gs.o.Nodes.Table.Members() {
		if part, has := parts[m.NodeID]; has || !gs.reachable(&m) {
			return fsapi.Errorf(fsapi.Busy, "node %s has not deleted its part yet. %s", m.Name, part.Error)
		}
	}
	r.Ended = true
	gs.o.Log.Info("a group was removed", "group", r.Number)
	return gs.put(ctx, r)
}
