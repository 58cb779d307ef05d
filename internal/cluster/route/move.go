package route

import (
	"context"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Move describes the move of a volume between two groups. Group 0 is the first group.
type Move struct {
	ID             fsapi.VolumeID
	From, To       uint32
	Source, Target string // the volume's names in those groups
}

// Arrived reports whether the volume is already routed to its new group.
func (t *Table) Arrived(m Move) bool {
	if m.To == 0 {
		return t.o.Volumes.Numbers.Current(m.ID) != m.ID
	}
	rt := t.anyByID(m.ID)
	return rt != nil && rt.Record().Group == m.To
}

// Hold keeps the table from creating, deleting and repairing the volumes of a further group until release is called.
func (t *Table) Hold(group uint32) (release func()) {
	g := t.group(group)
	g.changeMu.Lock()
	return g.changeMu.Unlock
}

// Repoint routes the volume to its new group, in one transaction. It may be repeated after an error.
func (t *Table) Repoint(ctx context.Context, m Move) error {
	if m.From == 0 {
		return t.replaceVolume(ctx, m)
	}
	g := t.group(m.From)
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	rt := t.anyByID(m.ID)
	if rt == nil {
		return fsapi.Errorf(fsapi.NotExist, "volume %s was deleted", m.Source)
	}
	if m.To == 0 {
		return t.replaceRoute(ctx, m, rt)
	}
	rec := rt.Record()
	rec.Group, rec.There, rec.Found = m.To, m.Target, false
	return t.store(ctx, rec.Name, rec)
}

// replaceVolume turns a volume of the first group into a route with the same name and ID.
func (t *Table) replaceVolume(ctx context.Context, m Move) error {
	v, err := t.o.Meta.Volume(ctx, m.ID)
	if err != nil {
		return err
	}
	rec := Record{ID: m.ID, Name: v.Name, Group: m.To, There: m.Target, Created: v.Created, Encrypted: v.Encrypted}
	setting, b, err := rec.encode()
	if err != nil {
		return err
	}
	if v.Deleting { // an earlier attempt committed, but saw an error
		err = t.o.Meta.Sync(ctx)
	} else {
		err = t.o.Meta.MakeVolumeRemote(ctx, m.ID, setting, b)
	}
	if err != nil {
		return err
	}
	t.put(rec)
	return nil
}

// replaceRoute completes a move into the first group. The target takes over the route's name, and the route's
// ID becomes an alias of the target's.
func (t *Table) replaceRoute(ctx context.Context, m Move, rt *Route) error {
	vs, name := t.o.Volumes, rt.Record().Name
	v, err := vs.Get(m.Target)
	if err != nil {
		return err
	}
	settings := map[string][]byte{settingOf(m.ID): nil, fmt.Sprint(volumes.RenumberedSetting, m.ID): fmt.Append(nil, v.ID)}
	if err := t.o.Meta.MakeVolumeLocal(ctx, v.ID, name, settings); err != nil {
		return err
	}
	vs.Rename(m.Target, name)
	vs.Numbers.Add(m.ID, v.ID)
	t.drop(rt)
	// Close without flushing: the doors' writes became durable when the volume was frozen.
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	_ = rt.fs.Close(cancelled, volumes.ErrMoving)
	return nil
}
