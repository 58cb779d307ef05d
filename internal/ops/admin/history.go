package admin

import (
	"context"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// History implements rest.Snapshots for the volumes of all groups. Safe for concurrent use.
type History struct {
	Local  volumes.History
	Routes *route.Table
}

func vfsSnapshot(s *api.Snapshot) vfs.Snapshot {
	return vfs.Snapshot{ID: fsapi.SnapshotID(s.ID), Name: s.Name, Created: s.Created, Until: s.Until, Auto: s.Auto, Deleting: s.Deleting, Held: s.PinnedBytes}
}

// Snapshots implements rest.Snapshots.
func (h *History) Snapshots(ctx context.Context, volume string) (list []vfs.Snapshot, err error) {
	r, routed := h.Routes.RouteByName(volume)
	if !routed {
		return h.Local.Snapshots(ctx, volume)
	}
	got, err := client.Invoke(ctx, h.Routes.Client(r.Group), apiv1.ListSnapshots, api.VolumeReq{Volume: r.RemoteName})
	for i := range got.Snapshots {
		list = append(list, vfsSnapshot(&got.Snapshots[i]))
	}
	return list, route.InGroup(r.Group, err)
}

// TakeUndoSnapshot implements rest.Snapshots.
func (h *History) TakeUndoSnapshot(ctx context.Context, volume, user string, source *vfs.Snapshot) (vfs.Snapshot, error) {
	r, routed := h.Routes.RouteByName(volume)
	if !routed {
		return h.Local.TakeUndoSnapshot(ctx, volume, user, source)
	}
	if err := r.FS.Syncfs(ctx); err != nil { // the snapshot must have what this server's doors have written
		return vfs.Snapshot{}, err
	}
	s, err := client.Invoke(ctx, h.Routes.Client(r.Group), apiv1.TakeUndoSnapshot,
		apiv1.UndoRequest{Volume: r.RemoteName, User: user, Source: apiSnapshot(source)})
	return vfsSnapshot(&s), route.InGroup(r.Group, err)
}

// Endpoint answers TakeUndoSnapshot in a further group.
func (h *History) Endpoint() rest.Endpoint {
	take := func(ctx context.Context, req apiv1.UndoRequest) (api.Snapshot, error) {
		s, err := h.Local.TakeUndoSnapshot(ctx, req.Volume, req.User, new(vfsSnapshot(&req.Source)))
		return apiSnapshot(&s), err
	}
	return rest.JSON(apiv1.TakeUndoSnapshot, rest.RoleAdmin, take).Undocumented()
}
