package client

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"github.com/strakefs/strake/internal/core/api"
)

// Batch does all operations or none. Here and below, the volume "" is the default one.
func (c *Client) Batch(ctx context.Context, volume string, ops ...api.BatchOp) error {
	_, err := Call[api.BatchResult](ctx, c, http.MethodPost, "/v1/batch", api.Batch{Volume: volume, Ops: ops})
	if errors.Is(err, errAnswerLost) {
		return nil
	}
	return err
}

// Meta describes a path: fsapi.NotExist.
func (c *Client) Meta(ctx context.Context, volume, path string) (api.Meta, error) {
	return Call[api.Meta](ctx, c, http.MethodGet, FilePath("/v1/meta", path), api.VolumeReq{Volume: volume})
}

// RemoveAll removes a path with all in it, to the trash where its policy has one: fsapi.NotExist.
func (c *Client) RemoveAll(ctx context.Context, volume, path string) error {
	resp, err := c.Do(ctx, http.MethodDelete, FilePath("/v1/files", path), url.Values{"volume": {volume}, "recursive": {"true"}}, nil, nil)
	if err != nil {
		return err
	}
	return resp.Body.Close()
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
