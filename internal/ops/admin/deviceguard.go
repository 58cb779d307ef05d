package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
)

// endangersSnapshots are the routes that can destroy snapshots without naming one: they drop drives, lock the owner out
// of the keys, replace a volume, or admit a machine whose socket counts as the server's.
func endangersSnapshots() []string {
	return []string{
		"/v1/admin/drives/remove", "/v1/cluster/remove", "/v1/cluster/invite", "/v1/admin/replicas", "/v1/admin/volumes/move",
		"/v1/admin/keys/passwd", "/v1/admin/keys/protect", "/v1/admin/keys/wrap", "/v1/admin/keys/unwrap", "/v1/admin/kits/revoke",
	}
}

// GuardSnapshots makes the routes in list that endanger snapshots refuse paired devices, and what was made with them,
// while a volume has a protected schedule. It changes list, and returns it.
func (a *API) GuardSnapshots(list []rest.Endpoint) []rest.Endpoint {
	refuseDevice := func(r *http.Request) (context.Context, error) {
		ctx := r.Context()
		if a.users.users.Issuers().DeviceOf(rest.IssuerOf(ctx)) == "" {
			return ctx, nil
		}
		routed, silent := a.snapshots.routes.Schedules(ctx) // a group that does not answer may have one
		all, err := a.snapshots.listSchedules(ctx, api.Empty{})
		all.Schedules, err = append(all.Schedules, routed...), errors.Join(err, silent)
		if i := slices.IndexFunc(all.Schedules, func(s api.Schedule) bool { return s.Protected }); i >= 0 {
			err = fsapi.Errorf(fsapi.Access, "a paired device may not do this, because it could destroy the protected snapshots of volume %s: do it on the server, or in the console", all.Schedules[i].Volume)
		}
		return ctx, err
	}
	for i, e := range list {
		if e.Method == http.MethodPost && slices.Contains(endangersSnapshots(), e.Path) {
			list[i] = e.WithAuth(refuseDevice)
		}
	}
	return list
}

// checkVolumeDeletion fails with fsapi.Access if a volume's protected snapshots forbid the caller to delete it.
func (h *snapshotAdmin) checkVolumeDeletion(ctx context.Context, name string) (err error) {
	var protected bool
	if v, missing := h.volumes.Get(name); missing == nil {
		var s volumes.Schedule
		s, err = h.volumes.Schedule(ctx, v.ID)
		protected = s.Protected
	} else if h.routes.Named(name) != nil {
		routed, silent := h.routes.Schedules(ctx)
		protected = slices.ContainsFunc(routed, func(s api.Schedule) bool { return s.Volume == name && s.Protected })
		if !protected && silent != nil && volumes.RequireServer(ctx, name, "delete the volume") != nil {
			err = silent // it may be protected
		}
	}
	if !protected {
		return err
	}
	return volumes.RequireServer(ctx, name, "delete the volume")
}
