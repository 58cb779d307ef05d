package admin

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/move"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/webdav"
	"github.com/strakefs/strake/internal/ops/grants"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/billing"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/tokens"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Options are the parts of a store and its cluster that the handlers use. Each handler
// keeps only the parts that it calls.
type Options struct {
	Node      *datadir.Node
	Settings  *config.Live
	Started   time.Time
	Failover  bool   // the metadata is replicated among voters, so the leader can change
	NBDSocket string // "": there is none

	Engine  kv.Engine
	Meta    *meta.Store
	Drives  *drives.Manager
	Blob    *blob.Store
	Upkeep  *upkeep.Upkeep
	Tally   *redundancy.Tally
	Budget  *local.Budget
	Volumes *volumes.Table
	Backups *backup.Manager
	Billing *billing.Ledger
	Tokens  *tokens.Table
	Shares  *tokens.Shares
	Users   *iam.Table
	Access  *access.Checker

	Nodes  *leader.Nodes
	Groups *group.Groups
	Host   group.Host
	Routes *route.Table
	Moves  *move.Mover
	// GroupPlace returns the directory or URL that metadata group number uses within a drive or backup of group
	// 0.
	GroupPlace func(where string, number uint32) (string, error)
}

// API is the administrative API of one store. The exported handlers also serve the
// cluster packages and status. All are safe for concurrent use.
type API struct {
	Volumes *Volumes
	Drives  *Drives
	Devices *Devices
	Jobs    *Jobs
	Copies  *Copies
	Risks   *Risks
	Tiers   *Tiers
	Buckets *Buckets
	SignIn  *WebSignIn
	Kits    *Kits
	Master  *MasterKey
	Grants  *grants.Registry
	All     *AllGroups

	paths     *pathAdmin
	snapshots *snapshotAdmin
	trash     *trashAdmin
	keys      *keyAdmin
	tokens    *tokenAdmin
	users     *userAdmin
	people    *peopleAdmin
	factors   factorAdmin
	quotas    *quotaAdmin
	Metadata  *Metadata
	locks     lockAdmin
	server    serverAdmin
}

// New returns the handlers. It does no I/O.
func New(o Options) *API {
	cfg, clk, log, table := &o.Node.Config, o.Node.Clock, o.Node.Log, o.Drives.Table
	jobs := &Jobs{node: o.Node, drives: table, volumes: o.Volumes, upkeep: o.Upkeep, tally: o.Tally}
	devices := &Devices{routes: o.Routes, config: cfg, meta: o.Meta, volumes: o.Volumes, socket: o.NBDSocket}
	rights := grants.New(grants.Options{Users: o.Users, Tokens: o.Tokens, Links: o.Shares, Access: o.Access, Volumes: o.Volumes, Config: o.Settings.Now})
	snapshots := &snapshotAdmin{meta: o.Meta, users: o.Users, volumes: o.Volumes, routes: o.Routes}
	first := leader.DialFirst(o.Node)
	master := &MasterKey{
		node: o.Node, meta: o.Meta, nodes: o.Nodes, host: o.Host, routes: o.Routes, backups: o.Backups,
		failover: o.Failover, sem: make(chan struct{}, 1),
	}
	a := &API{
		Master: master, Grants: rights, Jobs: jobs, Devices: devices,
		Volumes: &Volumes{
			config: cfg, keys: o.Node.Keys, meta: o.Meta, drives: table, upkeep: o.Upkeep, volumes: o.Volumes,
			routes: o.Routes, moves: o.Moves, devices: devices, failover: o.Failover, nodes: o.Nodes,
		},
		Drives: &Drives{
			meta: o.Meta, drives: table, manager: o.Drives, upkeep: o.Upkeep, tally: o.Tally, volumes: o.Volumes,
			nodes: o.Nodes, jobs: jobs, log: log, firstDrive: o.Node.Dir.MainDrive(), gcDelay: cfg.GC.Delay,
		},
		Copies: &Copies{
			config: cfg, meta: o.Meta, drives: table, blob: o.Blob, upkeep: o.Upkeep, tally: o.Tally,
			nodes: o.Nodes, jobs: jobs, clock: clk, started: o.Started,
		},
		Tiers:  &Tiers{volumes: o.Volumes, routes: o.Routes, upkeep: o.Upkeep, log: log},
		SignIn: NewWebSignIn(o.Settings, o.Users, clk),

		paths: &pathAdmin{
			meta: o.Meta, drives: table, blob: o.Blob, upkeep: o.Upkeep, volumes: o.Volumes, jobs: jobs,
			grace: cfg.GC.Grace, walks: make(chan struct{}, maxWalks),
		},
		snapshots: snapshots,
		trash:     &trashAdmin{meta: o.Meta, users: o.Users, volumes: o.Volumes, access: o.Access},
		factors:   factorAdmin{users: o.Users, access: o.Access},
		people:    &peopleAdmin{users: o.Users, access: o.Access, grants: rights, volumes: o.Volumes, refuseDevice: snapshots.refuseDevice},
		keys: &keyAdmin{
			node: o.Node, meta: o.Meta, drives: table, nodes: o.Nodes, upkeep: o.Upkeep, volumes: o.Volumes,
			backups: o.Backups, master: master, routes: o.Routes, first: first, failover: o.Failover,
		},
		tokens: &tokenAdmin{tokens: o.Tokens, grants: rights},
		users:  &userAdmin{users: o.Users, access: o.Access, grants: rights},
		quotas: &quotaAdmin{config: cfg, meta: o.Meta, volumes: o.Volumes, users: o.Users, nodes: o.Nodes, routes: o.Routes, failover: o.Failover},
		Metadata: &Metadata{
			engine: o.Engine, drives: table, meta: o.Meta, upkeep: o.Upkeep, budget: o.Budget, volumes: o.Volumes,
			backups: o.Backups, routes: o.Routes, failover: o.Failover,
		},
		locks:  lockAdmin{volumes: o.Volumes, routes: o.Routes},
		server: serverAdmin{users: o.Users, shares: o.Shares},
	}
	inherited := &inheritance{admin: a.Volumes, snapshots: snapshots, groups: o.Groups, self: client.Dial("", "", o.Node.Dir.Path), wake: make(chan struct{}, 1)}
	a.Volumes.inherited, a.paths.inherited, a.Metadata.inherited = inherited, inherited, inherited
	a.Buckets = &Buckets{inheritance: inherited, settings: o.Settings, clock: clk, log: log}
	a.Kits = &Kits{node: o.Node, meta: o.Meta, drives: table, nodes: o.Nodes, keys: a.keys, metadata: a.Metadata}
	a.paths.ownVolume = a.trash.ownVolume
	a.Risks = &Risks{Copies: a.Copies, groups: o.Groups, routes: o.Routes, kits: a.Kits}
	a.All = &AllGroups{
		groups: o.Groups, routes: o.Routes, first: first, fs: o.Node.FS, place: o.GroupPlace, billing: o.Billing,
		paths: a.paths, drives: a.Drives, jobs: jobs, keys: a.keys, metadata: a.Metadata,
	}
	return a
}

// Doors gives the handlers access to the protocol frontends of a running server.
type Doors struct {
	Audit   leader.AuditLog
	Lockers func() []Locker // of the open doors
	WebDAV  *webdav.Door
	// URLs returns where clients reach the REST door, the best first; nil if it is not on the network.
	URLs func() []string
	// RefuseMounted fails with fsapi.Busy while a volume is mounted, here or by a client.
	RefuseMounted func(ctx context.Context, volume string) error
}

// Endpoints returns the routes of all handlers.
func (a *API) Endpoints(d Doors) []rest.Endpoint {
	const read, write, admin = rest.RoleRead, rest.RoleWrite, rest.RoleAdmin
	locks, server := a.locks, a.server
	locks.lockers, locks.webdav, server.audit, server.urls = d.Lockers, d.WebDAV, d.Audit, d.URLs
	deleteVolume := func(ctx context.Context, req api.VolumeDelete) (api.Empty, error) {
		if err := a.snapshots.checkVolumeDeletion(ctx, req.Name); err != nil {
			return api.Empty{}, err
		}
		return a.Volumes.deleteVolume(ctx, req, d.RefuseMounted)
	}
	others := slices.Concat(a.users.endpoints(), a.people.endpoints(), a.factors.endpoints(), a.quotas.endpoints(), a.Kits.endpoints())
	return slices.Concat(others, a.Grants.Endpoints(), []rest.Endpoint{
		rest.JSON(apiv1.CreateSession, rest.RoleNone, a.SignIn.create),
		rest.JSON(apiv1.ListLinks, read, server.shares.List).AllowUsers(),
		rest.JSON(apiv1.CreateLink, write, server.createShare).VolumeScoped().NeverForward().AllowUsers(),
		rest.JSON(apiv1.DeleteLink, write, server.shares.Delete).AllowUsers(),
		rest.JSON(apiv1.AuditLog, admin, server.listAudit),
		rest.JSON(apiv1.ListVolumes, read, a.Volumes.List).ChecksOwnVolumes(),
		rest.JSON(apiv1.ShowVolume, read, a.Volumes.showVolume).ChecksOwnVolumes(),
		rest.JSON(apiv1.CreateVolume, admin, a.Volumes.createVolume),
		rest.JSON(apiv1.SetVolume, admin, a.Volumes.Set),
		rest.JSON(apiv1.DeleteVolume, admin, deleteVolume),

		rest.JSON(apiv1.ListDrives, read, a.All.listDrives),
		rest.JSON(apiv1.ShowDrive, read, a.All.showDrive),
		rest.JSON(apiv1.AddDrive, admin, a.All.addDriveConfirmed),
		rest.JSON(apiv1.SetDrive, admin, a.All.setDrive),
		rest.JSON(apiv1.ReplaceDrive, admin, a.All.replaceDrive),
		rest.JSON(apiv1.EvacuateDrive, admin, a.All.evacuateDrive),
		rest.JSON(apiv1.RemoveDrive, admin, a.All.removeDrive),
		rest.JSON(apiv1.DriveReplicas, read, a.All.driveReplicas),

		rest.JSON(apiv1.ShowPolicy, read, a.paths.showPolicy).VolumeScoped(),
		rest.JSON(apiv1.SetPolicy, write, a.paths.setPolicy).VolumeScoped(),
		rest.JSON(apiv1.PlanMirror, read, a.paths.planMirror).VolumeScoped(),
		rest.JSON(apiv1.AddMirror, write, a.paths.mirror).VolumeScoped(),
		rest.JSON(apiv1.Demote, admin, a.Tiers.demote).NeverForward(),
		rest.JSON(apiv1.ShowQuota, read, a.paths.showQuota).VolumeScoped(),
		rest.JSON(apiv1.SetQuota, admin, a.paths.setQuota).VolumeScoped(),

		rest.JSON(apiv1.ListTrash, read, a.trash.listTrash).VolumeScoped().AllowUsers().ForwardsUsers(),
		rest.JSON(apiv1.RestoreTrash, write, a.trash.restoreTrash).VolumeScoped().AllowUsers().ForwardsUsers(),
		rest.JSON(apiv1.EmptyTrash, admin, a.trash.emptyTrash).VolumeScoped().AllowUsers().ForwardsUsers(),
		rest.JSON(apiv1.PurgeTrash, admin, a.trash.purgeTrash).VolumeScoped().AllowUsers().ForwardsUsers(),

		rest.JSON(apiv1.ListLocks, read, locks.listLocks),
		rest.JSON(apiv1.FreeLocks, admin, locks.freeLocks),
		rest.JSON(apiv1.KeepLocks, admin, locks.keepLocks).Undocumented(),

		rest.JSON(apiv1.ListDevices, read, a.Devices.listDevices),
		rest.JSON(apiv1.CreateDevice, admin, a.Devices.createDevice).VolumeScoped().NeverForward(),
		rest.JSON(apiv1.ResizeDevice, admin, a.Devices.resizeDevice).VolumeScoped().NeverForward(),
		rest.JSON(apiv1.SetDevice, admin, a.Devices.setDevice).VolumeScoped().NeverForward(),
		rest.JSON(apiv1.ReleaseDevice, admin, a.Devices.releaseDevice).VolumeScoped().NeverForward(),
		rest.JSON(apiv1.RemoveDevice, admin, a.Devices.removeDevice).VolumeScoped().NeverForward(),

		rest.JSON(apiv1.ListSnapshots, read, a.snapshots.listSnapshots).VolumeScoped(),
		rest.JSON(apiv1.ShowSnapshot, read, a.snapshots.showSnapshot).VolumeScoped(),
		rest.JSON(apiv1.CreateSnapshot, admin, a.snapshots.createSnapshot).VolumeScoped(),
		rest.JSON(apiv1.DeleteSnapshot, admin, a.snapshots.deleteSnapshot).VolumeScoped(),
		rest.Stream(apiv1.DiffSnapshots, read, diffFailed, a.snapshots.diffSnapshots).VolumeScoped(),
		rest.Stream(apiv1.RestoreSnapshot, admin, api.CopyFailed, a.snapshots.restoreSnapshot).VolumeScoped(),
		rest.JSON(apiv1.ListSchedules, read, a.snapshots.listSchedules),
		rest.JSON(apiv1.SetSchedule, admin, a.Buckets.changeSchedule).VolumeScoped().AroundForward(a.Buckets.ownSchedule),
		rest.JSON(apiv1.InheritableSchedule, admin, a.Buckets.inheritableSchedule),
		rest.JSON(apiv1.InheritSchedule, admin, a.Buckets.inheritSchedule),
		rest.Stream(apiv1.Clone, admin, api.CopyFailed, a.snapshots.clone).VolumeScoped(),
		rest.JSON(apiv1.ShowRetention, read, a.snapshots.showRetention).VolumeScoped(),
		rest.JSON(apiv1.SetRetention, admin, a.snapshots.setRetention).VolumeScoped(),

		rest.JSON(apiv1.DiskUsage, read, a.paths.du).VolumeScoped().AllowUsers().ForwardsUsers(),
		rest.JSON(apiv1.PathInfo, read, a.paths.info).VolumeScoped(),
		rest.JSON(apiv1.Explain, read, a.paths.explain).VolumeScoped(),

		rest.JSON(apiv1.ListKeys, admin, a.All.listKeys),
		rest.JSON(apiv1.SetKeyringPassword, admin, a.keys.passwd),
		rest.JSON(apiv1.ProtectKeyring, admin, a.keys.protect),
		rest.JSON(apiv1.WrapKeyring, admin, a.keys.wrapKeys),
		rest.JSON(apiv1.UnwrapKeyring, admin, a.keys.unwrapKeys),
		rest.JSON(apiv1.RotateKey, admin, a.keys.rotateKey),
		rest.JSON(apiv1.ListTokens, admin, a.tokens.listTokens),
		rest.JSON(apiv1.CreateToken, admin, a.tokens.createToken),
		rest.JSON(apiv1.DeleteToken, admin, a.tokens.deleteToken),

		rest.Stream(apiv1.BackupMetadata, admin, backupFailed, a.All.backup),
		rest.Raw(apiv1.ArchiveMetadata, admin, a.Metadata.backups.Archive),
		rest.Raw(apiv1.DumpMetadata, admin, a.Metadata.backups.Dump),
		rest.JSON(apiv1.Flush, admin, a.Metadata.flushWithMounts),
		rest.JSON(apiv1.GC, admin, a.All.gc),
		rest.JSON(apiv1.ListQuarantine, admin, a.All.listQuarantine),
		rest.JSON(apiv1.RestoreQuarantine, admin, a.All.restoreQuarantine),
		rest.JSON(apiv1.ReleaseQuarantine, admin, a.All.releaseQuarantine),
		rest.JSON(apiv1.AcceptClock, admin, a.All.acceptDate),
		rest.JSON(apiv1.ShowJournal, read, a.Metadata.wal),
		rest.JSON(apiv1.ListJobs, read, a.All.listJobs),
		rest.JSON(apiv1.ShowJob, read, a.All.oneJob(apiv1.ShowJob, a.Jobs.showJob)),
		rest.JSON(apiv1.StartJob, admin, a.All.startJob),
		rest.JSON(apiv1.PauseJob, admin, a.All.oneJob(apiv1.PauseJob, a.Jobs.pauseJob)),
		rest.JSON(apiv1.ResumeJob, admin, a.All.oneJob(apiv1.ResumeJob, a.Jobs.resumeJob)),
		rest.JSON(apiv1.CancelJob, admin, a.All.oneJob(apiv1.CancelJob, a.Jobs.cancelJob)),
		rest.JSON(apiv1.SetJobRate, admin, a.All.jobRate),
		rest.JSON(apiv1.OnlyOnDrive, read, a.All.onlyOnDrive),
		rest.JSON(apiv1.LostFiles, read, a.All.lostFiles),
		rest.JSON(apiv1.Durability, read, a.Risks.durability),
		rest.JSON(apiv1.PendingCopies, read, a.All.pending(a.Copies)),
		rest.JSON(apiv1.Evict, admin, a.paths.evict),
		rest.Stream(apiv1.Warmup, admin, warmupFailed, a.paths.warmup),
	})
}
