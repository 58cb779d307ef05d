package volumes

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Route describes a volume that another metadata group holds.
type Route struct {
	ID         fsapi.VolumeID
	Name       string
	Group      uint32
	RemoteName string // its name in that group
	Encrypted  bool
	FS         vfs.FS // forwards to that group
}

// Router finds the volumes of other metadata groups, so that doors reach every volume through the Table.
type Router interface {
	RouteByName(name string) (Route, bool)
	RouteByID(id fsapi.VolumeID) (Route, bool)
	RoutedNames() []string
	// Await blocks while a volume is in the last step of a move.
	Await(id fsapi.VolumeID)
}

type noRoutes struct{}

func (noRoutes) RouteByName(string) (Route, bool)       { return Route{}, false }
func (noRoutes) RouteByID(fsapi.VolumeID) (Route, bool) { return Route{}, false }
func (noRoutes) RoutedNames() []string                  { return nil }
func (noRoutes) Await(fsapi.VolumeID)                   {}

// SetRouter makes the volumes of other groups visible. Call it before the table is used concurrently.
func (vs *Table) SetRouter(r Router) { vs.router = r }

// Volume implements rest.Volumes. It waits as Numbered does.
func (vs *Table) Volume(name string) (vfs.FS, string, error) {
	id, err := vs.Number(name)
	if err != nil {
		return nil, "", err
	}
	fs, err := vs.Numbered(id)
	return fs, cmp.Or(name, vs.o.Config.Volume.Name), err
}

// Numbered implements export.Volumes. After a restart or a move it waits until remote mounts have reclaimed
// their state. Otherwise a client could see a file without their writes, or take a lock that they hold.
func (vs *Table) Numbered(id fsapi.VolumeID) (vfs.FS, error) {
	vs.router.Await(vs.Numbers.Current(id))
	r, routed, v := vs.locate(id)
	switch {
	case routed:
		return r.FS, nil
	case v == nil:
		return nil, fsapi.Errorf(fsapi.NotExist, "there is no volume %d", id)
	}
	if srv := vs.o.Sessions(); srv != nil {
		if err := srv.AwaitGrace(context.Background(), v.ID); err != nil { // the wait ends with the server
			return nil, err
		}
	}
	return v.Served, nil
}

// locate returns the route of a volume, or else the local volume. It returns neither for a deleted one.
func (vs *Table) locate(id fsapi.VolumeID) (r Route, routed bool, v *Volume) {
	for id = vs.Numbers.Current(id); ; id = vs.Numbers.Current(id) {
		v = vs.ByID(id) // first: a volume that leaves gets its route before it is taken off the table
		if r, routed = vs.router.RouteByID(id); routed {
			return r, true, nil
		}
		if v != nil || vs.Numbers.Current(id) == id { // else it has just moved into this group
			return Route{}, false, v
		}
	}
}

// Number implements export.Volumes.
func (vs *Table) Number(name string) (fsapi.VolumeID, error) {
	if r, routed := vs.router.RouteByName(name); routed {
		return r.ID, nil
	}
	v, err := vs.Get(name)
	if err != nil {
		return 0, err
	}
	return v.ID, nil
}

// NameOf returns the name of a volume of any group; "" if it was deleted.
func (vs *Table) NameOf(id fsapi.VolumeID) string {
	switch r, routed, v := vs.locate(id); {
	case routed:
		return r.Name
	case v != nil:
		return v.Name()
	}
	return ""
}

// Place returns which group holds a volume, and its name there. It asks no other group.
func (vs *Table) Place(_ context.Context, req api.VolumeNumber) (api.VolumePlace, error) {
	switch r, routed, v := vs.locate(fsapi.VolumeID(req.ID)); {
	case routed:
		return api.VolumePlace{Group: r.Group, NameInGroup: r.RemoteName}, nil
	case v != nil:
		return api.VolumePlace{NameInGroup: v.Name()}, nil
	}
	return api.VolumePlace{}, fsapi.Errorf(fsapi.NotExist, "there is no volume %d", req.ID)
}

// ReserveLocks implements nlm.Options.Reserve. It returns nil for a volume that is not local.
func (vs *Table) ReserveLocks(id fsapi.VolumeID, inodes map[fsapi.Ino]bool) (release func()) {
	if _, _, v := vs.locate(id); v != nil {
		return v.Local.Locks().Reserve(inodes)
	}
	return nil
}
