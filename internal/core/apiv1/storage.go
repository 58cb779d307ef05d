package apiv1

import "github.com/strakefs/strake/internal/core/api"

// Volumes and quotas.
var (
	ListVolumes    = JSON[api.VolumesReq, api.Volumes]{get("/v1/admin/volumes", "List volumes.")}
	CreateVolume   = JSON[api.VolumeCreate, api.Volume]{post("/v1/admin/volumes", "Make a volume.")}
	ShowVolume     = JSON[api.Named, api.Volume]{get("/v1/admin/volumes/show", "Show one volume.")}
	SetVolume      = JSON[api.VolumeSet, api.Volume]{post("/v1/admin/volumes/set", "Change a volume.")}
	DeleteVolume   = JSON[api.VolumeDelete, api.Empty]{post("/v1/admin/volumes/delete", "Delete a volume with everything in it.")}
	ShowQuota      = JSON[api.PathReq, api.Quota]{get("/v1/admin/quota", "A directory's quota and use.")}
	SetQuota       = JSON[api.QuotaSet, api.Quota]{post("/v1/admin/quota", "Set or (zeros) unset a directory's quota.")}
	ShowOwnerQuota = JSON[api.OwnerQuotaReq, api.OwnerQuota]{get("/v1/admin/quota/owner", "The quota and use of a user or a group.")}
	SetOwnerQuota  = JSON[api.OwnerQuotaSet, api.OwnerQuota]{post("/v1/admin/quota/owner",
		"Change the quota of a user or a group: what is not given stays, and 0 is no bound.")}
	ListQuotas = JSON[api.QuotasReq, api.Quotas]{get("/v1/admin/quotas",
		"List the quotas of a volume: of directories, users and groups.")}
)

// Snapshots and clones.
var (
	ListSnapshots  = JSON[api.VolumeReq, api.Snapshots]{get("/v1/admin/snapshots", "List snapshots, the oldest first.")}
	CreateSnapshot = JSON[api.SnapshotCreate, api.Snapshot]{post("/v1/admin/snapshots", "Take a snapshot.")}
	ShowSnapshot   = JSON[api.SnapshotReq, api.Snapshot]{get("/v1/admin/snapshots/show", "Show one snapshot.")}
	DeleteSnapshot = JSON[api.SnapshotReq, api.Empty]{post("/v1/admin/snapshots/delete", "Delete a snapshot.")}
	DiffSnapshots  = Stream[api.SnapshotDiff, api.Difference]{get("/v1/admin/snapshots/diff",
		"What differs between two snapshots, or one and the present.")}
	RestoreSnapshot = Stream[api.SnapshotRestore, api.CopyEvent]{post("/v1/admin/snapshots/restore",
		"Restore a volume or a path from a snapshot, in place or as a copy.")}
	ListSchedules = JSON[api.Empty, api.Schedules]{get("/v1/admin/snapshots/schedules",
		"List the schedules by which snapshots are taken.")}
	SetSchedule = JSON[api.ScheduleSet, api.Schedule]{post("/v1/admin/snapshots/schedules",
		"Change a volume's schedule: what is not given stays. Zeros for all end it.")}
	InheritableSchedule = JSON[api.Named, api.Schedule]{get("/v1/admin/snapshots/schedules/inherit",
		"The default volume's schedule, if the named volume can follow it.")}
	InheritSchedule = JSON[api.Named, api.Empty]{post("/v1/admin/snapshots/schedules/inherit",
		"Let a volume follow the default volume's schedule again. First give it an equal one.")}
	Clone = Stream[api.Clone, api.CopyEvent]{post("/v1/admin/clone", "Copy a file or directory by sharing its content.")}
)

// Drives.
var (
	ListDrives   = JSON[api.Empty, api.Drives]{get("/v1/admin/drives", "List drives.")}
	AddDrive     = JSON[api.DriveAdd, api.Drive]{post("/v1/admin/drives", "Add a directory or a bucket as a drive.")}
	ShowDrive    = JSON[api.Named, api.Drive]{get("/v1/admin/drives/show", "Show one drive.")}
	SetDrive     = JSON[api.DriveSet, api.Drive]{post("/v1/admin/drives/set", "Change a drive.")}
	ReplaceDrive = JSON[api.DriveReplace, api.DriveReplaced]{post("/v1/admin/drives/replace",
		"Replace a drive with a new disk or bucket, and move or rebuild its data there.")}
	EvacuateDrive = JSON[api.Named, api.Drive]{post("/v1/admin/drives/evacuate", "Move everything on a drive elsewhere.")}
	RemoveDrive   = JSON[api.DriveRemove, api.Drive]{post("/v1/admin/drives/remove",
		"Forget a drive; refused while it holds the only copy of anything.")}
	DriveReplicas = JSON[api.ReplicasReq, api.Replicas]{get("/v1/admin/drives/replicas", "List the replicas and shards on a drive.")}
	OnlyOnDrive   = JSON[api.DriveOnlyReq, api.LostFiles]{get("/v1/admin/drives/only", "What on a drive has no other readable copy.")}
	LostFiles     = JSON[api.LostReq, api.LostFiles]{get("/v1/admin/lost",
		"The files that cannot be read with the drives that are there now.")}
	PendingCopies = JSON[api.PendingReq, api.PendingList]{get("/v1/admin/pending", "List the segments with pending copies.")}
	Durability    = JSON[api.DurabilityReq, api.Durability]{get("/v1/admin/durability", "How likely data is to be lost within a year.")}
)

// Block devices of the NBD door.
var (
	ListDevices   = JSON[api.Named, api.Devices]{get("/v1/admin/devices", "List the disks that the NBD door serves.")}
	CreateDevice  = JSON[api.DeviceChange, api.Device]{post("/v1/admin/devices", "Make a disk.")}
	ResizeDevice  = JSON[api.DeviceChange, api.Device]{post("/v1/admin/devices/resize", "Change the size of a disk.")}
	SetDevice     = JSON[api.DeviceChange, api.Device]{post("/v1/admin/devices/set", "Make a disk exclusive or shared.")}
	ReleaseDevice = JSON[api.DeviceChange, api.Device]{post("/v1/admin/devices/release", "Forget a disk's disconnected clients and their lost writes.")}
	RemoveDevice  = JSON[api.DeviceChange, api.Device]{post("/v1/admin/devices/remove", "Delete a disk; refused while it is in use.")}
)

// Background jobs.
var (
	ListJobs   = JSON[api.Empty, api.Jobs]{get("/v1/admin/jobs", "List jobs, the newest first.")}
	StartJob   = JSON[api.JobStart, api.Job]{post("/v1/admin/jobs", "Start a job, or find the one like it that is unfinished.")}
	ShowJob    = JSON[api.JobID, api.Job]{get("/v1/admin/jobs/show", "Show one job.")}
	PauseJob   = JSON[api.JobID, api.Job]{post("/v1/admin/jobs/pause", "Stop a job until it is resumed.")}
	ResumeJob  = JSON[api.JobID, api.Job]{post("/v1/admin/jobs/resume", "Let a paused job go on.")}
	CancelJob  = JSON[api.JobID, api.Job]{post("/v1/admin/jobs/cancel", "Cancel a job.")}
	SetJobRate = JSON[api.JobRate, api.JobRate]{post("/v1/admin/jobs/rate",
		"Change how many bytes per second all jobs may read, until the next start.")}
)

// The quarantine: data on the drives that no file uses, and that is not known to be dead.
var (
	ListQuarantine    = JSON[api.Empty, api.Quarantine]{get("/v1/admin/quarantine", "Search the drives, and sum up the quarantined data.")}
	RestoreQuarantine = JSON[api.Empty, api.QuarantineReport]{post("/v1/admin/quarantine/restore", "Put the quarantined content into lost+found.")}
	ReleaseQuarantine = JSON[api.QuarantineRelease, api.QuarantineReport]{post("/v1/admin/quarantine/release", "Delete the quarantined data now.")}
)

// Maintenance, checks and backups. Quiesce exists for tests, and may change in any release.
var (
	Flush = JSON[FlushRequest, api.Empty]{post("/v1/admin/flush",
		"Make everything written durable, on drives, with the metadata's copies.")}
	ShowJournal = JSON[api.Empty, api.Wal]{get("/v1/admin/wal", "The state of the journal and of what follows it.")}
	GC          = JSON[api.GC, api.GCReport]{post("/v1/admin/gc", "One pass of packing, compaction and release.")}
	Fsck        = Stream[api.Fsck, api.FsckEvent]{post("/v1/admin/fsck", "Check every promise while the server runs.")}
	LastDrill   = JSON[api.Empty, api.DrillResult]{get("/v1/admin/drill", "The result of the last drill.")}
	RunDrill    = Stream[api.Drill, api.DrillEvent]{post("/v1/admin/drill",
		"Recover without some drives, nodes or the machine, changing no file, and list what would be lost.")}
	BackupMetadata = Stream[api.MetaBackup, api.MetaBackupEvent]{post("/v1/admin/meta/backup",
		"Write an encrypted backup of all metadata, and verify it.")}
	DumpMetadata = Raw[api.MetaDump]{get("/v1/admin/meta/dump",
		"All metadata as of one moment, as lines of JSON, or with encrypt as a sealed file of them.")}
	Quiesce = JSON[QuiesceRequest, api.Empty]{post("/v1/admin/debug/quiesce", "Wait until background work is at rest.")}
)

// Encryption keys and recovery kits.
var (
	ListKeys = JSON[api.Empty, api.Keys]{get("/v1/admin/keys",
		"List the versions of data keys, what still needs old ones, and what opens the keyring.")}
	SetKeyringPassword = JSON[api.Passwd, api.Empty]{post("/v1/admin/keys/passwd", "Change the password.")}
	ProtectKeyring     = JSON[api.KeyProtect, api.Empty]{post("/v1/admin/keys/protect",
		"Set a new password that the server keeps only in memory, or store it on the disk again.")}
	WrapKeyring = JSON[api.KeyWrap, api.Empty]{post("/v1/admin/keys/wrap",
		"Let another key open the keyring, or rewrap it with one that does.")}
	UnwrapKeyring = JSON[api.Named, api.Empty]{post("/v1/admin/keys/unwrap", "Take a key's right to open the keyring away.")}
	RotateKey     = JSON[api.KeyRotate, api.KeyRotated]{post("/v1/admin/keys/rotate",
		"Make a new data key for a volume, or drop those that nothing needs.")}
	ListKits     = JSON[api.Empty, api.Kits]{get("/v1/admin/kits", "List the recovery kits, and say what one would bring back.")}
	CreateKit    = JSON[api.Empty, api.Kit]{post("/v1/admin/kits", "Make a recovery kit; it is shown once.")}
	MarkKitSaved = JSON[api.KitID, api.Empty]{post("/v1/admin/kits/saved",
		"Say that a recovery kit is saved, which ends the reminder.")}
	RevokeKit = JSON[api.KitID, api.Warned]{post("/v1/admin/kits/revoke",
		"Take a recovery kit's right to open the keyring away.")}
)

// FlushRequest holds the arguments of Flush.
type FlushRequest struct {
	AcceptLoss bool `json:"accept_loss,omitempty"` // stop reporting the files that are known to lack writes
}
