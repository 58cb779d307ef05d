package client

import (
	"context"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

// Meta returns the attributes of a path, or fsapi.NotExist. It does not follow a final symlink.
func (c *Client) Meta(ctx context.Context, volume, path string) (api.Meta, error) {
	return InvokeAt(ctx, c, apiv1.StatFile, path, apiv1.VolumeQuery{Volume: volume})
}

// SetPolicy changes the keys of a path's policy that text names.
func (c *Client) SetPolicy(ctx context.Context, volume, path, text string) error {
	_, err := Invoke(ctx, c, apiv1.SetPolicy, api.PolicySet{Volume: volume, Path: path, Policy: text})
	return err
}

// Quota returns the quota and the usage of a directory.
func (c *Client) Quota(ctx context.Context, volume, path string) (api.Quota, error) {
	return Invoke(ctx, c, apiv1.ShowQuota, api.PathReq{Volume: volume, Path: path})
}
