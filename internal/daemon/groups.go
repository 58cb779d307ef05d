package daemon

import (
	"context"
	"encoding/hex"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/move"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/cluster/site"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store/datadir"
)

// newGroupParts wires metadata groups, routes, site replicas and moves. The store's volumes must be open.
func (s *stack) newGroupParts() {
	st := s.store
	o := group.Options{
		Config: st.Config, Dir: st.Dir, FS: st.FS, Meta: st.Meta, Drives: st.Drives, Nodes: s.nodes, Clock: st.Clock, Log: st.Log,
		Place: agent.GroupPlace, Volumes: st.Volumes, Host: s.part.Host, Voters: s.term != nil,
		Notices: func(ctx context.Context) (api.Notices, error) {
			return s.notices.List(ctx, api.NoticesReq{OnlyActive: true})
		},
		Jobs:     func(ctx context.Context) ([]job.Job, error) { return st.Upkeep.Runner.Jobs(ctx) },
		Localize: func(group uint32, text string) string { return admin.Localize(s.routes.Names(), group, text) },
	}
	s.groups = group.New(o)
	s.routes = route.New(route.Options{
		Meta: st.Meta, Volumes: st.Volumes, Access: st.Access, Trace: st.Trace, Dir: st.Dir, DefaultVolume: st.Config.Volume.Name,
		Started: st.Started, Clock: st.Clock, Log: st.Log, Background: st.Context, Sessions: st.Sessions.Load, Groups: s.groups.AllRecords,
		Yield: s.writers.Yield, Scale: st.Config.Scale(), Loads: s.groups.Loads,
		Await:    func(id fsapi.VolumeID) { s.moves.Await(id) },
		Reserved: func(group uint32) []string { return s.moves.Reserved(group) },
	})
	s.sites = site.New(site.Options{
		Meta: st.Meta, Blob: st.Blob, Keys: st.Keys, Upkeep: st.Upkeep, Drives: st.Drives, Volumes: st.Volumes, Routes: s.routes,
		Dir: st.Dir, Clock: st.Clock, Log: st.Log, StoreID: st.Owner().Store.String(), Instance: hex.EncodeToString(st.Incarnation[:]),
		Started: st.Started, ReadOnly: st.Follower != nil, Sessions: st.Sessions.Load,
		SetVolume:     func(ctx context.Context, req api.VolumeSet) (api.Volume, error) { return s.admin.Volumes.Set(ctx, req) },
		ReplaceQuotas: admin.ReplaceOwnerQuotas, DescribeQuota: admin.DescribeOwnerQuota,
	})
	s.moves = move.New(move.Options{
		Meta: st.Meta, Volumes: st.Volumes, Routes: s.routes, Settings: s.settings.Live,
		Dir: st.Dir, DefaultVolume: st.Config.Volume.Name, Clock: st.Clock, Log: st.Log, Sessions: st.Sessions.Load,
		RefuseAttached: func(ctx context.Context, volume string) error { return s.admin.Devices.RefuseAttached(ctx, volume) },
	})
}

// openRoutes reads the stored routes and moves, and lets doors find the volumes of further groups.
func (s *stack) openRoutes(ctx context.Context, _ datadir.Mode) error {
	s.store.Volumes.SetRouter(s.routes)
	if err := s.groups.Open(ctx); err != nil { // group 0 must start on a full disk, too
		s.store.Log.Error("further groups cannot reach other nodes until the next start", "err", err)
	}
	if err := s.routes.Load(ctx); err != nil {
		return err
	}
	return s.moves.Load(ctx)
}

// groupEndpoints are those of site replicas, routes and moves.
func (s *server) groupEndpoints() []rest.Endpoint {
	moves := s.stack.moves.Endpoints(func(volume string) error { return s.mounts.RefuseMounted(volume) })
	return slices.Concat(s.stack.sites.Endpoints(), s.stack.routes.Feeds.Endpoints(), moves)
}
