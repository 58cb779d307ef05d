package daemon

import (
	"context"
	"net"
	"sync"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/door/fuse/mounts"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/vfs"
)

func (s *server) newMounts() *mounts.Table {
	o := mounts.Options{
		Config: s.cfg, DataDir: s.store.Dir.Path, Log: s.log, Volume: s.localVolume, Watched: s.store.Trace.Hub().HasObservers,
		Restarting: s.store.Drives.Guard.Restarting, Failover: s.term != nil, SkipConfigured: s.awaitsVoters(), Losses: s.lossRecord,
	}
	if s.store.Follower != nil {
		o.FollowTimeout = store.FollowTimeout
	}
	return mounts.New(o)
}

// localVolume opens a volume of this metadata group.
func (s *server) localVolume(name string) (vfs.FS, string, error) {
	if r := s.stack.routes.Named(name); r != nil {
		return nil, "", fsapi.Errorf(fsapi.NotSupported, "group %d keeps volume %s: %s mounts it",
			r.Record().Group, name, shell.Inline("strake mount DIR --volume %s", name))
	}
	return s.store.Volumes.Volume(name)
}

// lossRecord implements mounts.Options.Losses.
func (s *server) lossRecord(name string) (fuse.LossRecord, error) {
	v, err := s.store.Volumes.Get(name)
	if err != nil {
		return nil, err
	}
	return v.Local, nil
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

func (s *server) handOverMounts() []string {
	if !s.awaitsVoters() {
		return nil
	}
	return s.processMounts.TakeOver(s.mounts)
}

func openMounts(ctx context.Context, s *server, _ *config.Config) (door, error) {
	if s.awaitsVoters() {
		if err := s.processMounts.MountConfigured(ctx); err != nil {
			return s.mounts, err
		}
	}
	if s.ownsProcess() && s.writes() {
		s.deliverOrphans(ctx)
	}
	return s.mounts, s.mounts.Open(s.remount)
}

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
