package daemon

import (
	"context"
	"errors"
	"log/slog"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/move"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/cluster/settings"
	"github.com/strakefs/strake/internal/cluster/site"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/ops/health"
	"github.com/strakefs/strake/internal/ops/setup"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// stack is a store with the cluster and operations parts around it: everything below the doors.
// This file decides the order in which they open, run and close.
type stack struct {
	store *store.Store
	part  *agent.Part
	term  *agent.Term // nil: no other node can lead

	settings *settings.Node // shared by the whole process

	nodes   *leader.Nodes
	staging *leader.Staging
	groups  *group.Groups
	sites   *site.Replicas
	routes  *route.Table
	moves   *move.Mover
	writers roam.Table // the NFS and NBD connections that modify volumes on this node

	admin    *admin.API
	drills   *admin.Drills
	setup    *setup.Guide
	survival *health.Survival
	metrics  *health.Metrics
	notices  *health.Notices
	recorder *health.Recorder // nil before start
	uplink   *health.Uplink   // nil in group 0
}

// openStack opens every layer without starting loops. prompt asks for the password; it and p may be nil. After an
// error nothing is open. On drives.ErrReopen it commits the restored metadata and starts over.
func openStack(ctx context.Context, p *agent.Part, cfg config.Config, log *slog.Logger, mode datadir.Mode, prompt keyring.KEK) (*stack, error) {
	for {
		s := newStack(p, cfg, log, prompt)
		err := s.open(ctx, mode)
		if err == nil {
			return s, nil
		}
		if !errors.Is(err, drives.ErrReopen) {
			return nil, err
		}
		if err := recovery.CommitRestored(ctx, &s.store.Node); err != nil {
			return nil, err
		}
	}
}

// newStack returns a stack with nothing open. p is nil for a tool, which runs no further groups.
func newStack(p *agent.Part, cfg config.Config, log *slog.Logger, prompt keyring.KEK) *stack {
	if p == nil {
		p = agent.NewHost(cfg, log, nil).Part(cfg.Group)
	}
	s := &stack{part: p, term: p.Term}
	s.newMonitors()
	s.newStaging()
	s.store = store.New(store.Options{
		Config: cfg, Log: log, Asked: prompt, Leader: s.storeLeader(), RollForward: recovery.RollForward, SalvageBatches: recovery.SalvageBatches,
		CheckDismiss: recovery.CheckDismiss, Repaired: s.notices.Repaired,
		OnOpen:    s.configureVolume,
		OnDelete:  func(ctx context.Context, v *volumes.Volume) error { return s.sites.Forget(ctx, v) },
		OnReclaim: func(ctx context.Context, id fsapi.VolumeID) error { return replica.ForgetAll(ctx, s.store.Meta, id) },
	})
	s.store.KeyAgent = &p.Host.Keys
	if s.settings = settings.NewNode(&s.store.Node); s.term != nil {
		s.settings = s.term.Settings
	}
	return s
}

func (s *stack) storeLeader() *store.Leader {
	t := s.term
	if t == nil {
		return nil
	}
	return &store.Leader{
		Voter:  drives.Voter{Name: t.Name(), Alone: t.Alone},
		Engine: t.Engine, Confirm: t.Engine.Confirm, Clock: t.NodeClock(), OpenNode: t.OpenNode, Leave: t.Leave, After: t.After, StepDown: t.StepAside,
		Apart:  t.Apart(func(tier string) int { return leader.Storing(s.nodes, tier) }),
		Voters: func() int { return len(t.RaftNode().Status().Members.Voters) },
		Term:   func() uint64 { return s.nodes.Fence() },

		Stepped: s.part.Host.Stepped(),
	}
}

func (s *stack) configureVolume(ctx context.Context, o *local.Options) error {
	o.BeforeSnapshot = func(ctx context.Context) { s.writeBackMounts(ctx, o.Volume) }
	o.VirtualFiles = s.metrics.Files()
	if s.term != nil {
		o.StoreStaged, o.Locate = s.staging.Flush, s.staging.Locate
	}
	return site.ConfigureVolume(ctx, s.store.Meta, o)
}

// open opens the layers from the bottom up. After an error it closes them again.
func (s *stack) open(ctx context.Context, mode datadir.Mode) error {
	for _, step := range []func(context.Context, datadir.Mode) error{
		s.store.OpenMeta,
		s.openNodes, // before the drives, which may be on other nodes
		func(ctx context.Context, mode datadir.Mode) error { return s.store.OpenData(ctx, mode, s.nodes) },
		s.store.OpenVolumes,
		func(ctx context.Context, mode datadir.Mode) error {
			if mode != datadir.OpenExisting { // the restore itself opens the store as a tool
				recovery.FinishInterrupted(ctx, s.store)
			}
			return nil
		},
		func(ctx context.Context, mode datadir.Mode) error { s.newGroupParts(); return s.openRoutes(ctx, mode) },
		s.openOps,
	} {
		if err := step(ctx, mode); err != nil {
			return errors.Join(err, s.store.CloseLayers())
		}
	}
	return nil
}

// start starts the background loops, which run until close.
func (s *stack) start(ctx context.Context) error {
	st := s.store
	if err := st.Start(ctx); err != nil {
		return err
	}
	ctx = st.Context()
	st.Run(ctx, "drives", st.DriveManager.Run)
	s.newRecorder()
	st.Run(ctx, "history", s.recorder.Run)
	st.Run(ctx, "redundancy", st.Tally.Run)
	if st.Drives.Guard.Hold() != nil { // held read-only: start no loop that deletes or calls other machines
		st.Run(ctx, "awaited drives", st.Drives.Guard.Await)
		return nil
	}
	leader.RaiseFormat(ctx, s.nodes)
	st.Run(ctx, "heartbeats", s.nodes.RunHeartbeats)
	if st.Follower != nil {
		st.Run(ctx, "follow", st.Follower.Run)
		return nil
	}
	if err := s.sites.Load(ctx); err != nil {
		return err
	}
	if s.term != nil {
		st.Run(ctx, "voters", s.nodes.RunVoters)
	}
	st.Run(ctx, "groups", s.groups.Run)
	st.OnClose(st.Backups.ClosePlaces)
	writing, fenced := context.WithCancel(ctx) // ends when another server takes the store over
	for _, where := range st.Config.Backup.To {
		st.Run(writing, "backup to "+where, func(ctx context.Context) error { return st.Backups.KeepOpen(ctx, where) })
	}
	st.Run(ctx, "log flush", func(ctx context.Context) error { defer fenced(); st.FlushLog(ctx); return nil })
	for _, loop := range st.WriterLoops() {
		st.Run(writing, loop.Name, loop.Run)
	}
	st.Run(writing, "master key", s.admin.Master.Run)
	st.Run(writing, "drills", s.drills.Schedule)
	st.Run(writing, "replicas", s.sites.Run)
	st.Run(writing, "routes", s.routes.Run)
	st.Run(writing, "volume moves", s.moves.Run)
	st.Run(writing, "inheritance and deleted buckets", s.admin.Buckets.Run)
	return nil
}

// quiesce waits until background work is at rest in all groups, and updates the notices. The stack must be started.
func (s *stack) quiesce(ctx context.Context, req apiv1.QuiesceRequest) (api.Empty, error) {
	err := s.admin.All.Quiesce(ctx, req)
	if err == nil && !s.routes.Empty() {
		_, err = s.groups.ReconcileAll(ctx, true)
	}
	if err == nil {
		s.notices.Poll(ctx)
	}
	return api.Empty{}, err
}

// close ends replication and routing, which use the volumes, and then closes the store.
func (s *stack) close(ctx context.Context) error {
	s.sites.Stop()
	return errors.Join(s.routes.Close(ctx), s.store.Close(ctx))
}
