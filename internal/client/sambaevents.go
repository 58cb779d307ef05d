package client

import (
	"context"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

// SambaEvents passes fn the changes of a volume that the user with an id can see, from now until the connection ends.
func (c *Client) SambaEvents(ctx context.Context, volume, user string, fn func(*api.Event)) error {
	v, err := c.feedVolume(ctx, volume)
	if err != nil {
		return err
	}
	resp, err := Send(ctx, c, apiv1.Events, "", apiv1.EventsQuery{Volume: v.Name, Paths: true, SambaUser: user}, nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return c.readFeed(resp, func(e *api.Event) bool {
		fn(e)
		return true
	})
}
