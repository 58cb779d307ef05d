package leader

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// DeclinedSetting is the prefix of the settings that mark removed drives of other nodes. The drive's ID
// follows.
const DeclinedSetting = "drive.declined."

// Conn implements drives.Nodes.
func (ns *Nodes) Conn(name string) (conn remote.Node, position string, err error) {
	p, m, err := ns.peerByName(name)
	if err != nil {
		return nil, "", err
	}
	if !m.Role.HasDrives() {
		return nil, "", member.ErrNoDrives(m.Name, m.Role)
	}
	self, _ := ns.Table.Leader()
	return peerConn{p}, relativePosition(self, m), nil
}

// Offers implements drives.Nodes.
func (ns *Nodes) Offers(name string) (offers []remote.Offer) {
	p, _, _ := ns.peerByName(name)
	offers, _, _, _ = p.Status()
	return offers
}

// adopter adds the drives that nodes offer to the store, and forgets those of removed nodes. Safe for
// concurrent use.
type adopter struct {
	ns *Nodes

	// leaving keeps add from adopting the drives of a departing node again, which still offers them. It is held
	// from when those drives are forgotten until the node is removed. add holds it for reading.
	leaving sync.RWMutex

	mu      sync.Mutex
	refused map[fsapi.DriveID]refusedOffer // guarded by mu
}

// adopt adds the new drives that a node offers, and relocates those whose disks have moved to it.
func (a *adopter) adopt(ctx context.Context, p *Peer) {
	offers, _, _, err := p.Status()
	if err != nil || a.ns.o.Drives() == nil {
		return
	}
	ds, m := a.ns.o.Drives(), a.ns.Member(p.Number)
	for i := range offers {
		o := &offers[i]
		if o.ID == 0 || ctx.Err() != nil {
			continue
		}
		d := ds.Table.Get(o.ID)
		rec, known, there := d.DriveRecord, d.ID != 0, drives.Healthy(d.Watch)
		where := m.Name + ":" + o.Path
		switch {
		case known && rec.Where == where:
		case known && (drives.WantedState(rec) == drive.Retired || there):
		case known:
			if err := ds.Relocate(ctx, rec, where); err != nil {
				a.ns.n.Log.Error("a drive has moved to another node, and cannot be opened there", "drive", rec.Name, "was", rec.Where, "is", where, "err", err)
			}
		case FollowsMap(a.ns):
			ds.Table.Sharing.Wake()
		default:
			a.add(ctx, m, o)
		}
	}
}

// add adds an offered drive to the store, unless an administrator removed it. After a failure it backs off.
func (a *adopter) add(ctx context.Context, m member.Member, o *remote.Offer) {
	if !a.leaving.TryRLock() {
		return // the next heartbeat brings the offer again
	}
	defer a.leaving.RUnlock()
	if a.ns.Member(m.NodeID).Name == "" { // it has left since its heartbeat
		return
	}
	if _, err := a.ns.o.Meta.Setting(ctx, DeclinedSetting+o.ID.String()); !errors.Is(err, fsapi.NotExist) {
		return
	}
	a.mu.Lock()
	r := a.refused[o.ID]
	a.mu.Unlock()
	if a.ns.n.Clock.Now().Before(r.Until) {
		return
	}
	name := m.Name + "/" + o.Name
	if a.ns.o.Drives().Table.ByName(name) != 0 {
		name += "-" + o.ID.String()[:4]
	}
	domain := ""
	if o.FailureDomain != "" {
		domain = m.Name + "/" + o.FailureDomain
	}
	limited, cancel := context.WithTimeout(ctx, drives.OpenTimeout)
	defer cancel()
	_, err := a.ns.o.Drives().Add(limited, api.DriveAdd{
		Name: name, Path: m.Name + ":" + o.Path, Tier: o.Tier, Domain: domain, ReserveBytes: o.ReserveBytes,
		DriveLimits: api.DriveLimits{
			Quota: o.QuotaBytes, Rate: o.BytesPerSecond, Calls: o.MaxInFlight, Deadline: o.Timeout, Spindown: o.Spindown,
			Cache: o.ReadCacheBytes, RateSchedule: o.RateSchedule,
		},
	})
	if err == nil {
		a.ns.n.Log.Info("added a drive of another node", "drive", name, "where", m.Name+":"+o.Path)
		if _, err := a.ns.o.Upkeep().Runner.Start(ctx, upkeep.JobSpread, nil, true); err != nil { // otherwise it runs once a day
			a.ns.n.Log.Warn("cannot start the spread job: copies on one machine stay there for now", "err", err)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err == nil {
		delete(a.refused, o.ID)
		return
	}
	if r.Times == 0 {
		a.ns.n.Log.Warn("cannot add a drive of another node; retrying", "drive", name, "where", m.Name+":"+o.Path, "err", err)
	}
	r.Until = a.ns.n.Clock.Now().Add(drives.RefusalBackoff.Wait(r.Times))
	r.Times, r.err = r.Times+1, err
	a.refused[o.ID] = r
}

// refusedOffer is an offered drive that could not be added.
type refusedOffer struct {
	drives.Refusal
	err error
}

// refusals explains which of a node's drives could not be added.
func (a *adopter) refusals(offers []remote.Offer) (texts []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range offers {
		if r := a.refused[offers[i].ID]; r.err != nil {
			texts = append(texts, "drive "+offers[i].Name+": "+r.err.Error())
		}
	}
	return texts
}

// Decline records that an administrator removed a drive of another node, so that it is not added again.
func (ns *Nodes) Decline(ctx context.Context, rec meta.DriveRecord) {
	if rec.Kind != drives.KindNode {
		return
	}
	if err := ns.o.Meta.PutSetting(ctx, DeclinedSetting+rec.ID.String(), []byte(rec.Name)); err != nil {
		ns.n.Log.Warn("a removed drive will be added again, because its node still offers it", "drive", rec.Name, "err", err)
	}
}

// forgetRemoved forgets the drives of removed nodes once no segment refers to them. It reports whether any are
// left.
func (a *adopter) forgetRemoved(ctx context.Context) (left bool) {
	var gone []meta.DriveRecord
	for _, d := range a.ns.o.Drives().Table.List() {
		rec := d.DriveRecord
		name, _, _ := drives.SplitNodePath(rec.Where)
		if _, err := a.ns.Table.ByName(name); rec.Kind == drives.KindNode && drives.WantedState(rec) == drive.Retired && err != nil {
			gone = append(gone, rec)
		}
	}
	if len(gone) == 0 {
		return false
	}
	sum, err := a.ns.o.Tally().Summary(ctx)
	for _, rec := range gone {
		if err != nil || !sum.Ready || sum.Drives[rec.ID].Parts.Segments > 0 { // cheaper than the scan below
			left = true
			continue
		}
		held, _, err := a.ns.o.Upkeep().CountSegmentsOn(ctx, rec.ID)
		if err == nil && held == 0 {
			err = a.ns.o.Drives().ForgetEmptied(ctx, rec.ID)
		}
		if err != nil && ctx.Err() == nil {
			a.ns.n.Log.Warn("cannot forget a drive of a removed node yet", "drive", rec.Name, "err", err)
		}
		left = left || held > 0 || err != nil
	}
	return left
}
