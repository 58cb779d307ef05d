package admin

import (
	"context"
	"net/http"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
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

const undoPath = "/v1/cluster/undo-snapshot"

// undoRequest is History.TakeUndoSnapshot between groups.
type undoRequest struct {
	Volume string       `json:"volume"`
	User   string       `json:"user"`
	Source api.Snapshot `json:"source"`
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
	got, err := client.Call[api.Snapshots](ctx, h.Routes.Client(r.Group), http.MethodGet, "/v1/admin/snapshots", api.VolumeReq{Volume: r.RemoteName})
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
	s, err := client.Call[api.Snapshot](ctx, h.Routes.Client(r.Group), http.MethodPost, undoPath, undoRequest{r.RemoteName, user, apiSnapshot(source)})
	return vfsSnapshot(&s), route.InGroup(r.Group, err)
}

// Endpoint answers TakeUndoSnapshot in a further group.
func (h *History) Endpoint() rest.Endpoint {
	take := func(ctx context.Context, req undoRequest) (api.Snapshot, error) {
		s, err := h.Local.TakeUndoSnapshot(ctx, req.Volume, req.User, new(vfsSnapshot(&req.Source)))
		return apiSnapshot(&s), err
	}
	return rest.JSON("POST", undoPath, rest.RoleAdmin, "Between groups: take the snapshot that undoes a user's restore.", take).Undocumented()
}
