package daemon

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/fuse/mounts"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/ops/health"
	"github.com/strakefs/strake/internal/store"
)

// newMounts returns the table of the server's own mounts. ctx ends when the process stops.
func (s *server) newMounts(ctx context.Context) *mounts.Table {
	o := mounts.Options{
		Config: s.cfg, DataDir: s.store.Dir.Path, Records: mounttab.In(s.store.Dir.Path), Log: s.log, Watched: s.store.Trace.Hub().HasObservers,
		Volume: s.localVolume, AwaitVolume: s.awaitVolume, Store: s.store.Owner().Store.String(), Start: s.store.StartNumber(), Failover: s.term != nil,
		SkipConfigured: func() bool { return s.awaitsVoters() || s.processMounts != nil && s.processMounts.HasConfigured() },
		Stop: func() keeper.Stop {
			if chans.IsClosed(s.restarting) && ctx.Err() == nil {
				return keeper.StopRestart
			}
			return keeper.StopOf(ctx)
		},
	}
	if s.store.Follower != nil {
		o.FollowTimeout = store.FollowTimeout
	}
	return mounts.New(o)
}

// localVolume implements mounts.Options.Volume.
func (s *server) localVolume(name string) (mounts.Volume, error) {
	v, err := s.store.Volumes.Get(name)
	if err != nil {
		return mounts.Volume{}, err
	}
	return mounts.Volume{Name: v.Name(), FS: v.Served, Backend: v.Local}, nil
}

// awaitVolume implements mounts.Options.AwaitVolume, for a volume of this metadata group.
func (s *server) awaitVolume(name string) error {
	if r := s.stack.routes.Named(name); r != nil {
		return fsapi.Errorf(fsapi.NotSupported, "group %d keeps volume %s: %s mounts it",
			r.Record().Group, name, shell.Inline("strake mount DIR --volume %s", name))
	}
	_, _, err := s.store.Volumes.Volume(name)
	return err
}

// writeBackMounts implements local.Options.BeforeSnapshot. A snapshot without some pages is like the state after a
// power cut, and better than none, so a stuck mount does not fail it.
func (s *stack) writeBackMounts(ctx context.Context, id fsapi.VolumeID) {
	v := s.store.Volumes.ByID(id)
	if v == nil {
		return
	}
	var remote sync.WaitGroup
	defer remote.Wait()
	if sessions := s.store.Sessions.Load(); sessions != nil {
		remote.Go(func() { sessions.WriteBack(ctx, id) })
	}
	if err := localmount.WriteBackVolume(ctx, v.Name()); err != nil && ctx.Err() == nil {
		s.store.Log.Warn("a snapshot may lack the latest changes of open files", "volume", v.Name(), "err", err)
	}
}

// awaitsVoters reports whether this server will restart as a voter once enough nodes have joined. Mounts inside
// the server would not survive that, so the process serves them instead.
func (s *server) awaitsVoters() bool {
	return s.term == nil && s.processMounts != nil && s.writes() && s.stack.nodes.Table.Rules().Automatic
}

func (s *server) handOverMounts(ctx context.Context) []string {
	if s.term != nil || s.processMounts == nil || !s.writes() {
		return nil
	}
	return s.processMounts.TakeOver(ctx, s.mounts)
}

func (s *server) mountProblems() (out []problem.Problem) {
	if srv := s.store.Sessions.Load(); srv != nil {
		out = health.OutdatedClients(srv.Mounts())
	}
	if s.processMounts == nil {
		return out
	}
	return slices.Concat(out, s.mounts.Problems(), s.processMounts.Problems())
}

func openMounts(ctx context.Context, s *server, _ *config.Config) (door, error) {
	if s.ownsProcess() && s.processMounts != nil {
		s.processMounts.Restore(forward.NodeName(&s.cfg.Cluster), false)
	}
	if configured, _ := filepath.Abs(s.cfg.Fuse.Mount); s.awaitsVoters() && !s.mounts.Has(configured) {
		if err := s.processMounts.MountConfigured(ctx); err != nil {
			return s.mounts, err
		}
	}
	if s.ownsProcess() && s.writes() {
		s.deliverOrphans(ctx)
	}
	return s.mounts, s.mounts.Open()
}

// parkingDoor opens early so that it closes late. It lets the mounts that stay serve their programs while other doors close.
type parkingDoor struct{ mounts *mounts.Table }

func openParking(_ context.Context, s *server, _ *config.Config) (door, error) {
	return parkingDoor{s.mounts}, nil
}

// Shutdown implements door.
func (d parkingDoor) Shutdown(ctx context.Context) error { return d.mounts.Close(ctx) }

// Announce implements door.
func (parkingDoor) Announce(*banner.Printer) {}

// deliverOrphans sends the unsent files in the data directory before programs can miss them, and keeps trying until ctx ends.
func (s *server) deliverOrphans(ctx context.Context) {
	data := s.store.Dir.Path
	orphans := &mount.ServerOrphans{
		Data: data, Store: s.store.Owner().Store.String(), Log: s.log,
		Dial: func(ctx context.Context) (net.Conn, error) { return forward.Dial(ctx, data, false) },
		Volumes: func(ctx context.Context) (names []string, err error) {
			list, err := client.Invoke(ctx, client.Dial("", "", data), apiv1.ListVolumes, api.VolumesReq{Brief: true})
			for _, v := range list.Volumes {
				names = append(names, v.Name)
			}
			return names, err
		},
	}
	orphans.Deliver(ctx)
	s.store.Run(ctx, "unsent files", orphans.Run)
}
