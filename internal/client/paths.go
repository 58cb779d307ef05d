package client

import (
	"context"
	"net/http"

	"github.com/strakefs/strake/internal/core/api"
)

// Meta describes a path: fsapi.NotExist.
func (c *Client) Meta(ctx context.Context, volume, path string) (api.Meta, error) {
	return Call[api.Meta](ctx, c, http.MethodGet, FilePath("/v1/meta", path), api.VolumeReq{Volume: volume})
}

// SetPolicy changes the keys of a path's policy that text names.
func (c *Client) SetPolicy(ctx context.Context, volume, path, text string) error {
	_, err := Call[api.Policy](ctx, c, http.MethodPost, "/v1/admin/policy", api.PolicySet{Volume: volume, Path: path, Policy: text})
	return err
}

// Quota is the quota of a directory, and its use.
func (c *Client) Quota(ctx context.Context, volume, path string) (api.Quota, error) {
	return Call[api.Quota](ctx, c, http.MethodGet, "/v1/admin/quota", api.PathReq{Volume: volume, Path: path})
}
