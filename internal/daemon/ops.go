package daemon

import (
	"context"
	"encoding/hex"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/ops/health"
	"github.com/strakefs/strake/internal/ops/setup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/recovery"
)

// newMonitors allocates the metrics and notices early, because the store's hooks refer to them before it opens.
func (s *stack) newMonitors() { s.metrics, s.notices = new(health.Metrics), new(health.Notices) }

// openOps wires administration, drills and metrics. It is the last step of opening a stack.
func (s *stack) openOps(ctx context.Context, _ datadir.Mode) error {
	st, failover := s.store, s.term != nil
	s.admin = admin.New(admin.Options{
		Node: &st.Node, Settings: s.settings.Live, Started: st.Started, Failover: failover, NBDSocket: nbdSocket(&st.Node),
		Engine: st.Engine, Meta: st.Meta, Drives: st.DriveManager, Blob: st.Blob, Upkeep: st.Upkeep, Tally: st.Tally, Budget: st.Budget,
		Volumes: st.Volumes, Backups: st.Backups, Billing: st.Billing, Tokens: st.Tokens, Shares: st.Shares, Users: st.Users, Access: st.Access,
		Nodes: s.nodes, Groups: s.groups, Host: s.part.Host, Routes: s.routes, Moves: s.moves, GroupPlace: agent.GroupPlace,
	})
	s.survival = &health.Survival{
		Config: &st.Config, DataDir: st.Dir.Path, Engine: st.Engine, Meta: st.Meta, Drives: st.Drives, Tally: st.Tally, Volumes: st.Volumes,
		Backups: st.Backups, Members: s.nodes.Table, Voters: failover, Nodes: s.nodes, VotersAdvice: s.nodes.Auto.Advice, Kit: s.admin.Kits.Reminder,
		Points: st.Upkeep.Points, Clock: st.Clock,
		Declined: func(ctx context.Context) []string { return s.setup.Declined(ctx) },
	}
	s.admin.Kits.Policies, s.admin.Drives.Policies = s.survival.Policies, s.survival.Policies
	s.drills = admin.NewDrills(admin.DrillOptions{
		Node: &st.Node, Engine: st.Engine, Meta: st.Meta, Drives: st.Drives, Damage: st.Damage, Backups: st.Backups, Scrubber: st.MetaScrub, Budget: st.Budget,
		Nodes: s.nodes, Groups: s.groups, Routes: s.routes, Failover: failover, GroupClient: s.part.Host.Client, Survival: s.survival.JudgeRecords,
	})
	s.survival.DrillFault, s.admin.Risks.Survival = s.drills.Fault, s.survival.Judge
	*s.metrics = health.Metrics{
		FS: st.FS, DataDir: st.Dir.Path, Clock: st.Clock, Log: st.Log, Trace: st.Trace, Engine: st.Engine, Meta: st.Meta, Space: st.Space,
		Drives: st.Drives, Blob: st.Blob, Upkeep: st.Upkeep, Budget: st.Budget, Volumes: st.Volumes, Backups: st.Backups,
		Copies: s.admin.Copies, Risks: s.admin.Risks, Survival: s.survival, GroupSurvival: s.groups.AddSurvival, Drills: s.drills.Samples, Routes: s.routes,
		Others: func(ctx context.Context) []telemetry.Sample {
			return slices.Concat(s.notices.Samples(), s.nodes.Samples(), s.groups.Samples(ctx), s.sites.Samples(ctx))
		},
	}
	s.setup = setup.New(setup.Options{
		Node: &st.Node, Meta: st.Meta, Drives: st.Drives, Admin: s.admin.Storage(), Policies: s.survival.Policies,
		Volumes: st.Volumes, Settings: s.settings.Live,
		Cluster: func() bool { return failover || len(s.nodes.Table.Members()) > 0 },
	})
	if st.DriveManager.Created && !failover {
		return s.setup.Begin(ctx)
	}
	return nil
}

// newRecorder creates the recorder of the metrics history, and the uplink through which a further metadata group
// sends its events to group 0.
func (s *stack) newRecorder() {
	st := s.store
	s.uplink = health.NewUplink(&st.Node)
	s.recorder = health.NewRecorder(health.RecorderOptions{
		FS: st.FS, Path: st.Dir.History(), Clock: st.Clock, Log: st.Log, Trace: st.Trace,
		Meta: st.Meta, Drives: st.Drives, Blob: st.Blob, Upkeep: st.Upkeep, Tally: st.Tally, Budget: st.Budget, Uplink: s.uplink,
	})
}

// startOps makes revocations of credentials reach read-only followers, and registers the metrics. The stack's
// loops must be running.
func (s *server) startOps() {
	st := s.store
	var bucket kv.Engine
	if st.SharedEngine != nil && s.cfg.Engine.Bucket() {
		bucket = st.SharedEngine
	}
	admin.ShareRevocations(st.Context(), st.Access, st.Users, st.Tokens, st.Follower, bucket)
	st.Metrics.Register(st.Trace, telemetry.Samples(s.stack.metrics.Samples), telemetry.Samples(func() []telemetry.Sample {
		return append(s.doorHealth().Samples(), certs.Samples(s.certificates())...)
	}))
}

func (s *server) startNotices(ctx context.Context) error {
	st := s.store
	self, _ := s.stack.nodes.Table.Leader()
	err := s.stack.notices.Start(ctx, health.NoticeOptions{
		Node: &st.Node, Name: self.Name, Settings: s.live, Drives: st.Drives, Upkeep: st.Upkeep, Backups: st.Backups, Jobs: s.stack.admin.Jobs,
		Problems: s.checker().ForNotices, Certificates: s.certificates, Run: st.Run, ChangeSettings: s.stack.nodes.ChangeSettings, Uplink: s.stack.uplink,
		Failover: s.term != nil,
	})
	if err == nil {
		s.stack.notices.WatchSurplus(ctx, func(ctx context.Context) ([]api.Surplus, error) { return s.stack.admin.All.Surplus(ctx, nil) })
	}
	return err
}

// doorsWith returns the open doors that implement T; none while the server starts or stops.
func doorsWith[T any](s *server) (out []T) {
	if !s.ready.Load() {
		return nil
	}
	for _, d := range s.doors.list() {
		if t, ok := d.(T); ok {
			out = append(out, t)
		}
	}
	return out
}

func (s *server) doorHealth() *health.Doors {
	return &health.Doors{
		Volumes: s.store.Volumes, Open: func() []health.DoorReporter { return doorsWith[health.DoorReporter](s) },
		OnNodes: func() []api.Door { return s.leases.States() },
	}
}

func (s *server) checker() *health.Checker {
	st, k := s.store, s.stack
	return &health.Checker{
		FS: st.FS, DataDir: st.Dir.Path, Engine: st.Engine, Space: st.Space, Drives: st.DriveManager, Tally: st.Tally, Damage: st.Damage, Backups: st.Backups, Upkeep: st.Upkeep,
		Copies: k.admin.Copies, Jobs: k.admin.Jobs, Survival: k.survival, Nodes: k.nodes, Groups: k.groups,
		Following: st.Follower.State, Ready: s.isReady, Unsaved: s.unsaved, Outages: st.Outages, Shared: st.SharedEngine,
		Maintenance: &health.Maintenance{
			Dir: st.Dir, Shared: st.IsShared(), Engine: st.Engine, MetaScrub: st.MetaScrub, Upkeep: st.Upkeep,
			Meta: st.Meta, Drives: st.Drives, Volumes: st.Volumes, Backups: st.Backups, Jobs: k.admin.Jobs,
		},
		Others: func(ctx context.Context) ([]problem.Problem, error) {
			own := slices.Concat(health.FullVolumes(ctx, st.Drives, st.Volumes, st.Upkeep, s.cfg.MemorySizes().Segment, s.term != nil),
				st.Volumes.HiddenProblems(ctx), health.SharedDisks(ctx, st.Volumes), health.DiskLosses(ctx, st.Volumes),
				health.UnreplayedIntents(st.IntentLog()), health.SalvagedFiles(ctx, st.Volumes, st.SalvageDir()), k.drills.Problems(), s.mountProblems())
			sites, err := k.sites.Problems(ctx)
			if err != nil {
				return own, err
			}
			return slices.Concat(own, sites, certs.Problems(s.certificates(), st.Clock.Now()), k.routes.Problems(), s.policyProblems(ctx),
				k.admin.Buckets.Problems(), k.notices.Problems()), nil
		},
	}
}

func (s *server) status(ctx context.Context, req api.Empty) (api.Status, error) {
	st, k := s.store, s.stack
	status := health.Status{
		Checker: s.checker(), Node: &st.Node, Started: st.Started, Meta: st.Meta, Blob: st.Blob, Upkeep: st.Upkeep, Budget: st.Budget, Ledger: st.Billing,
		Volumes: st.Volumes, VolumeAdmin: k.admin.Volumes, DriveAdmin: k.admin.Drives, AllGroups: k.admin.All, GroupSurvival: k.groups.AddSurvival,
		Complete: func(ctx context.Context, out *api.Status) {
			for _, m := range s.mounts.List() {
				out.Mount = strings.TrimPrefix(out.Mount+", "+m.Dir, ", ")
			}
			_, out.Rest = s.restAddress()
			out.URLs = s.restURLs()
			out.Drill, out.Doors = k.drills.Summary(), s.doorHealth().States()
			out.Nodes, out.Replicas, out.Kit = k.nodes.Count(), k.sites.All(ctx), k.admin.Kits.Reminder(ctx)
			out.Reminders = k.setup.Reminders(ctx)
		},
	}
	return status.Get(ctx, req)
}

// endpoints are all administrative routes of the REST door.
func (s *server) endpoints() []rest.Endpoint {
	st, k := s.store, s.stack
	doors := admin.Doors{
		Audit:   leader.AuditLog{Nodes: k.nodes, Log: s.audit},
		Lockers: func() []admin.Locker { return doorsWith[admin.Locker](s) },
		WebDAV:  s.dav,
		URLs:    s.restURLs,
		RefuseMounted: func(ctx context.Context, volume string) error {
			if err := s.mounts.RefuseMounted(volume); err != nil {
				return err
			}
			return s.refuseConnected(ctx, volume)
		},
	}
	fsck := &recovery.Checker{Meta: st.Meta, MetaScrub: st.MetaScrub, Drives: st.Drives, Blob: st.Blob, Upkeep: st.Upkeep, Volumes: st.Volumes}
	authority := func(ctx context.Context, req api.Empty, w io.Writer) error { return s.certs.AuthorityPEM(ctx, req, w) }
	network := &admin.Network{Settings: s.live, Nodes: k.nodes, Certs: s.certs, URLs: s.restURLs, Doors: s.doorHealth().States}
	return st.RefuseChanges(k.admin.GuardSnapshots(slices.Concat(
		network.Endpoints(),
		[]rest.Endpoint{
			s.pages.links.Endpoint(), s.commands.Endpoint(), k.metrics.Endpoint(),
			health.UplinkEndpoint(k.notices, k.recorder, s.audit, k.admin.All),
		},
		s.topEndpoints(), k.notices.Endpoints(), k.recorder.Endpoints(), s.sessionEndpoints(), s.pairedEndpoints(),
		admin.SambaEndpoints(st.Users, s.serveMount),
		k.groups.Endpoints(), s.clusterEndpoints(), s.groupEndpoints(), k.drills.Endpoints(), k.setup.Endpoints(), k.admin.Endpoints(doors),
		[]rest.Endpoint{
			k.setup.ProtectionEndpoint(),
			rest.JSON(apiv1.Status, rest.RoleRead, s.status),
			rest.JSON(apiv1.ListDoors, rest.RoleRead, s.doorHealth().List).ChecksOwnVolumes(),
			rest.Raw(apiv1.CACertificate, rest.RoleNone, authority),
			rest.Stream(apiv1.Fsck, rest.RoleAdmin, recovery.FsckFailed, k.admin.All.Fsck(fsck.Fsck)),
			rest.JSON(apiv1.Quiesce, rest.RoleAdmin, k.quiesce).Undocumented(),
			rest.JSON(apiv1.Mount, rest.RoleAdmin, s.mounts.HandleMount).NeverForward(),
			rest.JSON(apiv1.Unmount, rest.RoleAdmin, s.mounts.HandleUnmount).NeverForward(),
		})))
}

func (s *server) newConsole(c *config.Console) *admin.Console {
	st := s.store
	id := st.Owner().Store
	return admin.NewConsole(admin.ConsoleOptions{
		Config: c, Cookie: "strake-" + hex.EncodeToString(id[:4]), OIDC: s.stack.admin.SignIn,
		SignInLinks: s.pages.links, Before: s.pages.console.Load(),
		Users: st.Users, Tokens: st.Tokens, Links: st.Shares.Door(s.pages.thumbnails, s.log), Clock: st.Clock,
	})
}
