package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
)

// A node's admin state is cordoned (it gets no new data), draining (it should hold none) or neither. It is
// kept in the member table, so each drive's record keeps the state that the drive returns to.

const cordonEffect = "nothing new is stored on it while other nodes can take the copies that a write needs"

// AdminState implements drives.Nodes.
func (ns *Nodes) AdminState(rec *meta.DriveRecord) drive.State {
	state := member.InService
	switch rec.Kind {
	case drives.KindNode:
		name, _, _ := drives.SplitNodePath(rec.Where)
		state = ns.Table.AdminStateOf(name)
	case drives.KindDir:
		self, _ := ns.Table.Leader()
		state = self.AdminState
	}
	switch state {
	case member.Cordoned:
		return drive.ReadOnly
	case member.Draining:
		return drive.Draining
	}
	return drive.Online
}

// adminStateCommand returns 'strake cluster cordon', 'drain' or 'uncordon'.
func (a *Admin) adminStateCommand(d member.AdminState) func(context.Context, api.Named) (api.ClusterChanged, error) {
	return func(ctx context.Context, req api.Named) (api.ClusterChanged, error) {
		return a.setAdminState(ctx, req.Name, d)
	}
}

// setAdminState cordons, drains or uncordons a node. New data obeys the change when it returns.
func (a *Admin) setAdminState(ctx context.Context, name string, d member.AdminState) (out api.ClusterChanged, err error) {
	m, err := a.ns.Table.ByName(name)
	if err != nil {
		return out, err
	}
	if d != member.InService {
		err := a.ns.AwaitSettled(ctx, m.NodeID, func() bool { return a.checkCordon(ctx, m, d) == nil })
		if err == nil {
			err = a.checkCordon(ctx, m, d)
		}
		if err == nil {
			err = rest.Confirm(ctx, a.lossesWithout(ctx, m, false)...)
		}
		if err != nil {
			return out, err
		}
	}
	if err := a.ns.Table.Update(ctx, m.NodeID, func(m *member.Member) { m.AdminState = d }); err != nil {
		return out, err
	}
	if err := a.applyAdminState(m); err != nil {
		return out, err
	}
	_ = a.o.Groups.Publish(ctx) // a node that has missed it gets it later
	a.n.Log.Info("the admin state of a node changed", "node", m.Name, "was", string(m.AdminState), "is", string(d))
	if now, err := a.ns.Table.ByName(name); err == nil {
		out.Note, _ = a.adminStateNote(ctx, now)
	}
	if d == member.InService && m.AdminState == member.Draining {
		out.Note = a.upkeep.RebalanceNote(drives.KindNode)
	}
	return out, nil
}

// applyAdminState brings the drives of a node into the state that the member table calls for.
func (a *Admin) applyAdminState(m member.Member) error {
	for _, rec := range a.ns.drivesOf(m) {
		if err := a.drives.Set.SetState(rec.ID, a.drives.State(rec)); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	a.manager.Changed()
	return nil
}

// drivesOf returns the drives on a member's machine.
func (ns *Nodes) drivesOf(m member.Member) []meta.DriveRecord {
	if m.Leader && ns.o.Term == nil {
		return ns.o.Drives().Table.OnNode("")
	}
	return ns.o.Drives().Table.OnNode(m.Name)
}

// takesData reports whether a node has a drive that is meant to take new data, reachable or not.
func (ns *Nodes) takesData(m member.Member) bool {
	return slices.ContainsFunc(ns.drivesOf(m), func(rec meta.DriveRecord) bool { return ns.o.Drives().Table.Wanted(rec).Writable() })
}

// CountWritable counts the nodes that have a reachable, writable drive of a tier. It leaves out the node named
// without, if any.
func (ns *Nodes) CountWritable(tier, without string) int {
	ds := ns.o.Drives().Table
	on := map[string]bool{}
	for _, d := range ds.List() {
		rec := d.DriveRecord
		if rec.Tier != tier || !ds.Wanted(rec).Writable() || !d.Readable {
			continue
		}
		if at := ns.Within(&rec)[redundancy.Machine]; at != without || without == "" {
			on[at] = true
		}
	}
	return len(on)
}

// checkCordon refuses to cordon or drain a node without which new data would be less safe than now, or the
// files unavailable, unless the administrator has accepted writes with one copy.
func (a *Admin) checkCordon(ctx context.Context, m member.Member, d member.AdminState) error {
	if d == member.Draining && m.Leader && a.term == nil {
		return fsapi.Errorf(fsapi.Invalid, "%s alone has the metadata, so all files are unavailable while it is off: "+
			"first give the cluster three voters, as 'strake cluster check' says. To empty single drives, use 'strake drive evacuate'",
			m.Name)
	}
	used, err := a.tiersUsed(ctx)
	if err != nil {
		return err
	}
	need := 1
	if a.term != nil {
		need = (len(a.term.RaftNode().Status().Members.Voters)-1)/2 + 1
	}
	for _, tier := range fsapi.Tiers() {
		now, without := a.ns.CountWritable(tier, ""), a.ns.CountWritable(tier, m.Name)
		switch {
		case !used[tier] || now == without || without >= need:
		case without == 0:
			return fsapi.Errorf(fsapi.Busy, "nothing could be stored on tier %s without %s: no other node has drives that take data. "+
				"Add some, or use a node again with 'strake cluster uncordon'", tier, m.Name)
		case witnessedPair(a.ns) != nil:
			if err := checkCordonOfPair(a.ns, m.Name, d); err != nil {
				return err
			}
		default:
			return fsapi.Errorf(fsapi.Busy, "new data of tier %s must be on %d nodes to survive what the metadata survives, "+
				"and without %s only %d could take it: add drives to another, or use a node again with 'strake cluster uncordon'", tier,
				need, m.Name, without)
		}
	}
	return nil
}

// tiersUsed returns the tiers that the volumes' root policies name.
func (a *Admin) tiersUsed(ctx context.Context) (map[string]bool, error) {
	used := map[string]bool{}
	for _, v := range a.o.Volumes.All() {
		_, holds, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
		if err != nil {
			return nil, err
		}
		for _, c := range holds.Copies {
			used[c.Tier] = true
		}
	}
	return used, nil
}

// adminStateNote describes the progress of a cordon or drain, and reports whether the node may be switched
// off. The note is empty for a node in normal use.
func (a *Admin) adminStateNote(ctx context.Context, m member.Member) (note string, idle bool) {
	if note, idle = a.localAdminStateNote(ctx, m); idle {
		if why := a.o.Groups.DrainBlocker(ctx, m.Name); why != "" {
			return why, false
		}
	}
	return note, idle
}

// localAdminStateNote is adminStateNote for this metadata group alone.
func (a *Admin) localAdminStateNote(ctx context.Context, m member.Member) (note string, idle bool) {
	switch m.AdminState {
	case member.InService:
		return "", false
	case member.Cordoned:
		return fmt.Sprintf("%s, and its data stays. 'strake cluster uncordon %s' ends that", cordonEffect, m.Name), false
	}
	if m.Leader {
		if to := a.ns.handoverTarget(); to.NodeID != 0 {
			return fmt.Sprintf("%s takes over as leader, which takes some seconds. 'strake cluster status' shows the progress", to.Name), false
		}
		return "leave it on: it is the leader, and no other node can take over now. 'strake cluster check' says why", false
	}
	held, bytes := a.ns.usage(ctx, m)
	if held > 0 {
		text := fmt.Sprintf("leave it on: Strake moves %s from it to other nodes", units.FormatSize(bytes))
		for _, rec := range a.ns.drivesOf(m) {
			if why := a.o.Drives.LastFailure(ctx, rec.ID); why != "" {
				return fmt.Sprintf("%s, but what is on %s cannot be moved yet: %s", text, rec.Name, why), false
			}
		}
		return text, false
	}
	for _, rec := range a.ns.drivesOf(m) {
		if left, err := a.quarantinedOn(ctx, rec.ID); err == nil && left > 0 {
			return fmt.Sprintf("leave it on: %s of quarantined data on %s are not copied yet. %s", units.FormatSize(left), rec.Name, releaseAdvice), false
		}
	}
	if left, need := a.ns.VotesWithout(func(o member.Member) bool { return o.NodeID == m.NodeID }); left < need {
		return fmt.Sprintf("nothing is on it, but leave it on: without it %d of the voters are in sync, and %d must be", left, need), false
	} else if left == need && need > 1 && a.ns.isVoter(m.NodeID) {
		return "it may be switched off: nothing is on it. Until it is back, no other voter may fail", true
	}
	return "it may be switched off: nothing is on it", true
}

// usage returns how much is on a node's drives. Until that has been counted, it reports one segment.
func (ns *Nodes) usage(ctx context.Context, m member.Member) (segments, bytes int64) {
	s, err := ns.o.Tally().Summary(ctx)
	if err != nil || !s.Ready {
		return 1, 0
	}
	for _, rec := range ns.drivesOf(m) {
		used := s.Drives[rec.ID].Sum // without data that only awaits deletion
		segments, bytes = segments+used.Segments, bytes+used.Bytes
	}
	return segments, bytes
}

// adminStateProblems reports cordoned and draining nodes, so that they are not forgotten.
func (ns *Nodes) adminStateProblems() (out []problem.Problem) {
	for _, m := range ns.Table.Members() {
		what := map[member.AdminState]string{
			member.Cordoned: cordonEffect, member.Draining: "it should neither hold data nor lead",
		}[m.AdminState]
		if what != "" {
			out = append(out, problem.New("node_"+string(m.AdminState), problem.Info, m.Name, "node %s is %s: %s", m.Name, m.AdminState, what).
				WithAdvice("To use it again, run 'strake cluster uncordon %s'.", m.Name))
		}
	}
	return out
}
