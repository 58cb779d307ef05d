//go:build (linux || darwin) && !clientonly

package main

import (
	"context"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

// syncRemoteMounts runs the barrier of this user's remote mounts of the server, and of a node's own mounts (D33).
func syncRemoteMounts(ctx context.Context, g *globals) error {
	server := g.client()
	store := server.StoreID(ctx)
	if store != "" {
		return g.spoolPlaces().SyncAll(ctx, store)
	}
	if _, err := client.Invoke(ctx, server, apiv1.ListDoors, api.Empty{}); err != nil {
		return nil // the command's own request reports that, without waiting for the mounts of other servers
	}
	return g.spoolPlaces().SyncAll(ctx, "") // a node that does not lead names no store
}
