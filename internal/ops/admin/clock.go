package admin

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/door/rest"
)

// acceptDate makes all groups trust their current wall clock. It asks for confirmation if the clock has jumped
// ahead, since retention and expiry then advance with it.
func (h *AllGroups) acceptDate(ctx context.Context, req api.Empty) (api.Warned, error) {
	if now := h.metadata.meta.Ages(); now.Wall.Sub(now.Trusted) > age.MaxSkew {
		loss := "The server's clock says " + now.Wall.Format(time.RFC3339) + ". If that is wrong, " +
			"retention ends early, and the trash and lifecycle rules may delete files early."
		if err := rest.Confirm(ctx, loss); err != nil {
			return api.Warned{}, err
		}
	}
	if err := meta.AcceptDate(ctx, h.metadata.meta); err != nil {
		return api.Warned{}, err
	}
	answers := route.Each(ctx, h.routes, func(_ uint32, c *client.Client) (api.Warned, error) {
		return client.Invoke(ctx, c, apiv1.AcceptClock, req)
	})
	return api.Warned{}, partialFailure(route.Failures(answers))
}
