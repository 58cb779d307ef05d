package drives

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// Nodes gives access to the other nodes of a cluster, which serve the drives of KindNode. A store
// outside a cluster has no other nodes. AdminState and Within are called with the table locked, and
// must not call it.
type Nodes interface {
	// Conn returns the connection to a node, and its position relative to the leader as
	// drive.Info.Node has it. It fails if there is no such node.
	Conn(name string) (conn remote.Node, position string, err error)
	// Offers returns the drives that a node reported last. It does no I/O.
	Offers(name string) []remote.Offer
	// Term is the leader's current term.
	Term() remote.Term
	// BeginTerm begins a term above one that a drive has seen.
	BeginTerm(ctx context.Context, seen fsapi.Fence) error
	// AdminState is the admin state of a drive's node: drive.ReadOnly if it is cordoned,
	// drive.Draining if it is draining, else drive.Online.
	AdminState(rec *meta.DriveRecord) drive.State
	// Within names the machine, rack and site of a drive.
	Within(rec *meta.DriveRecord) [redundancy.UnitCount]string
	// CloneProblems reports clones of nodes that were refused.
	CloneProblems() []problem.Problem
}

// OnNode returns the drives of a node, sorted by name; "" selects the directories of this machine.
func (t *Table) OnNode(name string) (list []meta.DriveRecord) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, rec := range t.recs {
		on, _, _ := SplitNodePath(rec.Where)
		if rec.Kind == KindNode && on == name || rec.Kind == KindDir && name == "" {
			list = append(list, rec)
		}
	}
	slices.SortFunc(list, func(a, b meta.DriveRecord) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// identifyOnNode finds out which drive another node has at a place.
func (m *Manager) identifyOnNode(ctx context.Context, rec *meta.DriveRecord) error {
	name, path, _ := SplitNodePath(rec.Where)
	conn, _, err := m.o.Nodes.Conn(name)
	if err != nil {
		return err
	}
	offers, err := remote.Offers(ctx, conn)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(offers, func(o remote.Offer) bool { return o.Path == path })
	switch {
	case i < 0:
		return fsapi.Errorf(fsapi.NotExist, "node %s does not serve %s: add a [[drive]] for it to the configuration there, and restart it", name, path)
	case offers[i].ID == 0:
		return fsapi.Errorf(fsapi.NoDevice, "node %s: %s", name, offers[i].Error)
	}
	rec.ID = offers[i].ID
	return nil
}

// placeOf is PlaceOf for drives of other nodes, too.
func (m *Manager) placeOf(rec *meta.DriveRecord) device.Place {
	if diskOf := m.n.Machine.DiskOf; diskOf != nil {
		return device.Place{FS: diskOf(rec.Where), Disk: diskOf(rec.Where)}
	}
	if rec.Kind != KindNode {
		return PlaceOf(rec)
	}
	name, _, _ := SplitNodePath(rec.Where)
	at := device.Place{FS: rec.Where, Disk: rec.Where}
	offers := m.o.Nodes.Offers(name)
	if i := slices.IndexFunc(offers, func(o remote.Offer) bool { return o.ID == rec.ID }); i >= 0 && offers[i].Disk != "" {
		at = device.Place{FS: name + ":" + offers[i].FS, Disk: name + ":" + strings.ReplaceAll(offers[i].Disk, "+", "+"+name+":")}
	}
	return at
}

// sharedOnNode reports whether the drive of a node is on a network file system.
func (g *Guard) sharedOnNode(rec meta.DriveRecord) bool {
	name, _, _ := SplitNodePath(rec.Where)
	return slices.ContainsFunc(g.o.Nodes.Offers(name), func(o remote.Offer) bool { return o.ID == rec.ID && o.Shared })
}

// openOnNode opens a drive of another node. It fails if the drive has seen a newer term, unless the
// user takes the drive over or has restored the metadata.
func (m *Manager) openOnNode(
	ctx context.Context, rec meta.DriveRecord, owner *identity.Owner, claiming identity.ClaimHook, takeOver bool,
) (drive.Drive, error) {
	ns := m.o.Nodes
	name, _, _ := SplitNodePath(rec.Where)
	conn, position, err := ns.Conn(name)
	if err != nil {
		return nil, err
	}
	o := remote.Options{
		Node: conn, Owner: owner, TakeOver: takeOver, BeforeClaim: claiming, Term: ns.Term, Reserve: rec.Reserve, Quota: rec.Quota,
		Info: drive.Info{
			ID: rec.ID, Name: rec.Name, Kind: KindNode, Where: rec.Where, Tier: rec.Tier, Domain: rec.Domain, Disk: m.placeOf(&rec).Disk,
			Node: position, Spindown: rec.Spindown,
		},
		OnUncleanRestart: func(d *remote.Drive) { m.noteUnclean(rec.ID, d) },
		OnReopen:         func() { m.Table.Guard.tracker.Returned(rec.ID) },
	}
	if m.Table.Guard.hold != nil || m.Table.Guard.Preserved(rec.ID) {
		return remote.Inspect(o.Node, o.Info), nil
	}
	restored, _ := m.claims.takesAny(ctx, rec.ID) // in doubt the fence holds
	d, err := remote.Open(ctx, o)
	if errors.Is(err, fsapi.Fenced) && (takeOver || restored) {
		var seen fsapi.Fence
		if seen, err = remote.HighestTerm(ctx, conn, rec.ID); err == nil {
			err = ns.BeginTerm(ctx, seen)
		}
		if err == nil {
			d, err = remote.Open(ctx, o)
		}
	}
	if err != nil {
		return nil, err
	}
	return d, nil
}

// releaseOnNode removes this store's claim from a drive of another node.
func (m *Manager) releaseOnNode(ctx context.Context, rec meta.DriveRecord, mine *identity.Owner) error {
	name, _, _ := SplitNodePath(rec.Where)
	conn, _, err := m.o.Nodes.Conn(name)
	if err != nil {
		return err
	}
	return remote.Release(ctx, conn, rec.ID, mine, rec.Where, m.o.Nodes.Term())
}

// ProbeNode probes the drives of a node that has just appeared or vanished, so that writers need
// not find out through a failed call.
func (m *Manager) ProbeNode(ctx context.Context, name string) {
	for _, rec := range m.Table.OnNode(name) {
		m.Table.mu.Lock()
		w := m.Table.watched[rec.ID]
		m.Table.mu.Unlock()
		if w == nil {
			m.Retry(ctx, rec.ID)
			continue
		}
		probe, end := context.WithTimeout(ctx, ProbeTimeout)
		_ = w.ProbeNow(probe) // the result shows in its status
		end()
	}
}

// Reopen closes a drive and opens it again, after a setting has changed that is fixed while it is
// open. It does nothing if the drive has been removed.
func (m *Manager) Reopen(ctx context.Context, id fsapi.DriveID) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	rec, ok := m.Table.Record(id)
	if !ok {
		return nil
	}
	closeForReopening(m, rec)
	defer m.Changed()
	return m.startWithin(ctx, rec, OpenTimeout)
}

// Relocate records that the disk of a drive is now at where, on a node. It does nothing if the drive has been
// changed or removed since the caller read rec, because the reason for the move may no longer hold.
func (m *Manager) Relocate(ctx context.Context, rec meta.DriveRecord, where string) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	if current, _ := m.Table.Record(rec.ID); current != rec {
		return nil
	}
	next := rec
	next.Where, next.Kind = where, KindNode
	return m.apply(ctx, rec, next)
}

// SplitNodePath splits the place of another node's drive, as in "n2:/mnt/disk".
func SplitNodePath(where string) (name, path string, ok bool) {
	name, path, ok = strings.Cut(where, ":")
	return name, path, ok && filepath.IsAbs(path) && !strings.HasPrefix(path, "//") && config.CheckNodeName(name) == nil
}
