package chaos

import (
	"context"

	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/ops/health"
	"github.com/strakefs/strake/test/teststore"
)

// newStatus returns the part of 'strake status' that judges failures, for a single server whose recovery kit is saved.
func newStatus(ctx context.Context, n *teststore.Store) (*health.Survival, error) {
	members, err := member.OpenTable(ctx, n.Meta, n.Keys.StoreKey(), n.Clock)
	if err != nil {
		return nil, err
	}
	return &health.Survival{
		Config: &n.Config, DataDir: n.Dir.Path, Engine: n.Engine, Meta: n.Meta, Drives: n.Drives, Tally: n.Tally, Volumes: n.Volumes,
		Backups: n.Backups, Points: n.Upkeep.Points, Clock: n.Clock, Members: members, Nodes: &leader.Nodes{Table: members},
		Kit: func(context.Context) *api.KitReminder { return nil }, DrillFault: func() *api.DrillResult { return nil },
		Declined: func(context.Context) []string { return nil },
	}, nil
}
