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
	// GroupPlace returns the directory or URL that a further group uses within a drive or backup of the first.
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
	jobs := &Jobs{node: o.Node, drives: table, volumes: o.Volumes, upkeep: o.Upkeep, tally: o.Tally, clock: clk}
	devices := &Devices{routes: o.Routes, config: cfg, meta: o.Meta, volumes: o.Volumes, socket: o.NBDSocket}
	rights := grants.New(grants.Options{Users: o.Users, Tokens: o.Tokens, Links: o.Shares, Access: o.Access, Volumes: o.Volumes, Config: o.Settings.Now})
	snapshots := &snapshotAdmin{meta: o.Meta, users: o.Users, volumes: o.Volumes, routes: o.Routes}
	master := &MasterKey{node: o.Node, meta: o.Meta, nodes: o.Nodes, host: o.Host, routes: o.Routes, backups: o.Backups, failover: o.Failover, turn: make(chan struct{}, 1)}
	a := &API{
		Master: master, Grants: rights, Jobs: jobs, Devices: devices,
		Volumes: &Volumes{
			config: cfg, keys: o.Node.Keys, meta: o.Meta, drives: table, upkeep: o.Upkeep, volumes: o.Volumes,
			routes: o.Routes, moves: o.Moves, devices: devices, failover: o.Failover, nodes: o.Nodes,
		},
		Drives: &Drives{meta: o.Meta, drives: table, manager: o.Drives, upkeep: o.Upkeep, tally: o.Tally, volumes: o.Volumes, nodes: o.Nodes, jobs: jobs, log: log, firstDrive: o.Node.Dir.MainDrive(), gcDelay: cfg.GC.Delay},
		Copies: &Copies{config: cfg, meta: o.Meta, drives: table, blob: o.Blob, upkeep: o.Upkeep, tally: o.Tally, nodes: o.Nodes, jobs: jobs, clock: clk, started: o.Started},
		Tiers:  &Tiers{volumes: o.Volumes, routes: o.Routes, upkeep: o.Upkeep, log: log},
		SignIn: NewWebSignIn(o.Settings, o.Users, clk),

		paths:     &pathAdmin{meta: o.Meta, drives: table, blob: o.Blob, upkeep: o.Upkeep, volumes: o.Volumes, jobs: jobs, grace: cfg.GC.Grace, walks: make(chan struct{}, maxWalks)},
		snapshots: snapshots,
		trash:     &trashAdmin{meta: o.Meta, users: o.Users, volumes: o.Volumes, access: o.Access},
		factors:   factorAdmin{users: o.Users, access: o.Access},
		people:    &peopleAdmin{users: o.Users, access: o.Access, grants: rights, volumes: o.Volumes, refuseDevice: snapshots.refuseDevice},
		keys:      &keyAdmin{node: o.Node, meta: o.Meta, drives: table, nodes: o.Nodes, upkeep: o.Upkeep, volumes: o.Volumes, backups: o.Backups, master: master, routes: o.Routes, failover: o.Failover},
		tokens:    &tokenAdmin{tokens: o.Tokens, grants: rights},
		users:     &userAdmin{users: o.Users, access: o.Access, grants: rights},
		quotas:    &quotaAdmin{config: cfg, meta: o.Meta, volumes: o.Volumes, users: o.Users, nodes: o.Nodes, routes: o.Routes, failover: o.Failover},
		Metadata:  &Metadata{engine: o.Engine, drives: table, meta: o.Meta, upkeep: o.Upkeep, budget: o.Budget, volumes: o.Volumes, backups: o.Backups, routes: o.Routes, failover: o.Failover},
		locks:     lockAdmin{volumes: o.Volumes, routes: o.Routes},
		server:    serverAdmin{users: o.Users, shares: o.Shares},
	}
	buckets := &inheritance{admin: a.Volumes, snapshots: snapshots, groups: o.Groups, self: client.Dial("", "", o.Node.Dir.Path), wake: make(chan struct{}, 1)}
	a.Volumes.buckets, a.paths.buckets, a.Metadata.buckets = buckets, buckets, buckets
	a.Buckets = &Buckets{inheritance: buckets, settings: o.Settings, clock: clk, log: log}
	a.Kits = &Kits{node: o.Node, meta: o.Meta, drives: table, nodes: o.Nodes, keys: a.keys, metadata: a.Metadata}
	a.paths.ownVolume = a.trash.ownVolume
	a.Risks = &Risks{Copies: a.Copies, groups: o.Groups, routes: o.Routes, kits: a.Kits}
	a.All = &AllGroups{groups: o.Groups, routes: o.Routes, fs: o.Node.FS, place: o.GroupPlace, billing: o.Billing, paths: a.paths, drives: a.Drives, jobs: jobs, keys: a.keys, metadata: a.Metadata}
	return a
}

// Doors is what the handlers need of a running server.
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
	return slices.Concat(a.users.endpoints(), a.people.endpoints(), a.factors.endpoints(), a.quotas.endpoints(), a.Kits.endpoints(), a.Grants.Endpoints(), []rest.Endpoint{
		rest.JSON("POST", "/v1/session", rest.RoleNone, "Exchange a token of the configured OIDC issuer for temporary credentials.", a.SignIn.create),
		rest.JSON("GET", "/v1/admin/shares", read, "List links to files, the newest first; a member gets their own.", server.shares.List).AllowUsers(),
		rest.JSON("POST", "/v1/admin/shares", write, "Create an expiring link that lets anyone read a file or directory, or add files; it is shown once.", server.createShare).VolumeScoped().NeverForward().AllowUsers(),
		rest.JSON("POST", "/v1/admin/shares/delete", write, "End a link; a member ends their own, and those into their private folder.", server.shares.Delete).AllowUsers(),
		rest.JSON("GET", "/v1/admin/audit", admin, "List the audit log, newest first.", server.listAudit),
		rest.JSON("GET", "/v1/admin/volumes", read, "List volumes.", a.Volumes.List).ChecksOwnVolumes(),
		rest.JSON("GET", "/v1/admin/volumes/show", read, "Show one volume.", a.Volumes.showVolume).ChecksOwnVolumes(),
		rest.JSON("POST", "/v1/admin/volumes", admin, "Make a volume.", a.Volumes.createVolume),
		rest.JSON("POST", "/v1/admin/volumes/set", admin, "Change a volume.", a.Volumes.Set),
		rest.JSON("POST", "/v1/admin/volumes/delete", admin, "Delete a volume with everything in it.", deleteVolume),

		rest.JSON("GET", "/v1/admin/drives", read, "List drives.", a.All.listDrives),
		rest.JSON("GET", "/v1/admin/drives/show", read, "Show one drive.", a.All.showDrive),
		rest.JSON("POST", "/v1/admin/drives", admin, "Add a directory or a bucket as a drive.", a.All.addDrive),
		rest.JSON("POST", "/v1/admin/drives/set", admin, "Change a drive.", a.All.setDrive),
		rest.JSON("POST", "/v1/admin/drives/replace", admin, "Replace a drive with a new disk or bucket, and move or rebuild its data there.", a.All.replaceDrive),
		rest.JSON("POST", "/v1/admin/drives/evacuate", admin, "Move everything on a drive elsewhere.", a.All.evacuateDrive),
		rest.JSON("POST", "/v1/admin/drives/remove", admin, "Forget a drive; refused while it holds the only copy of anything.", a.All.removeDrive),
		rest.JSON("GET", "/v1/admin/drives/replicas", read, "List the replicas and shards on a drive.", a.All.driveReplicas),

		rest.JSON("GET", "/v1/admin/policy", read, "A path's own and effective storage policy.", a.paths.showPolicy).VolumeScoped(),
		rest.JSON("POST", "/v1/admin/policy", write, "Change the keys of a path's policy that are named; KEY=inherit takes one away, an empty text all.", a.paths.setPolicy).VolumeScoped(),
		rest.JSON("GET", "/v1/admin/mirror", read, "The copies that a volume would have with one more on a tier.", a.paths.planMirror).VolumeScoped(),
		rest.JSON("POST", "/v1/admin/mirror", write, "Give a volume's files one more copy on a tier, and keep all that they have.", a.paths.mirror).VolumeScoped(),
		rest.JSON("POST", demotePath, admin, "Between groups: evict a file from faster tiers, for a lifecycle rule.", a.Tiers.demote).NeverForward(),
		rest.JSON("GET", "/v1/admin/quota", read, "A directory's quota and use.", a.paths.showQuota).VolumeScoped(),
		rest.JSON("POST", "/v1/admin/quota", admin, "Set or (zeros) unset a directory's quota.", a.paths.setQuota).VolumeScoped(),

		rest.JSON("GET", "/v1/admin/trash", read, "List the trash: file by file, oldest first, or (thrown) by deleted tree. A member gets what they may restore, by tree.", a.trash.listTrash).VolumeScoped().AllowUsers().ForwardsUsers(),
		rest.JSON("POST", "/v1/admin/trash/restore", write, "Bring back a deleted file, or a directory with all in it.", a.trash.restoreTrash).VolumeScoped().AllowUsers().ForwardsUsers(),
		rest.JSON("POST", "/v1/admin/trash/empty", admin, "Remove deleted files permanently. A member removes those of their private folder.", a.trash.emptyTrash).VolumeScoped().AllowUsers().ForwardsUsers(),

		rest.JSON("GET", "/v1/admin/locks", read, "List the locks of files that are held now.", locks.listLocks),
		rest.JSON("POST", "/v1/admin/locks/free", admin, "Free the locks of a client that does not come back: of NFS, or of strake mount --server.", locks.freeLocks),
		rest.JSON("POST", keepLocksPath, admin, "Between groups: keep the locks of a leader's doors for the next leader.", locks.keepLocks).Undocumented(),

		rest.JSON("GET", "/v1/admin/devices", read, "List the disks that the NBD door serves.", a.Devices.listDevices),
		rest.JSON("POST", "/v1/admin/devices", admin, "Make a disk.", a.Devices.createDevice).VolumeScoped().NeverForward(),
		rest.JSON("POST", "/v1/admin/devices/resize", admin, "Change the size of a disk.", a.Devices.resizeDevice).VolumeScoped().NeverForward(),
		rest.JSON("POST", "/v1/admin/devices/remove", admin, "Delete a disk; refused while it is in use.", a.Devices.removeDevice).VolumeScoped().NeverForward(),

		rest.JSON("GET", "/v1/admin/snapshots", read, "List snapshots, the oldest first.", a.snapshots.listSnapshots).VolumeScoped(),
		rest.JSON("GET", "/v1/admin/snapshots/show", read, "Show one snapshot.", a.snapshots.showSnapshot).VolumeScoped(),
		rest.JSON("POST", "/v1/admin/snapshots", admin, "Take a snapshot.", a.snapshots.createSnapshot).VolumeScoped(),
		rest.JSON("POST", "/v1/admin/snapshots/delete", admin, "Delete a snapshot.", a.snapshots.deleteSnapshot).VolumeScoped(),
		rest.Stream("GET", "/v1/admin/snapshots/diff", read, "What differs between two snapshots, or one and the present.", diffFailed, a.snapshots.diffSnapshots).VolumeScoped(),
		rest.Stream("POST", "/v1/admin/snapshots/restore", admin, "Restore a volume or a path from a snapshot, in place or as a copy.", api.CopyFailed, a.snapshots.restoreSnapshot).VolumeScoped(),
		rest.JSON("GET", "/v1/admin/snapshots/schedules", read, "List the schedules by which snapshots are taken.", a.snapshots.listSchedules),
		rest.JSON("POST", "/v1/admin/snapshots/schedules", admin, "Change a volume's schedule: what is not given stays. Zeros for all end it.", a.Buckets.changeSchedule).VolumeScoped().AroundForward(a.Buckets.ownSchedule),
		rest.JSON("GET", schedulesPath+"/inherit", admin, "The default volume's schedule, if the named volume is an S3 bucket that can follow it.", a.Buckets.inheritableSchedule),
		rest.JSON("POST", schedulesPath+"/inherit", admin, "Let an S3 bucket follow the default volume's schedule again. First give it an equal one.", a.Buckets.inheritSchedule),
		rest.Stream("POST", "/v1/admin/clone", admin, "Copy a file or directory by sharing its content.", api.CopyFailed, a.snapshots.clone).VolumeScoped(),
		rest.JSON("GET", "/v1/admin/retention", read, "A file's retention and legal hold.", a.snapshots.showRetention).VolumeScoped(),
		rest.JSON("POST", "/v1/admin/retention", admin, "Put a file under retention, or change it.", a.snapshots.setRetention).VolumeScoped(),

		rest.JSON("GET", "/v1/admin/du", read, "What a subtree holds. A member gets what they may list.", a.paths.du).VolumeScoped().AllowUsers().ForwardsUsers(),
		rest.JSON("GET", "/v1/admin/info", read, "Describe a path.", a.paths.info).VolumeScoped(),
		rest.JSON("GET", "/v1/admin/explain", read, "Where every byte of a file lies.", a.paths.explain).VolumeScoped(),

		rest.JSON("GET", "/v1/admin/keys", admin, "List the versions of data keys, what still needs old ones, and what opens the keyring.", a.All.listKeys),
		rest.JSON("POST", "/v1/admin/keys/passwd", admin, "Change the password.", a.keys.passwd),
		rest.JSON("POST", "/v1/admin/keys/protect", admin, "Set a new password that the server keeps only in memory, or store it on the disk again.", a.keys.protect),
		rest.JSON("POST", "/v1/admin/keys/wrap", admin, "Let another key open the keyring, or rewrap it with one that does.", a.keys.wrapKeys),
		rest.JSON("POST", "/v1/admin/keys/unwrap", admin, "Take a key's right to open the keyring away.", a.keys.unwrapKeys),
		rest.JSON("POST", "/v1/admin/keys/rotate", admin, "Make a new data key for a volume, or drop those that nothing needs.", a.keys.rotateKey),
		rest.JSON("GET", "/v1/admin/tokens", admin, "List tokens.", a.tokens.listTokens),
		rest.JSON("POST", "/v1/admin/tokens", admin, "Make a token; its secret is shown once.", a.tokens.createToken),
		rest.JSON("POST", "/v1/admin/tokens/delete", admin, "Revoke a token, and what was made with it.", a.tokens.deleteToken),

		rest.Stream("POST", "/v1/admin/meta/backup", admin, "Write an encrypted backup of all metadata, and verify it.", backupFailed, a.All.backup),
		rest.Raw("GET", archivePath, admin, "Between groups: an encrypted backup of this group's metadata, as a tar archive.", a.Metadata.backups.Archive),
		rest.Raw("GET", "/v1/admin/meta/dump", admin, "All metadata as of one moment, as lines of JSON, or with encrypt as a sealed file of them.", a.Metadata.backups.Dump),
		rest.JSON("POST", "/v1/admin/flush", admin, "Make everything written durable, on drives, with the metadata's copies.", a.Metadata.flush),
		rest.JSON("POST", "/v1/admin/gc", admin, "One pass of packing, compaction and release.", a.All.gc),
		rest.JSON("POST", acceptDatePath, admin, "Declare the server's date right, after a jump of its clock or a long downtime.", a.All.acceptDate),
		rest.JSON("GET", "/v1/admin/wal", read, "The state of the journal and of what follows it.", a.Metadata.wal),
		rest.JSON("GET", "/v1/admin/jobs", read, "List jobs, the newest first.", a.All.listJobs),
		rest.JSON("GET", "/v1/admin/jobs/show", read, "Show one job.", a.All.oneJob("GET", "show", a.Jobs.showJob)),
		rest.JSON("POST", "/v1/admin/jobs", admin, "Start a job, or find the one like it that is unfinished.", a.All.startJob),
		rest.JSON("POST", "/v1/admin/jobs/pause", admin, "Stop a job until it is resumed.", a.All.oneJob("POST", "pause", a.Jobs.pauseJob)),
		rest.JSON("POST", "/v1/admin/jobs/resume", admin, "Let a paused job go on.", a.All.oneJob("POST", "resume", a.Jobs.resumeJob)),
		rest.JSON("POST", "/v1/admin/jobs/cancel", admin, "Cancel a job.", a.All.oneJob("POST", "cancel", a.Jobs.cancelJob)),
		rest.JSON("POST", "/v1/admin/jobs/rate", admin, "Change how many bytes per second all jobs may read, until the next start.", a.All.jobRate),
		rest.JSON("GET", "/v1/admin/drives/only", read, "What on a drive has no other readable copy.", a.All.onlyOnDrive),
		rest.JSON("GET", "/v1/admin/lost", read, "The files that cannot be read with the drives that are there now.", a.All.lostFiles),
		rest.JSON("GET", "/v1/admin/durability", read, "How likely data is to be lost within a year.", a.Risks.durability),
		rest.JSON("GET", "/v1/admin/pending", read, "List the segments with pending copies.", a.All.pending(a.Copies)),
		rest.JSON("POST", "/v1/admin/evict", admin, "Take evictable copies from a tier, of a path or all; without either, drop cached bytes from memory.", a.paths.evict),
		rest.Stream("POST", "/v1/admin/warmup", admin, "Bring everything below a path to its hottest tier or the disk cache.", warmupFailed, a.paths.warmup),
	})
}
