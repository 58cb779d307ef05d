package route

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Retain sets the retention of a file for the S3 door. Bypassing governance mode needs the group's admin API.
// Other changes go through the session.
func (rt *Route) Retain(ctx context.Context, ino fsapi.Ino, r policy.Retained, override policy.Override) error {
	if !override.Governance {
		// An old version can be changed only through the S3 door, and a hold released only by a privileged caller.
		c := &fsapi.Cred{Door: fsapi.ParseDoor("s3"), Unprivileged: !override.Hold}
		return rt.served.Setxattr(ctx, c, ino, vfs.RetentionXattr, []byte(r.String()), 0)
	}
	path, err := vfs.PathOf(ctx, rt.served, ino)
	if err != nil {
		return err
	}
	rec := rt.Record()
	req := api.RetentionSet{Volume: rec.There, Path: path, Mode: cmp.Or(string(r.Mode), "none"), Until: r.Until, Override: true}
	if r.Hold || override.Hold {
		req.Hold = &r.Hold
	}
	_, err = callGroup(ctx, rt.table.group(rec.Group), ChangeTimeout, apiv1.SetRetention, req)
	return err
}
