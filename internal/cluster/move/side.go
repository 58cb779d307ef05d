package move

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/cluster/site"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/volumes"
)

// side is the source or the target of a move: a volume in a group, reached through that group's leader.
type side struct {
	c      *client.Client
	volume string
	fence  uint64 // lets the group refuse requests of an older attempt
}

// call makes a request to the leader of p's group.
func call[Req, Resp any](ctx context.Context, p side, r apiv1.JSON[Req, Resp], req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, route.ChangeTimeout)
	defer cancel()
	return client.Invoke(ctx, p.c, r, req)
}

// do is like call, but discards the response.
func do[Req, Resp any](ctx context.Context, p side, r apiv1.JSON[Req, Resp], req Req) error {
	_, err := call(ctx, p, r, req)
	return err
}

// localState returns the state of the volume that replication does not copy, such as its rules and whether it is frozen.
// A rule is the storage policy and quota of one inode. brief omits the rules.
func (p side) localState(ctx context.Context, brief bool) (api.ReplicationOwned, error) {
	return call(ctx, p, apiv1.ReplicationOwn, api.ReplicationOwn{Volume: p.volume, Brief: brief})
}

// replica returns the volume's replication state, or nil if it is not a replica or does not exist.
func (p side) replica(ctx context.Context) (*api.VolumeReplica, error) {
	list, err := call(ctx, p, apiv1.ListReplicas, api.Empty{})
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(list.Replicas, func(r api.VolumeReplica) bool { return r.Volume == p.volume }); i >= 0 {
		return &list.Replicas[i], nil
	}
	return nil, nil // not a replica
}

// delete deletes the volume with everything in it.
func (p side) delete(ctx context.Context) error {
	return volumes.IgnoreNotExist(do(ctx, p, apiv1.DeleteVolume, api.VolumeDelete{Name: p.volume, Confirm: p.volume}))
}

// forget drops the snapshots that are kept for a replica.
func (p side) forget(ctx context.Context, replicaName string) error {
	return volumes.IgnoreNotExist(do(ctx, p, apiv1.ReplicationForget, api.ReplicaForget{Volume: p.volume, ReplicaName: replicaName}))
}

// follow creates the volume as a replica of from, or makes it follow from again.
func (p side) follow(ctx context.Context, from side, group uint32, replicaName string, history bool) error {
	req := api.ReplicaCreate{Volume: p.volume, Group: &group, Source: from.volume, ReplicaName: replicaName, Fence: p.fence, WithHistory: history}
	_, err := call(ctx, p, apiv1.CreateReplica, req)
	if errors.Is(err, fsapi.Exist) {
		req.DemoteExisting = true
		_, err = call(ctx, p, apiv1.CreateReplica, req)
		if errors.Is(err, fsapi.Invalid) { // a crash came before it had the source's keys
			return errors.Join(err, p.delete(ctx))
		}
	}
	return err
}

// rulesPerRequest is how many policies and quotas one request sets.
const rulesPerRequest = 1000

// copySettings gives the volume the policies, quotas and snapshot schedule of from. With check it only tests that they
// are possible, and sets the policy for new data.
func (p side) copySettings(ctx context.Context, from side, check bool) error {
	v, err := call(ctx, from, apiv1.ShowVolume, api.Named{Name: from.volume})
	if err != nil {
		return err
	}
	own, err := from.localState(ctx, false)
	if err != nil {
		return err
	}
	whole := api.ReplicationRules{Volume: p.volume, Set: &api.VolumeSet{Policy: &v.Policy}, Fence: p.fence}
	if check {
		v.Policy, err = policyAtRoot(v.Policy, own.Rules)
	} else {
		whole.Set.QuotaBytes, whole.Set.QuotaInodes = &v.QuotaBytes, &v.QuotaInodes
		if whole.Schedule, err = from.schedule(ctx); err == nil {
			own.Rules, err = p.withRemovedRules(ctx, own.Rules)
		}
		if err == nil {
			whole.OwnerQuotas, err = p.ownerQuotasToSet(ctx, own.OwnerQuotas)
		}
	}
	if err != nil {
		return err
	}
	for part := range slices.Chunk(own.Rules, rulesPerRequest) { // first: the root must not fall back to fewer copies meanwhile
		if err := do(ctx, p, apiv1.ReplicationRules, api.ReplicationRules{Volume: p.volume, Rules: part, ValidateOnly: check, Fence: p.fence}); err != nil {
			return err
		}
	}
	return do(ctx, p, apiv1.ReplicationRules, whole)
}

// requireCopies returns fsapi.Busy unless the data that the volume has now has all the copies that its policies ask for. A
// replica first gets the copies of rules. The call takes some seconds if copies are missing.
func (p side) requireCopies(ctx context.Context, rules []api.ReplicationRule) error {
	for part := range slices.Chunk(rules, rulesPerRequest) {
		if err := do(ctx, p, apiv1.ReplicationCopies, api.ReplicationCopies{Volume: p.volume, Rules: part, Fence: p.fence}); err != nil {
			return err
		}
	}
	got, err := call(ctx, p, apiv1.ReplicationCopies, api.ReplicationCopies{Volume: p.volume, Wait: true, Fence: p.fence})
	if err == nil && got.Missing != "" {
		err = fsapi.Errorf(fsapi.Busy, "the volume lacks copies in its new group: %s", got.Missing)
	}
	return err
}

// requireCopiesOf is requireCopies with the rules of from.
func (p side) requireCopiesOf(ctx context.Context, from side) error {
	own, err := from.localState(ctx, false)
	if err == nil {
		own.Rules, err = p.withRemovedRules(ctx, own.Rules)
	}
	if err != nil {
		return err
	}
	return p.requireCopies(ctx, own.Rules)
}

// withRemovedRules appends an empty rule, which deletes, for each inode that has a rule in p but none in rules. A
// failed attempt may have copied a rule that was removed at the source since.
func (p side) withRemovedRules(ctx context.Context, rules []api.ReplicationRule) ([]api.ReplicationRule, error) {
	has, err := p.localState(ctx, false)
	if err != nil {
		return nil, err
	}
	stays := make(map[uint64]bool, len(rules))
	for _, r := range rules {
		stays[r.Ino] = true
	}
	for _, r := range has.Rules {
		if !stays[r.Ino] {
			rules = append(rules, api.ReplicationRule{Ino: r.Ino})
		}
	}
	return rules, nil
}

// ownerQuotasToSet returns the user and group quotas that replace those of p, or nil if neither side has any.
func (p side) ownerQuotasToSet(ctx context.Context, owners []api.OwnerQuota) (*[]api.OwnerQuota, error) {
	has, err := p.localState(ctx, true)
	if err != nil || len(owners)+len(has.OwnerQuotas) == 0 {
		return nil, err
	}
	owners = append([]api.OwnerQuota{}, owners...) // never null in JSON
	return &owners, nil
}

// schedule returns the request that gives another volume the snapshot schedule of this one, even an empty one.
func (p side) schedule(ctx context.Context) (*api.ScheduleSet, error) {
	list, err := call(ctx, p, apiv1.ListSchedules, api.Empty{})
	var s api.Schedule
	if i := slices.IndexFunc(list.Schedules, func(s api.Schedule) bool { return s.Volume == p.volume }); i >= 0 {
		s = list.Schedules[i]
	}
	set := &api.ScheduleSet{Hourly: &s.Hourly, Daily: &s.Daily, Weekly: &s.Weekly, Monthly: &s.Monthly}
	if s.Protected || s.GivesWay { // a group of an earlier release refuses these fields
		set.Protected, set.GivesWay = &s.Protected, &s.GivesWay
	}
	return set, err
}

// policyAtRoot merges a volume's policy with that of its root, so that a replica stores by that from its first byte.
func policyAtRoot(volume string, rules []api.ReplicationRule) (string, error) {
	if len(rules) == 0 || fsapi.Ino(rules[0].Ino) != fsapi.RootIno {
		return volume, nil
	}
	whole, err := policy.Parse(volume)
	own, oerr := policy.Parse(rules[0].Policy)
	return own.Or(whole).String(), errors.Join(err, oerr)
}

// promote freezes the source, promotes the volume and verifies that it is complete.
func (p side) promote(ctx context.Context, from side, replicaName string) error {
	r, err := p.replica(ctx)
	if err == nil && r != nil {
		_, err = call(ctx, p, apiv1.PromoteReplica, api.ReplicaPromote{Volume: p.volume, Switchover: true})
	}
	if err != nil {
		return err
	}
	return p.verify(ctx, from, replicaName)
}

// verify returns an error unless the volume was promoted with all data of its source. An earlier attempt may have
// promoted it, and the source may have changed since.
func (p side) verify(ctx context.Context, from side, replicaName string) error {
	own, err := p.localState(ctx, true)
	if err != nil {
		return err
	}
	is, err := call(ctx, from, apiv1.ReplicationSame, api.ReplicationSame{Volume: from.volume, ReplicaName: replicaName, SyncPoint: own.SyncPoint})
	if err == nil && !is.Unchanged {
		err = fsapi.Errorf(fsapi.Busy, "the volume has changed since it was copied: copying the difference")
	}
	return err
}

// verifyUnlessDeleted is like verify, but succeeds if an earlier attempt has deleted from. Otherwise a missing target
// is an error: its group may have been restored from an older backup, which leaves from as the only copy.
func (p side) verifyUnlessDeleted(ctx context.Context, from side, replicaName string) error {
	if _, err := from.localState(ctx, true); err != nil {
		return volumes.IgnoreNotExist(err)
	}
	return p.verify(ctx, from, replicaName)
}

// requireSnapshots returns an error unless the volume has every snapshot of from, and from may be deleted.
func (p side) requireSnapshots(ctx context.Context, from side) error {
	want, err := call(ctx, from, apiv1.ListSnapshots, api.VolumeReq{Volume: from.volume})
	if err != nil {
		return err
	}
	have, err := call(ctx, p, apiv1.ListSnapshots, api.VolumeReq{Volume: p.volume})
	if err != nil {
		return err
	}
	for _, s := range want.Snapshots {
		copied := slices.ContainsFunc(have.Snapshots, func(c api.Snapshot) bool { return c.Name == s.Name && c.Created.Equal(s.Created) && !c.Deleting })
		if !copied && !s.Deleting && !replica.IsTemporarySnapshot(s.Name, s.Auto, site.MovingAs) {
			return fsapi.Errorf(fsapi.Busy, "snapshot %s is new: copying it", s.Name)
		}
	}
	own, err := from.localState(ctx, true)
	if err == nil && own.Undeletable != "" { // the copy of a snapshot does not get its protection
		err = fsapi.Errorf(fsapi.Immutable, "the volume cannot move while files in it must be kept: %s", own.Undeletable)
	}
	return err
}

// releaseSource drops the snapshot that the volume kept for its former source.
func (p side) releaseSource(ctx context.Context) error { return p.forget(ctx, replica.FormerSource) }
