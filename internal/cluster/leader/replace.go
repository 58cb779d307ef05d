package leader

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/drives"
)

// replacer gives a node the drives of the dead one whose name it took (member.Member.Replaces). Drives are recorded
// by the name of their node, so those that survived only need to be reopened. The others are retired, rebuilt and
// forgotten. Every step can be repeated by the next leader.
type replacer struct{ ns *Nodes }

// running reports whether a node answers now. Its last heartbeat may be a second old.
func (r replacer) running(ctx context.Context, n member.NodeID) bool {
	p := r.ns.Peer(n)
	if p == nil {
		return false
	}
	limited, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	_, err := peer.SendHeartbeat(limited, p.Link, newHeartbeat(r.ns))
	return err == nil
}

// joined is called after a machine has joined.
func (r replacer) joined(n member.NodeID) {
	r.ns.Auto.invited.Store(nil)
	r.ns.membersChanged(n)
	if m := r.ns.Member(n); m.Replaces != 0 {
		r.ns.disconnect(m.Replaces)
		r.ns.n.Log.Warn("a node was replaced", "node", m.Name, "address", m.Address)
	}
}

// settle takes the next steps for the replacement node m, whose heartbeat listed offers. back is set if it has
// just become reachable. settle must run before the offers are adopted.
func (r replacer) settle(ctx context.Context, m member.Member, offers []remote.Offer, back bool) error {
	ds := r.ns.o.Drives()
	var gone []meta.DriveRecord
	for _, rec := range ds.Table.OnNode(m.Name) {
		if !slices.ContainsFunc(offers, func(o remote.Offer) bool { return o.ID == rec.ID }) && !FollowsMap(r.ns) { // group 0 decides
			gone = append(gone, rec)
		}
		if back { // it may be open on the old node's connection
			_ = ds.Reopen(ctx, rec.ID) // the drive's state shows a failure, and it is tried again
		}
	}
	if len(gone) == 0 {
		return r.ns.Table.Update(ctx, m.NodeID, func(m *member.Member) { m.Replaces = 0 })
	}
	sum, err := r.ns.o.Tally().Summary(ctx)
	if err != nil {
		return err
	}
	// A disk may only be slow or not mounted yet. It is not given up while it might have the only copy of something.
	expendable := sum.Ready && !sum.Stale && sum.Classes[redundancy.Lost].Segments+sum.Classes[redundancy.Unverified].Segments == 0 &&
		!slices.ContainsFunc(offers, func(o remote.Offer) bool { return o.ID == 0 })
	for _, rec := range gone {
		if err := r.freeName(ctx, m, rec, offers); err != nil {
			return err
		}
		switch retired := drives.WantedState(rec) == drive.Retired; {
		case !retired && expendable && !drives.Healthy(ds.Table.Get(rec.ID).Watch):
			r.ns.n.Log.Info("a drive did not survive its node: rebuilding its data on other drives", "drive", rec.Name)
			err = ds.SetState(ctx, rec.ID, drive.Retired)
		case retired && sum.Ready && sum.Drives[rec.ID].Parts.Segments == 0:
			err = r.forgetIfEmpty(ctx, rec)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// freeName renames a drive that is gone, if a new drive of the replacement is to have its name.
func (r replacer) freeName(ctx context.Context, m member.Member, rec meta.DriveRecord, offers []remote.Offer) error {
	if !slices.ContainsFunc(offers, func(o remote.Offer) bool { return o.ID != 0 && m.Name+"/"+o.Name == rec.Name }) {
		return nil
	}
	return r.ns.o.Drives().Change(ctx, rec.ID, api.DriveSet{Rename: new(rec.Name + "-old-" + rec.ID.String()[:4])})
}

func (r replacer) forgetIfEmpty(ctx context.Context, rec meta.DriveRecord) error {
	if err := r.ns.o.Upkeep().UnrecordDeadParts(ctx, rec.ID); err != nil {
		return err
	}
	held, _, err := r.ns.o.Upkeep().CountSegmentsOn(ctx, rec.ID)
	if err == nil && held == 0 {
		err = r.ns.o.Drives().ForgetEmptied(ctx, rec.ID)
	}
	return err
}
