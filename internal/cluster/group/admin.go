package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/rest"
)

// Endpoints are the commands that list, add and remove groups.
func (gs *Groups) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{
		rest.JSON(apiv1.ListMetadataGroups, rest.RoleRead, gs.listGroups),
		rest.JSON(apiv1.AddMetadataGroup, rest.RoleAdmin, gs.addGroup),
		rest.JSON(apiv1.RemoveMetadataGroup, rest.RoleAdmin, gs.removeGroup),
		rest.JSON(apiv1.TrustNode, rest.RoleAdmin, gs.trust),
		rest.JSON(apiv1.GroupLoad, rest.RoleRead, gs.ownLoad),
	}
}

func (gs *Groups) listGroups(ctx context.Context, _ api.Empty) (out api.ClusterGroups, err error) {
	out.Groups = []api.ClusterGroup{}
	list, err := gs.List(ctx)
	for i := range list {
		st := &list[i]
		v := api.ClusterGroup{
			GroupID: st.Number, Leader: st.Leader, State: api.GroupOnline, Volumes: st.Volumes, Note: st.Pending, Voters: st.voters(),
			Load: st.Load,
		}
		v.DataDir = fmt.Sprintf("groups/%d", st.Number)
		switch {
		case st.Removed:
			v.State = api.GroupRemoving
		case !st.Settled:
			v.State = api.GroupCreating
		case st.Err != nil:
			v.State, v.Note = api.GroupUnreachable, cmp.Or(v.Note, problem.OneLine(st.Err))
		}
		out.Groups = append(out.Groups, v)
	}
	return out, err
}

// checkSupported returns an error if this store cannot have further groups.
func (gs *Groups) checkSupported() error {
	switch {
	case gs.o.Config.Group != 0:
		return fsapi.Errorf(fsapi.Invalid, "this is group %d: ask the first group, whose data directory is %s", gs.o.Config.Group, gs.o.Dir.First().Path)
	case len(gs.voters()) < 3:
		return fsapi.Errorf(fsapi.Invalid, "further groups need three or more voters: add nodes, or see 'strake cluster voters'. "+
			"If there are three, try again in some seconds")
	}
	return nil
}

func (gs *Groups) addGroup(ctx context.Context, _ api.Empty) (out api.ClusterGroup, err error) {
	if err := gs.checkSupported(); err != nil {
		return out, err
	}
	if err := gs.o.Nodes.RequireVersion(ctx, member.OneClusterLevel); err != nil {
		return out, err
	}
	gs.changing.Lock()
	defer gs.changing.Unlock()
	all, err := gs.AllRecords(ctx)
	if err != nil {
		return out, err
	}
	var nodes []peer.NodeStatus
	for _, p := range gs.o.Nodes.Peers() {
		_, status, _, _ := p.Status()
		nodes = append(nodes, status)
	}
	number := highestNumber(all, nodes) + 1
	all = slices.DeleteFunc(all, func(r Record) bool { return r.Ended })
	if limit, need := gs.o.Config.Memory.Limit, config.MemoryFor(len(all)+1); limit != 0 && limit < need {
		return out, fsapi.Errorf(fsapi.Invalid, "memory.limit is %v, and all groups of a node share it: "+
			"with this group it must be at least %v. Raise it on each node, and restart them one at a time", limit, need)
	}
	r := Record{Number: number, Created: gs.o.Clock.Now().UTC(), SpreadsBuckets: true}
	voters := namesOf(gs.voters())
	if own := gs.chooseVoters(all, nil); len(own) == len(voters) && !slices.Equal(own, voters) {
		r.Voters, voters = own, own
	}
	founder, err := gs.o.Nodes.Table.ByName(leastLoaded(gs.candidates(voters), weights(gs.leaderships(all))))
	if err != nil {
		return out, fsapi.Errorf(fsapi.Busy, "no node can lead another group now: 'strake cluster status' says why")
	}
	r.Founder = uint32(founder.NodeID)
	if err := gs.put(ctx, &r); err != nil {
		return out, err
	}
	gs.o.Log.Info("creating a group", "group", number, "first_on", founder.Name)
	gs.Wake()
	return api.ClusterGroup{GroupID: number, State: api.GroupCreating, DataDir: fmt.Sprintf("groups/%d", number)}, nil
}

// highestNumber returns the highest number that a group has or had. After the first group was restored from a backup, nodes
// may have groups that it does not know. A new group with such a number would be mistaken for the old one, and removing
// it would delete the old files.
func highestNumber(made []Record, nodes []peer.NodeStatus) (number uint32) {
	for i := range made {
		number = max(number, made[i].Number)
	}
	for i := range nodes {
		for n := range nodes[i].Groups {
			number = max(number, n)
		}
	}
	return number
}

func (gs *Groups) removeGroup(ctx context.Context, req api.ClusterGroupRemove) (out api.Empty, err error) {
	gs.changing.Lock()
	defer gs.changing.Unlock()
	recs, err := gs.records(ctx)
	if err != nil {
		return out, err
	}
	for i := range recs {
		r := &recs[i]
		if r.Number != req.GroupID {
			continue
		}
		if r.Removed {
			return out, nil
		}
		if err := gs.refuseVolumes(ctx, r); err != nil {
			return out, err
		}
		r.Removed = true
		if err := gs.put(ctx, r); err != nil {
			return out, err
		}
		if err := gs.refuseVolumes(ctx, r); err != nil { // a volume was created just now
			r.Removed = false
			return out, errors.Join(err, gs.put(ctx, r))
		}
		gs.Wake()
		return out, nil
	}
	return out, fsapi.Errorf(fsapi.NotExist, "there is no group %d: 'strake cluster group list' shows them", req.GroupID)
}

// refuseVolumes refuses to remove a group that has volumes. One that is still being created has none.
func (gs *Groups) refuseVolumes(ctx context.Context, r *Record) error {
	if !r.Settled {
		return nil
	}
	n, err := gs.countVolumes(ctx, r)
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("see whether group %d has volumes", r.Number))
	}
	if n > 0 {
		return fsapi.Errorf(fsapi.NotEmpty, "group %d has volumes (%d): move them away with 'strake volume move', or delete them. "+
			"'strake volume list --group %[1]d' shows them; the default volume there must be empty", r.Number, n)
	}
	return nil
}

// Samples returns the metrics of the groups.
func (gs *Groups) Samples(ctx context.Context) (out []telemetry.Sample) {
	list, _ := gs.List(ctx) // none after an error
	for i := range list {
		st, up := &list[i], 0
		if st.Err == nil {
			up = 1
		}
		name := fmt.Sprint(st.Number)
		out = append(out,
			telemetry.Gauge("group_up", "1 while a further group of the cluster serves its volumes.", up, "group", name),
			telemetry.Gauge("group_volumes", "Volumes of a further group.", st.Volumes, "group", name))
	}
	return out
}
