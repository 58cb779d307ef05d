package group

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// The records hold the desired state, and Run reconciles the groups with it. Every step can be repeated, so a new
// leader continues wherever the last one stopped.

const (
	reconcileInterval = 2 * time.Second
	callTimeout       = 5 * time.Second  // for a request without a deadline
	countInterval     = 30 * time.Second // between counts of a group's volumes
	inviteLifetime    = 10 * time.Minute
	joinTimeout       = 30 * time.Second
	replacedAfter     = 10 * time.Second // by when a node that has joined a group reports its part
	votersRetry       = 20 * time.Second // before a group's voters are set again
)

// Run reconciles all groups until ctx ends.
func (gs *Groups) Run(ctx context.Context) error {
	var measuring sync.WaitGroup
	defer measuring.Wait()
	measuring.Go(func() { gs.measure(ctx) })
	for {
		recs, err := gs.records(ctx)
		if err != nil && ctx.Err() == nil {
			gs.o.Log.Error("cannot read the records of the groups", "err", err)
		}
		var all sync.WaitGroup
		for i := range recs {
			all.Go(func() { gs.reconcile(ctx, &recs[i]) })
		}
		all.Wait()
		gs.rebalance(ctx, recs)
		var next <-chan time.Time // stays nil while there are no groups
		if len(recs) > 0 || err != nil {
			next = gs.o.Clock.After(reconcileInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-gs.wake:
		case <-next:
		}
	}
}

// reconcile takes the next steps for one group, and records its state.
func (gs *Groups) reconcile(ctx context.Context, r *Record) {
	gs.mu.Lock()
	was := gs.seen[r.Number]
	gs.mu.Unlock()
	st := State{Volumes: was.Volumes, problems: was.problems, counted: was.counted, votersSet: was.votersSet}
	var err error
	if r.Removed {
		st.Err = fsapi.Errorf(fsapi.NotExist, "group %d is being removed", r.Number)
		err = gs.discard(ctx, r)
	} else {
		gs.poll(ctx, r, &st)
		err = gs.converge(ctx, r, &st)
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

// poll asks a group for its state. It counts the volumes less often, because that can take long.
func (gs *Groups) poll(ctx context.Context, r *Record, st *State) {
	c, err := call[api.Cluster](ctx, gs, r, "GET", "/v1/cluster", nil)
	if err == nil && c.Outage != nil { // nothing is to be decided by the view of one node
		c.Nodes, err = nil, fsapi.Errorf(fsapi.NoDevice, "%s", c.Outage.Text)
	}
	if st.nodes, st.oneCopy = c.Nodes, member.OneCopy(c.OneCopy); err != nil {
		st.Err = err
		return
	}
	for i := range c.Nodes {
		if c.Nodes[i].Leader {
			st.Leader = c.Nodes[i].Name
		}
	}
	if !r.Settled {
		st.Err = fsapi.Errorf(fsapi.NoDevice, "group %d is being created", r.Number)
		return
	}
	st.Load, _ = call[api.GroupLoad](ctx, gs, r, "GET", loadPath, nil) // the group works without it
	told, err := call[api.Notices](ctx, gs, r, "GET", "/v1/admin/notices", api.NoticesReq{OnlyActive: true})
	st.problems, st.Err = told.Notices, err
	if now := gs.o.Clock.Now(); err == nil && now.Sub(st.counted) > countInterval {
		if st.Volumes, st.Err = gs.countVolumes(ctx, r); st.Err == nil {
			st.counted = now
		}
	}
}

// countVolumes counts the volumes that users created in a group.
func (gs *Groups) countVolumes(ctx context.Context, r *Record) (n int, err error) {
	list, err := call[api.Volumes](ctx, gs, r, "GET", "/v1/admin/volumes", nil)
	for i := range list.Volumes {
		v := &list.Volumes[i]
		if !v.Deleting && (v.Name != gs.o.Config.Volume.Name || v.Inodes > 1) { // every store has a default volume
			n++
		}
	}
	return n, err
}

// converge takes the next steps for a group that should exist. The error says what it waits for.
func (gs *Groups) converge(ctx context.Context, r *Record, st *State) error {
	if !r.Settled {
		if err := gs.bootstrap(ctx, r); err != nil {
			return err
		}
		if errors.Is(st.Err, fsapi.NotExist) { // its store exists, but is no cluster yet
			_, err := call[api.Cluster](ctx, gs, r, "POST", "/v1/cluster/init", api.Empty{})
			if err == nil {
				gs.Wake()
				err = fsapi.Errorf(fsapi.Busy, "waiting for its nodes to join")
			}
			return err
		}
	}
	if len(st.nodes) == 0 {
		return st.Err
	}
	if err := gs.syncRoles(ctx, r, st); err != nil {
		return err
	}
	voters, err := gs.wantedVoters(ctx, r, st)
	if err != nil {
		return err
	}
	needed, others := gs.syncMembers(ctx, r, st, voters)
	if r.Settled {
		syncLearners(ctx, gs, r, st, voters)
	}
	err = errors.Join(needed, gs.syncAdminStates(ctx, r, st), gs.syncOneCopy(ctx, r, st))
	if !r.Settled { // its storage policy may need the drives of all nodes
		err = errors.Join(err, others)
	}
	if err == nil && !r.Settled {
		err = gs.copyPolicy(ctx, r)
	}
	if err == nil {
		err = gs.syncVoters(ctx, r, st, voters)
	}
	if err != nil {
		return err
	}
	if !r.Settled {
		r.Settled = true
		if err := gs.change(ctx, r.Number, func(r *Record) { r.Settled = true }); err != nil {
			return err
		}
		gs.o.Log.Info("a group is ready for volumes", "group", r.Number)
		gs.Wake()
	}
	return errors.Join(others, gs.addBuckets(ctx, r))
}

// change updates a record, unless the group is being removed.
func (gs *Groups) change(ctx context.Context, number uint32, fn func(*Record)) error {
	gs.changing.Lock()
	defer gs.changing.Unlock()
	recs, err := gs.records(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(recs, func(r Record) bool { return r.Number == number })
	if i < 0 || recs[i].Removed {
		return fsapi.Errorf(fsapi.Busy, "group %d is being removed", number)
	}
	fn(&recs[i])
	return gs.put(ctx, &recs[i])
}

// bootstrap makes the founder serve the group, with the password of the first store.
func (gs *Groups) bootstrap(ctx context.Context, r *Record) error {
	p, err := gs.peer(r.Founder)
	if err != nil {
		return fsapi.Errorf(fsapi.NotExist, "%w, but should have created the group: run 'strake cluster group remove %d', and add another", err, r.Number)
	}
	_, about, _, err := p.Status()
	name := gs.o.Nodes.Member(p.Number).Name
	if err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "node %s must create it, but is unreachable: %w", name, err)
	}
	part, has := about.Groups[r.Number]
	if !has {
		password, err := gs.o.Dir.ReadPassword(gs.o.FS)
		if err != nil {
			return err
		}
		q := peer.GroupOrder{Number: r.Number, Password: password.Disk, MemoryPassword: password.Memory, Format: int(leader.Format(gs.o.Nodes))}
		if _, err := peer.Call[api.Empty](ctx, p.Link, peer.OpGroup, q); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "node "+name)
		}
	}
	if !part.Ready {
		return partError(name, part)
	}
	return nil
}

// partError explains why a node does not serve its part in a group.
func partError(name string, part peer.GroupPartState) error {
	if part.Error != "" {
		return fsapi.Errorf(fsapi.Busy, "node %s does not serve its part: %s", name, part.Error)
	}
	return fsapi.Errorf(fsapi.Busy, "node %s starts its part", name)
}

// syncMembers invites the nodes of the first group, and removes those that left the cluster. Each node then stores the
// group's data and reaches its leader directly. needed is what its voters wait for, and others what the other nodes do.
func (gs *Groups) syncMembers(ctx context.Context, r *Record, st *State, voters []string) (needed, others error) {
	members := gs.o.Nodes.Table.Members()
	var errs []error
	for _, m := range members {
		switch {
		case slices.Contains(voters, m.Name) || m.Voter && m.Role != member.RoleWitness && gs.reachable(&m): // one of those may lead the first group
			errs = append(errs, gs.syncMember(ctx, r, st, m))
		case m.Role != member.RoleWitness && m.AdminState != member.Draining && gs.reachable(&m):
			others = errors.Join(others, gs.syncMember(ctx, r, st, m))
		}
	}
	for i := range st.nodes {
		name := st.nodes[i].Name
		if slices.ContainsFunc(members, func(m member.Member) bool { return m.Name == name }) {
			continue
		}
		if _, err := call[api.ClusterLeft](ctx, gs, r, "POST", "/v1/cluster/remove", api.ClusterRemove{Name: name}); err != nil {
			errs = append(errs, fsapi.Wrap(fsapi.KindOf(err), err, "node "+name+" left the cluster, and cannot leave the group yet"))
		}
	}
	return errors.Join(errs...), others
}

// syncMember takes the next step by which a node joins a group. The error says what that waits for.
func (gs *Groups) syncMember(ctx context.Context, r *Record, st *State, m member.Member) error {
	i := slices.IndexFunc(st.nodes, func(v api.ClusterNode) bool { return v.Name == m.Name })
	if i < 0 {
		return gs.invite(ctx, r, m, false)
	}
	switch v := &st.nodes[i]; {
	case v.State != api.NodeOnline && gs.replaced(r, m, v.Since):
		return gs.invite(ctx, r, m, true)
	case v.State != api.NodeOnline && !v.Voter && gs.lostPart(r, m, v.Since):
		_, err := call[api.ClusterLeft](ctx, gs, r, "POST", "/v1/cluster/remove", api.ClusterRemove{Name: m.Name})
		return errors.Join(err, fsapi.Errorf(fsapi.Busy, "node %s has no data of this group and must rejoin", m.Name))
	case v.State != api.NodeOnline:
		return fsapi.Errorf(fsapi.NoDevice, "its node %s is unreachable: %s", m.Name, v.Error)
	case v.Drives == 0 && m.Role.HasDrives() && len(gs.o.Drives.OnNode(m.Name)) > 0:
		return fsapi.Errorf(fsapi.Busy, "the drives of node %s do not serve it yet%s", m.Name, strings.Join(append([]string{""}, v.Problems...), ": "))
	}
	return nil
}

// lostPart reports whether a node says that it has no data of a group, and has not just joined it. since is when the
// group's leader lost contact with the node.
func (gs *Groups) lostPart(r *Record, m member.Member, since *time.Time) bool {
	p, err := gs.peer(uint32(m.NodeID))
	if err != nil || since == nil || gs.o.Clock.Now().Sub(*since) < joinTimeout {
		return false
	}
	_, about, _, err := p.Status()
	part, has := about.Groups[r.Number]
	return err == nil && (!has || part.Missing)
}

// replaced reports whether a node has replaced the one that a group knows by its name: it never had a part in the
// group.
func (gs *Groups) replaced(r *Record, m member.Member, since *time.Time) bool {
	p, err := gs.peer(uint32(m.NodeID))
	if err != nil || since == nil {
		return false
	}
	_, about, _, err := p.Status()
	_, has := about.Groups[r.Number]
	return err == nil && !has && gs.o.Clock.Now().Sub(*since) > replacedAfter
}

// invite makes a node join a group, with replace in the place of the group's dead node of that name.
func (gs *Groups) invite(ctx context.Context, r *Record, m member.Member, replace bool) error {
	p, err := gs.peer(uint32(m.NodeID))
	if err == nil {
		err = p.Unreachable()
	}
	if err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "node %s must join, but is unreachable: %w", m.Name, err)
	}
	req := api.ClusterInvite{Lifetime: inviteLifetime}
	switch {
	case replace:
		req.Replace = m.Name
	case m.Role == member.RoleWitness:
		req.Role, req.OneCopy = m.Role.Name(), string(gs.o.Nodes.Table.Rules().OneCopy)
	case m.Role != member.RoleStorage:
		req.Role = m.Role.Name()
	}
	i, err := call[api.ClusterInvited](ctx, gs, r, "POST", "/v1/cluster/invite", req)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if _, err := peer.Call[api.Empty](limited, p.Link, peer.OpGroup, peer.GroupOrder{Number: r.Number, Invite: i.Invite}); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "node "+m.Name+" cannot join")
	}
	gs.Wake()
	return fsapi.Errorf(fsapi.Busy, "node %s has joined, and starts its part", m.Name)
}

// syncAdminStates cordons and drains the nodes of a group as they are in the first.
func (gs *Groups) syncAdminStates(ctx context.Context, r *Record, st *State) error {
	var errs []error
	for i := range st.nodes {
		v := &st.nodes[i]
		want := gs.o.Nodes.Table.AdminStateOf(v.Name)
		if string(want) == v.AdminState {
			continue
		}
		path := map[member.AdminState]string{member.InService: "uncordon", member.Cordoned: "cordon", member.Draining: "drain"}[want]
		if _, err := call[api.ClusterChanged](ctx, gs, r, "POST", "/v1/cluster/"+path, api.Named{Name: v.Name}); err != nil {
			errs = append(errs, fsapi.Wrap(fsapi.KindOf(err), err, path+" node "+v.Name))
			continue
		}
		v.AdminState = string(want)
	}
	return errors.Join(errs...)
}

// syncOneCopy gives a group the first group's choice for writes with one copy.
func (gs *Groups) syncOneCopy(ctx context.Context, r *Record, st *State) error {
	want := gs.o.Nodes.Table.Rules().OneCopy
	if want == "" || want == st.oneCopy {
		return nil
	}
	_, err := call[api.ClusterChanged](ctx, gs, r, "POST", "/v1/cluster/one-copy", api.ClusterOneCopy{Choice: string(want)})
	return fsapi.Wrap(fsapi.KindOf(err), err, "set its choice for writes with one copy")
}

// copyPolicy gives a new group's default volume the storage policy of the first group's.
func (gs *Groups) copyPolicy(ctx context.Context, r *Record) error {
	rec, err := gs.o.Meta.VolumeByName(ctx, gs.o.Config.Volume.Name)
	if err != nil {
		return err
	}
	text := rec.Policy.String()
	_, err = call[api.Volume](ctx, gs, r, "POST", "/v1/admin/volumes/set", api.VolumeSet{Name: rec.Name, Policy: &text})
	return fsapi.Wrap(fsapi.KindOf(err), err, "give it the policy of the first group")
}

// addBuckets gives a group its own prefix in each bucket drive of the first, once.
func (gs *Groups) addBuckets(ctx context.Context, r *Record) error {
	removed := func(name string) bool { return gs.o.Drives.ByName(name) == 0 }
	if slices.ContainsFunc(r.Buckets, removed) { // another bucket may get its name
		return gs.change(ctx, r.Number, func(r *Record) { r.Buckets = slices.DeleteFunc(r.Buckets, removed) })
	}
	for _, rec := range gs.o.Drives.Buckets() {
		if slices.Contains(r.Buckets, rec.Name) || gs.o.Drives.Wanted(rec).Leaving() {
			continue
		}
		at, err := gs.o.Place(rec.Where, r.Number)
		if err != nil {
			return err
		}
		keys, err := gs.o.Drives.StoredKeys(rec) // the group seals them under its own store key
		if err != nil {
			return err
		}
		_, err = call[api.Drive](ctx, gs, r, "POST", "/v1/admin/drives", api.DriveAdd{
			Name: rec.Name, Path: at, Keys: keys, Tier: rec.Tier, Domain: rec.Domain, ReserveBytes: rec.Reserve, DriveLimits: api.DriveLimits(rec.DriveLimits),
		})
		if err != nil && !errors.Is(err, fsapi.Exist) {
			return fsapi.Wrap(fsapi.KindOf(err), err, "add bucket drive "+rec.Name)
		}
		if err := gs.change(ctx, r.Number, func(r *Record) { r.Buckets = append(r.Buckets, rec.Name) }); err != nil {
			return err
		}
	}
	return nil
}

// confirmRemoval returns an error unless the removal of a group is final. removeGroup sets the mark first, and clears
// it if it then finds a volume, so a mark that was read without the lock proves nothing.
func (gs *Groups) confirmRemoval(ctx context.Context, number uint32) error {
	gs.changing.Lock() // removeGroup holds it until it has decided
	defer gs.changing.Unlock()
	recs, err := gs.records(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(recs, func(r Record) bool { return r.Number == number && r.Removed }) {
		return fsapi.Errorf(fsapi.Busy, "group %d stays: a volume was created in it", number)
	}
	return nil
}

// discard deletes a group's part on every node.
func (gs *Groups) discard(ctx context.Context, r *Record) error {
	if err := gs.confirmRemoval(ctx, r.Number); err != nil {
		return err
	}
	var errs []error
	for _, p := range gs.o.Nodes.Peers() {
		name := gs.o.Nodes.Member(p.Number).Name
		err := p.Unreachable()
		if err == nil {
			limited, cancel := context.WithTimeout(ctx, joinTimeout)
			_, err = peer.Call[api.Empty](limited, p.Link, peer.OpGroup, peer.GroupOrder{Number: r.Number, Drop: true})
			cancel()
		}
		if err != nil {
			errs = append(errs, fsapi.Errorf(fsapi.KindOf(err), "node %s still has its part: %w", name, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	r.Ended = true
	gs.changing.Lock()
	defer gs.changing.Unlock()
	if err := gs.put(ctx, r); err != nil {
		return err
	}
	gs.o.Log.Info("a group was removed", "group", r.Number)
	return nil
}
