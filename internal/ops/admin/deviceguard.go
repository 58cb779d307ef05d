package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
)

// endangersSnapshots returns the routes through which a caller could destroy snapshots indirectly.
func endangersSnapshots() []string {
	return []string{
		// They drop drives or replace a volume, or admit a machine whose socket counts as the server's.
		apiv1.RemoveDrive.Path, apiv1.RemoveNode.Path, apiv1.InviteNode.Path, apiv1.CreateReplica.Path, apiv1.MoveVolume.Path,
		// They add a drive that the caller could empty later.
		apiv1.AddDrive.Path, apiv1.ReplaceDrive.Path, apiv1.SetupFolder.Path, apiv1.SetupBucket.Path,
		// They lock the owner out of the keys.
		apiv1.SetKeyringPassword.Path, apiv1.ProtectKeyring.Path, apiv1.WrapKeyring.Path, apiv1.UnwrapKeyring.Path, apiv1.RevokeKit.Path,
		// They make a credential that does not record the device: a password, an imported key, or an OIDC issuer.
		apiv1.AddPerson.Path, apiv1.ImportUsers.Path, apiv1.SetConfig.Path,
	}
}

// GuardSnapshots protects snapshots from ransomware on a paired device. While any volume has a protected
// schedule, the routes of endangersSnapshots refuse paired devices and all credentials created with them. It
// modifies list in place and returns it.
func (a *API) GuardSnapshots(list []rest.Endpoint) []rest.Endpoint {
	guard := func(r *http.Request) (context.Context, error) {
		return r.Context(), a.snapshots.refuseDevice(r.Context())
	}
	for i, e := range list {
		if e.Method == http.MethodPost && slices.Contains(endangersSnapshots(), e.Path) {
			list[i] = e.WithAuth(guard)
		}
	}
	return list
}

// refuseDevice fails if the caller's credential derives from a paired device, unless it is certain that no volume
// has a protected schedule. The error is fsapi.Access if a volume does have one.
func (h *snapshotAdmin) refuseDevice(ctx context.Context) error {
	if h.users.Issuers().DeviceOf(rest.IssuerOf(ctx)) == "" {
		return nil
	}
	routed, groupErr := h.routes.Schedules(ctx) // a group that does not answer may have one
	all, err := h.listSchedules(ctx, api.Empty{})
	for _, s := range append(all.Schedules, routed...) {
		if s.Protected {
			return fsapi.Errorf(fsapi.Access, "a paired device may not do this, because ransomware on it could then destroy "+
				"the protected snapshots of volume %s: do it on the server, or in the console", s.Volume)
		}
	}
	return errors.Join(err, groupErr)
}

// checkVolumeDeletion fails with fsapi.Access if a volume's protected snapshots forbid the caller to delete it.
func (h *snapshotAdmin) checkVolumeDeletion(ctx context.Context, name string) (err error) {
	var protected bool
	if v, missing := h.volumes.Get(name); missing == nil {
		var s volumes.Schedule
		s, err = h.volumes.Schedule(ctx, v.ID)
		protected = s.Protected
	} else if h.routes.Named(name) != nil {
		routed, groupErr := h.routes.Schedules(ctx)
		protected = slices.ContainsFunc(routed, func(s api.Schedule) bool { return s.Volume == name && s.Protected })
		if !protected && groupErr != nil && volumes.RequireServer(ctx, name, "delete the volume") != nil {
			err = groupErr // it may be protected
		}
	}
	if !protected {
		return err
	}
	return volumes.RequireServer(ctx, name, "delete the volume")
}
