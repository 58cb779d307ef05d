package route

import (
	"cmp"
	"context"
	"net/http"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Retain sets the retention of a file for the S3 door. With override it may shorten a governance period.
func (rt *Route) Retain(ctx context.Context, ino fsapi.Ino, r policy.Retained, override bool) error {
	if !override {
		return rt.served.Setxattr(ctx, fsapi.Root, ino, vfs.RetentionXattr, []byte(r.String()), 0)
	}
	path, err := vfs.PathOf(ctx, rt.served, ino)
	if err != nil {
		return err
	}
	rec := rt.Record()
	req := api.RetentionSet{Volume: rec.There, Path: path, Mode: string(r.Mode), Until: r.Until, Hold: &r.Hold, Override: true}
	req.Mode = cmp.Or(req.Mode, "none")
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	_, err = client.Call[api.Retention](ctx, rt.table.group(rec.Group).api, http.MethodPost, "/v1/admin/retention", req)
	return err
}
