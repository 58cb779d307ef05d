// Package api defines the request and response bodies of the REST API, shared by the server, the client and the command line.
//
// It owns: the JSON shapes, which are stable within /v1. So are the type names, which are the schema names of the
// OpenAPI document. It must not know how any request is executed.
//
// Sizes are in bytes unless a field says otherwise. A doc tag describes its field in the OpenAPI document. A "door"
// is a protocol frontend, and a "member" is a user who is not an administrator. A cluster may spread its volumes
// over several metadata groups: group 0 is the "first" one, and the others are "further" groups.
package api

import (
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Empty is a request or response without fields.
type Empty struct{}

// MetaBackup requests a backup of all metadata. To is an absolute directory path or a bucket URL that holds nothing else.
type MetaBackup struct {
	To string `json:"to"`
}

// MetaBackedUp describes a finished backup, as verified by reading it back.
type MetaBackedUp struct {
	Location string    `json:"place"`
	AsOf     time.Time `json:"as_of"` // time of the newest change in the backup
	Seq      uint64    `json:"seq"`   // sequence number of that change's metadata batch
	// Groups lists the further metadata groups. The leader of each wrote a backup below Location.
	Groups []uint32 `json:"groups,omitempty"`
}

// MetaBackupEvent is one line of a backup's progress stream. The last line has End, and Backup on success.
type MetaBackupEvent struct {
	Phase     string        `json:"phase,omitempty"`
	DoneBytes int64         `json:"done_bytes,omitempty"`
	Backup    *MetaBackedUp `json:"backup,omitempty"`
	End       bool          `json:"end,omitempty"`
	Error     string        `json:"error,omitempty"`
}

// MetaDump requests a dump of all metadata. Encrypt seals it with the store's key.
type MetaDump struct {
	Encrypt bool `json:"encrypt,omitempty"`
}

// Volume describes a volume and its usage.
type Volume struct {
	ID          uint32    `json:"id"`
	Name        string    `json:"name"`
	Created     time.Time `json:"created"`
	Encrypted   bool      `json:"encrypted"`
	Cipher      string    `json:"cipher"`
	KeyVersion  uint32    `json:"key_version"`
	Policy      string    `json:"policy"`
	Bytes       int64     `json:"bytes"`
	Inodes      int64     `json:"inodes"`
	QuotaBytes  int64     `json:"quota_bytes"` // 0: none
	QuotaInodes int64     `json:"quota_inodes"`
	Deleting    bool      `json:"deleting,omitempty"`
	// Hash computes the ids of chunks: "blake3" or "sha256". Chunker finds their boundaries, unless the storage policy
	// asks for a fixed size. Neither ever changes.
	Hash    string `json:"hash,omitempty"`
	Chunker string `json:"chunker,omitempty"`
	// Normalization is "nfc" if WebDAV and NFS treat canonically equivalent Unicode names as equal, else "none".
	Normalization string `json:"normalization,omitempty"`
	// Group is the metadata group that owns the volume; 0 is the first.
	Group       uint32 `json:"group,omitempty"`
	NameInGroup string `json:"there,omitempty"`
	// Error explains why the usage is unknown, for example because the group is unreachable.
	Error string `json:"error,omitempty"`
	// Moving is set while the volume moves to another group.
	Moving *Moving `json:"moving,omitempty"`
	// ShadowedInS3 means that S3 serves a directory of the default volume under this name instead. Lists do not set it.
	ShadowedInS3 bool `json:"hidden,omitempty"`
	// BucketSettings holds the volume's S3 bucket settings, if VolumesReq.Buckets requested them.
	BucketSettings json.RawMessage `json:"bucket,omitempty"`
	// Space is set if VolumesReq.Free requested it, and it could be measured.
	Space *VolumeSpace `json:"space,omitempty"`
	Warned
}

// VolumesReq selects the details in a list of volumes.
type VolumesReq struct {
	Brief   bool `json:"brief,omitempty"` // omit the usage
	Buckets bool `json:"buckets,omitempty"`
	Free    bool `json:"free,omitempty"` // measure Volume.Space
}

// VolumeCreate creates a volume. Cipher is auto, aes-256-gcm, xchacha20-poly1305 or none, and Policy is a storage
// policy as in `strake policy`. Cipher defaults to the server's volume.cipher.
// Group is the metadata group, by default the reachable one with the fewest volumes.
type VolumeCreate struct {
	Group       *uint32 `json:"group,omitempty"`
	Name        string  `json:"name"`
	Cipher      string  `json:"cipher,omitempty"`
	Policy      string  `json:"policy,omitempty"`
	QuotaBytes  int64   `json:"quota_bytes,omitempty" unit:"bytes"`
	QuotaInodes int64   `json:"quota_inodes,omitempty"`
	// Hash is "blake3", "sha256" or "auto": see Volume. The default is the server's volume.hash.
	Hash string `json:"hash,omitempty"`
	// Normalization is "none" (the default) or "nfc": see Volume.
	Normalization string `json:"normalization,omitempty"`
}

// VolumeSet changes a volume. Nil fields are unchanged.
type VolumeSet struct {
	Name        string  `json:"name"`
	Rename      *string `json:"rename,omitempty"`
	Policy      *string `json:"policy,omitempty"`
	QuotaBytes  *int64  `json:"quota_bytes,omitempty" unit:"bytes"`
	QuotaInodes *int64  `json:"quota_inodes,omitempty"`
	// Normalization is "none" or "nfc": see Volume.
	Normalization *string `json:"normalization,omitempty"`
}

// Named names a volume or drive.
type Named struct {
	Name string `json:"name"`
}

// VolumeDelete deletes a volume with everything in it; Confirm repeats its name.
type VolumeDelete struct {
	Name    string `json:"name"`
	Confirm string `json:"confirm"`
}

// Volumes is a list of volumes.
type Volumes struct {
	Volumes []Volume `json:"volumes"`
}

// Drive describes a drive and its usage. Sizes are in bytes.
type Drive struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Kind     string `json:"kind"`
	Location string `json:"where"`
	Tier     string `json:"tier"`
	Domain   string `json:"domain"`
	// State is online, suspect, offline, draining, retired or readonly.
	State string `json:"state"`
	Error string `json:"error,omitempty"`
	Note  string `json:"note,omitempty"` // advice for the operator
	// Report is set only in the response to adding a bucket.
	Report *BucketReport `json:"report,omitempty"`
	// StoredKeys means that the bucket is opened with stored credentials, not those of the server's environment.
	StoredKeys bool `json:"stored_keys,omitempty"`
	// Restarting says that the server is about to restart, to take its drives over.
	Restarting bool `json:"restarting,omitempty"`
	DriveLimits
	// RateNow is display text for a RateSchedule: the current rate, and the server's time and zone.
	RateNow string `json:"rate_now,omitempty"`

	TotalBytes   int64 `json:"total"`
	UsedBytes    int64 `json:"used"`
	AvailBytes   int64 `json:"avail"`
	ReserveBytes int64 `json:"reserve"`
	Segments     int64 `json:"segments"`
	Bytes        int64 `json:"bytes"`            // of segments on it
	CachedBytes  int64 `json:"cached,omitempty"` // bytes of it in the disk cache
	// QuarantinedBytes is the quarantined data on it. That of a leaving drive counts only until it is copied to others.
	QuarantinedBytes int64 `json:"quarantined,omitempty"`
	// Latency is the moving average for each class of call (read, write, commit, …) since the drive was opened.
	Latency map[string]time.Duration `json:"latency_ns,omitempty"`
	// Errors counts unexpected failures since the drive was opened. LastError is the newest.
	Errors    int64  `json:"errors"`
	LastError string `json:"last_error,omitempty"`
	// Group is set if only that metadata group has the drive. Otherwise the values are totals over all groups.
	Group uint32 `json:"group,omitempty"`
	Warned
	// Disks are the local disks that it is on, as far as they are known.
	Disks []DiskHealth `json:"disks,omitempty"`
}

// DiskHealth is the result of a disk's last SMART check.
type DiskHealth struct {
	Device string `json:"device"` // on the drive's machine, such as /dev/sda
	Model  string `json:"model,omitempty"`
	Serial string `json:"serial,omitempty"`
	// Condition is good, degraded, failing, unchecked (not queried yet, for example because the disk is spun down) or
	// unwatched (it cannot be queried).
	Condition string    `json:"condition"`
	Detail    string    `json:"detail,omitempty"` // why it is not good
	Checked   time.Time `json:"checked,omitzero"` // when the disk last answered
}

// DriveLimits limits the use of a drive. Zero means no limit, or the default.
type DriveLimits struct {
	Quota    int64         `json:"quota,omitempty" unit:"bytes"` // bytes that may be used
	Rate     int64         `json:"rate,omitempty" unit:"bytes"`  // bytes per second
	Calls    int           `json:"calls,omitempty"`              // concurrent calls
	Deadline time.Duration `json:"deadline_ns,omitempty"`        // of one call, nanoseconds
	Spindown bool          `json:"spindown,omitempty"`           // background jobs batch their I/O, so that it can sleep
	Cache    int64         `json:"cache,omitempty" unit:"bytes"` // bytes of this drive to cache on a local disk
	// RateSchedule sets rates by the server's time of day, as in "08:00,512KiB 23:00,off". A lower Rate takes precedence.
	RateSchedule string `json:"rate_schedule,omitempty"`
}

// DriveAdd adds a directory or a bucket as a drive. Domain defaults to the
// name.
type DriveAdd struct {
	Name         string `json:"name"`
	Path         string `json:"path"` // absolute path, or URL of a bucket
	Tier         string `json:"tier,omitempty"`
	Domain       string `json:"domain,omitempty"`
	ReserveBytes int64  `json:"reserve,omitempty" unit:"bytes"`
	// Keys are a bucket's credentials, which the server tests and stores. By default it uses those of its environment.
	Keys *BucketKeys `json:"keys,omitempty"`
	// TakeOver claims a location that belongs to another store, or to a copy of this one.
	TakeOver bool `json:"take_over,omitempty"`
	DriveLimits
}

// DriveRemove removes a drive from the store. With AcceptLoss it does so even if the drive has the only copy of some data.
type DriveRemove struct {
	Name       string `json:"name"`
	AcceptLoss bool   `json:"lose,omitempty"`
}

// ReplicasReq lists at most Limit replicas on a drive, starting after the segment After.
type ReplicasReq struct {
	Name  string `json:"name"`
	After string `json:"after,omitempty"`
	Limit int    `json:"limit,omitempty"` // 0: 1000
}

// Replicas is a page of the replicas on a drive, oldest segment first.
type Replicas struct {
	Replicas []Replica `json:"replicas"`
	More     bool      `json:"more,omitempty"`
}

// Replica is a replica or shard of a segment on a drive.
type Replica struct {
	Segment   string `json:"segment"`
	Blob      string `json:"blob"` // its name on the drive
	Bytes     int64  `json:"bytes"`
	LiveBytes int64  `json:"live"` // bytes of the segment that are in use
	// ToleratedFailures is how many drives of the segment may fail without loss; -1: it
	// cannot be read now.
	ToleratedFailures int `json:"survives"`
}

// DriveSettings holds changes to the settings of DriveAdd. Nil fields are unchanged, and 0 removes a limit.
type DriveSettings struct {
	Tier         *string        `json:"tier,omitempty"`
	Domain       *string        `json:"domain,omitempty"`
	ReserveBytes *int64         `json:"reserve,omitempty" unit:"bytes"`
	Quota        *int64         `json:"quota,omitempty" unit:"bytes"`
	Rate         *int64         `json:"rate,omitempty" unit:"bytes"`
	Calls        *int           `json:"calls,omitempty"`
	Deadline     *time.Duration `json:"deadline_ns,omitempty"`
	Spindown     *bool          `json:"spindown,omitempty"`
	Cache        *int64         `json:"cache,omitempty" unit:"bytes"`
	// RateSchedule is removed by an empty text.
	RateSchedule *string `json:"rate_schedule,omitempty"`
}

// DriveSet changes a drive. Nil fields are unchanged. State is online or readonly.
type DriveSet struct {
	Name   string  `json:"name"`
	Rename *string `json:"rename,omitempty"`
	Path   *string `json:"path,omitempty"` // new location, as after a disk was mounted elsewhere
	State  *string `json:"state,omitempty"`
	DriveSettings
	// Keys are tested, and replace the bucket's stored credentials. Empty keys delete the stored ones.
	Keys *BucketKeys `json:"keys,omitempty"`
	// TakeOver reclaims the location from another store, or from a copy of this one.
	TakeOver bool `json:"take_over,omitempty"`
}

// Drives is a list of drives.
type Drives struct {
	Drives []Drive `json:"drives"`
}

// PathReq names a file or directory of a volume ("" is the default volume).
type PathReq struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
}

// PolicySet changes the storage policy of a path. In Policy, KEY=VALUE sets a key and KEY=inherit removes it; other
// keys are unchanged. all=inherit removes every key that the text does not set, and "" the whole policy.
type PolicySet struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	Policy string `json:"policy"`
}

// Policy is the storage policy set on a path, and the effective one after inheritance.
type Policy struct {
	Path      string `json:"path"`
	Explicit  string `json:"own"`
	Effective string `json:"effective"`
	// Relayouts lists the unfinished jobs that apply a changed policy to the path, its ancestors or its descendants,
	// newest first.
	Relayouts []Job `json:"relayouts"`
	// Backlog summarizes the pending copies of the whole store.
	Backlog Backlog `json:"backlog"`
	// Note warns if the copies are less safe than they look, as on drives that share a disk.
	Note string `json:"note,omitempty"`
	Warned
}

// QuotaSet sets the quota of a directory; zeros unset it.
type QuotaSet struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	Bytes  int64  `json:"bytes" unit:"bytes"`
	Inodes int64  `json:"inodes"`
}

// Quota is a directory's quota and use.
type Quota struct {
	Path       string `json:"path"`
	Bytes      int64  `json:"bytes"`
	Inodes     int64  `json:"inodes"`
	UsedBytes  int64  `json:"used_bytes"`
	UsedInodes int64  `json:"used_inodes"`
	// Uncounted means that UsedBytes and UsedInodes are unknown: usage is tracked only under a quota and at the root.
	// See Du.
	Uncounted bool `json:"uncounted,omitempty"`
}

// Du is the usage of a subtree. Bytes counts allocated space, like st_blocks, and Apparent sums the file sizes.
type Du struct {
	Path     string `json:"path"`
	Bytes    int64  `json:"bytes"`
	Apparent int64  `json:"apparent"`
	Files    int64  `json:"files"`
	Dirs     int64  `json:"dirs"`
	// Savings is set on request, but not for members or within a snapshot.
	Savings *Savings `json:"savings,omitempty"`
}

// Key is one version of a volume's data key.
type Key struct {
	Volume  string    `json:"volume"`
	Version uint32    `json:"version"`
	Cipher  string    `json:"cipher"`
	Created time.Time `json:"created"`
	Current bool      `json:"current"`
}

// Keys lists the data keys, the keys that unlock the keyring, and the volumes being re-encrypted.
type Keys struct {
	Keys      []Key      `json:"keys"`
	Wrappings []Wrapping `json:"wrappings"`
	Reencrypt []Rekeying `json:"reencrypt"`
	// Password says where the server keeps the password itself: PasswordOnDisk, PasswordInMemory, or "" if it does not.
	Password string `json:"password,omitempty"`
}

// Values of Keys.Password.
const (
	PasswordOnDisk   = "disk" // in clear, in the data directory
	PasswordInMemory = "memory"
)

// KeyProtect replaces the password on the server's disk by a new one that it keeps in memory. With Off, it stores the
// present password on the disk again.
type KeyProtect struct {
	New string `json:"new,omitempty"`
	Off bool   `json:"off,omitempty"`
}

// Wrapping is one key that opens the keyring.
type Wrapping struct {
	ID       string    `json:"id"`
	Kind     string    `json:"kind"` // password, file, kms
	Name     string    `json:"name"`
	Provider string    `json:"provider,omitempty"`
	Key      string    `json:"key"`
	Created  time.Time `json:"created"`
}

// Rekeying is the progress of re-encrypting a volume with its current key, in stored bytes.
type Rekeying struct {
	Volume    string `json:"volume"`
	To        uint32 `json:"to"`    // the version that is current
	Phase     string `json:"phase"` // journal, segments, inline, waiting
	Done      int64  `json:"done"`
	Total     int64  `json:"total"`
	Moved     int64  `json:"moved"`            // the part of Done that was re-encrypted
	BlockedBy string `json:"needed,omitempty"` // why old key versions were still needed at the last check
}

// KeyWrap adds a key that opens the keyring. Name is "password", "file", or the name of a configured KMS. Password
// applies only to "password", and defaults to the configured or generated one.
type KeyWrap struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty"`
}

// KeyRotate creates a new data key for a volume. Prune instead drops unused key versions, and SkipDelay skips the safety
// delay for that.
type KeyRotate struct {
	Volume    string `json:"volume"`
	Prune     bool   `json:"prune,omitempty"`
	SkipDelay bool   `json:"now,omitempty"`
}

// KeyRotated is the outcome: the current version, and those that were dropped.
type KeyRotated struct {
	Volume  string   `json:"volume"`
	Version uint32   `json:"version"`
	Dropped []uint32 `json:"dropped"`
	// Warned says what the re-encryption will download from buckets.
	Warned
}

// Passwd changes the password that wraps the keys.
type Passwd struct {
	Old string `json:"old"`
	New string `json:"new"`
}

// Count is the number of items that a request affected.
type Count struct {
	Count int64 `json:"count"`
}

// GC runs one pass of garbage collection. SkipDelay skips the deletion delays, which is safe only if no reader can hold an
// old location. Unreadable also deletes dead or orphaned segments that are too damaged to list their content, after a
// scan of all metadata has found no reference to them.
type GC struct {
	SkipDelay  bool `json:"now,omitempty"`
	Unreadable bool `json:"unreadable,omitempty"`
	Surplus    bool `json:"surplus,omitempty"`   // end the grace period of surplus copies
	TakeOver   bool `json:"take_over,omitempty"` // no other server runs: delete in a bucket that is too full to be taken over
}

// Evict is POST /v1/admin/evict: it drops evictable copies. An empty Tier means any tier, and an empty Path all files.
// If both are empty it drops the memory cache.
type Evict struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path,omitempty"`
	Tier   string `json:"tier,omitempty"`
}

// EvictReport counts the evicted copies. SkipReasons has up to 100 reasons why evictable copies stayed.
type EvictReport struct {
	Copies      int64    `json:"copies"`
	Bytes       int64    `json:"bytes"` // of their segments
	SkipReasons []string `json:"kept"`
	// Evictable means that a storage policy at the path allows eviction.
	Evictable bool `json:"evictable,omitempty"`
}

// Warmup is POST /v1/admin/warmup. Tier defaults to the hottest one in the storage policy.
type Warmup struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	Tier   string `json:"tier,omitempty"`
}

// WarmupEvent is one line of a warmup's progress stream. Counts are cumulative.
type WarmupEvent struct {
	Files         int64  `json:"files"`
	Segments      int64  `json:"segments"`
	PromotedBytes int64  `json:"promoted"` // bytes written to a hotter tier
	CachedBytes   int64  `json:"cached"`   // bytes brought into a disk cache
	Failed        int64  `json:"failed"`   // segments that stay where they are
	Problem       string `json:"problem,omitempty"`
	End           bool   `json:"end,omitempty"`
	Error         string `json:"error,omitempty"`
}

// GCReport is the result of a GC pass.
type GCReport struct {
	Packed     int64 `json:"packed_frames"`
	Swept      int64 `json:"swept_chunks"`
	Compacted  int64 `json:"compacted_segments"`
	Condemned  int64 `json:"condemned_segments"`
	Deleted    int64 `json:"deleted_segments"`
	FreedBytes int64 `json:"freed_bytes"`
	Orphans    int64 `json:"orphan_files"`
	// QuarantinedBytes is the space that stays in quarantine.
	QuarantinedBytes int64 `json:"quarantined_bytes,omitempty"`
	// Unreadable counts the deleted files whose content could not be listed.
	Unreadable  int64    `json:"unreadable_files"`
	SkipReasons []string `json:"kept"` // skipped or postponed deletions, with reasons
	Warned
}

// Fsck runs a consistency check. Deep reads every byte; Repair fixes what it can.
type Fsck struct {
	Deep   bool `json:"deep,omitempty"`
	Repair bool `json:"repair,omitempty"`
}

// UnitBytes is the unit of progress that is in bytes.
const UnitBytes = "bytes"

// FsckEvent is a line of a running check: progress, a problem, or the end.
type FsckEvent struct {
	Phase    string `json:"phase,omitempty"`
	Done     int64  `json:"done,omitempty"`
	Total    int64  `json:"total,omitempty"` // 0: not known
	Unit     string `json:"unit,omitempty"`  // of Done and Total: UnitBytes, or "" for items
	Problem  string `json:"problem,omitempty"`
	Repaired bool   `json:"mended,omitempty"`
	// AsOf, in one line of a rebuild, is the time of the newest metadata change found on the drives.
	AsOf *time.Time `json:"as_of,omitempty"`
	// UncheckedBytes, in the last line, counts the replicas and shards on drives that were unavailable or refused.
	UncheckedBytes int64 `json:"unchecked_bytes,omitempty"`
	// Clean is set in the last line if no problem was found or all were repaired.
	Clean    bool   `json:"clean,omitempty"`
	Problems int64  `json:"problems,omitempty"`
	End      bool   `json:"end,omitempty"`
	Error    string `json:"error,omitempty"`
}

// Explain shows where each byte of a file is stored.
type Explain struct {
	Path     string           `json:"path"`
	Ino      uint64           `json:"ino"`
	Size     int64            `json:"size"`
	Used     int64            `json:"used"`
	Policy   string           `json:"policy"`
	Dirty    int64            `json:"dirty_bytes"` // written, not yet stored
	Extents  []ExplainExtent  `json:"extents"`
	Segments []ExplainSegment `json:"segments"`
	// PolicyPending means that the file's storage policy changed and its copies may not match yet.
	PolicyPending bool `json:"recheck,omitempty"`
}

// ExplainExtent is one range of a file.
type ExplainExtent struct {
	Off       int64  `json:"off"`
	Len       int64  `json:"len"`
	Kind      string `json:"kind"` // data, inline, unwritten
	Chunk     string `json:"chunk,omitempty"`
	ChunkOff  uint32 `json:"chunk_off"`
	ChunkLen  uint32 `json:"chunk_len"`
	Segment   string `json:"segment,omitempty"`
	SegOff    uint32 `json:"segment_off"`
	StoredLen uint32 `json:"stored_len"`
	Journal   bool   `json:"journal,omitempty"`
}

// ExplainSegment is one segment that holds part of a file.
type ExplainSegment struct {
	ID           string        `json:"id"`
	Size         int64         `json:"size"`
	LiveBytes    int64         `json:"live"`
	WantedCopies string        `json:"want"` // the copies it should have, as in a policy
	Copies       []ExplainCopy `json:"copies"`
	// ToleratedFailures is how many of its drives may fail, whichever they are, without
	// loss: -1 where it cannot be read now.
	ToleratedFailures int      `json:"survives"`
	Pending           *Pending `json:"pending,omitempty"` // set if copies must be written or removed
}

// ExplainCopy is one copy of a segment.
type ExplainCopy struct {
	Tier     string     `json:"tier"`
	Layout   string     `json:"layout"` // "2" replicas or "4+2" shards
	Drives   []string   `json:"drives"` // replicas in no order; shards by index, "" where one is missing
	Verified *time.Time `json:"verified,omitempty"`
}

// Pending is a segment whose copies do not match its storage policy. Since is when that began.
type Pending struct {
	Segment     string    `json:"segment"`
	Size        int64     `json:"size"`
	Missing     []string  `json:"owed"` // copies to be written
	Surplus     []string  `json:"surplus,omitempty"`
	Since       time.Time `json:"since"`
	Attempts    int       `json:"attempts"` // failed attempts so far
	NextAttempt time.Time `json:"next"`
	Error       string    `json:"error,omitempty"` // of the last attempt
	BlockedBy   string    `json:"waits,omitempty"` // current reason for waiting
	Job         uint64    `json:"job,omitempty"`   // the job that rebuilds an unreachable drive's copy; 0: none
}

// PendingReq lists at most Limit pending segments, starting after the segment After.
type PendingReq struct {
	After string `json:"after,omitempty"`
	Limit int    `json:"limit,omitempty"` // 0: 1000
}

// PendingList is a page of pending segments, oldest first, with totals.
type PendingList struct {
	Backlog Backlog   `json:"backlog"`
	Pending []Pending `json:"pending"`
	More    bool      `json:"more,omitempty"`
	// Drives lists the drives that cannot accept their tier's pending copies.
	Drives []DriveTrouble `json:"drives,omitempty"`
	// Redundancy covers all data. Copies on an unreachable drive are not pending until a job rebuilds them.
	Redundancy Redundancy `json:"redundancy"`
	// GroupErrors says which metadata groups are not included, and why.
	GroupErrors string `json:"missing,omitempty"`
}

// DriveTrouble explains why a drive accepts no copies.
type DriveTrouble struct {
	Name      string     `json:"name"`
	Tier      string     `json:"tier"`
	State     string     `json:"state"`           // as in Drive
	Since     *time.Time `json:"since,omitempty"` // when an observed state began
	Error     string     `json:"error,omitempty"` // the last one
	NextProbe *time.Time `json:"next,omitempty"`  // nil if an administrator set the state
}

// Backlog is a recent summary of the pending copies.
type Backlog struct {
	Segments int64      `json:"segments"`
	Bytes    int64      `json:"bytes"`
	Failing  int64      `json:"failing"` // segments whose last attempt failed
	Oldest   *time.Time `json:"oldest,omitempty"`
	Error    string     `json:"error,omitempty"` // the error of one such segment
	// Paths counts, up to 10,000, the files and directories whose storage policy changed and whose data is not in
	// Segments yet. PathError explains why one of them is blocked.
	Paths     int64  `json:"paths,omitempty"`
	PathError string `json:"path_error,omitempty"`
	// BehindBytes is the data whose evictable copy the warm tier lacks and does not get now, for another reason than that
	// it is full. It is not in Segments. BehindReason says why, for some of it.
	BehindBytes  int64  `json:"behind_bytes,omitempty"`
	BehindReason string `json:"behind_reason,omitempty"`
}

// Info is GET /v1/admin/info: a summary of a path.
type Info struct {
	Path   string `json:"path"`
	Ino    uint64 `json:"ino"`
	Volume string `json:"volume"`
	Type   string `json:"type"`
	Size   int64  `json:"size"`
	Used   int64  `json:"used"`
	Files  int64  `json:"files"`
	Dirs   int64  `json:"dirs"`
	Policy string `json:"policy"`
	Chunks int64  `json:"chunks"`
}

// Wal is GET /v1/admin/wal: the journal's state.
type Wal struct {
	LastSeq      uint64 `json:"last_seq"`
	DurableSeq   uint64 `json:"durable_seq"`
	BackupSeq    uint64 `json:"backup_seq"`
	JournalBytes int64  `json:"journal_bytes"`
	DirtyBytes   int64  `json:"dirty_bytes"`
	// Backlog summarizes the copies that are written after the acknowledgement.
	Backlog Backlog `json:"backlog"`
}

// TokenCreate asks for a bearer token. Role is "admin", "write" or "read".
type TokenCreate struct {
	Name string `json:"name"`
	Role string `json:"role"`
	// Volumes limits the token to these volumes. If empty, it covers all of them and the server itself.
	Volumes []string `json:"volumes,omitempty"`
	// Path limits it to a directory of its one volume, or of the default volume.
	Path string `json:"path,omitempty"`
}

// Token is a bearer token; Secret is shown once, when it is made.
type Token struct {
	Name    string    `json:"name"`
	Role    string    `json:"role"`
	Volumes []string  `json:"volumes,omitempty"` // by their current names; empty: all
	Created time.Time `json:"created"`
	Secret  string    `json:"secret,omitempty"`
	// Path is the current path of the directory that the token is limited to or, with PathDeleted, its original path.
	Path        string `json:"path,omitempty"`
	PathDeleted bool   `json:"path_deleted,omitempty"`
}

// Tokens is a list of tokens.
type Tokens struct {
	Tokens []Token `json:"tokens"`
}

// Error is the body of every response that is not a success.
type Error struct {
	Kind    string `json:"kind"` // an fsapi kind's text
	Code    int    `json:"code"` // its number
	Message string `json:"message"`
	Field   string `json:"field,omitempty"` // of the request, if one is at fault
	// Report is set if a bucket has failed its test.
	Report *BucketReport `json:"report,omitempty"`
}

// Event is one change in GET /v1/events.
type Event struct {
	Seq     uint64 `json:"seq"`
	Kind    string `json:"kind"` // create, remove, rename, content, attr
	Ino     uint64 `json:"ino"`
	Dir     uint64 `json:"dir,omitempty"`
	Name    string `json:"name,omitempty"`
	FromDir uint64 `json:"from_dir,omitempty"`
	From    string `json:"from,omitempty"`
	Door    string `json:"door,omitempty"`
	Type    string `json:"type,omitempty"`
	Volume  string `json:"volume,omitempty"`
	RawName []byte `json:"raw_name,omitempty"`
	RawFrom []byte `json:"raw_from,omitempty"`
	// Path and, of a rename, FromPath are sent on request. They are resolved when the event is sent, and are empty if
	// the inode or its directory is gone by then.
	Path        string `json:"path,omitempty"`
	FromPath    string `json:"from_path,omitempty"`
	RawPath     []byte `json:"raw_path,omitempty"`
	RawFromPath []byte `json:"raw_from_path,omitempty"`
}

// FirstEventHeader, in the answer to GET /v1/events, is the Seq at which the feed begins. With it a client can resume
// before it has seen an event.
const FirstEventHeader = "Strake-First-Event"

// MountReq mounts a volume at Dir, or unmounts it.
type MountReq struct {
	Volume     string `json:"volume,omitempty"`
	Dir        string `json:"dir"`
	AllowOther bool   `json:"allow_other,omitempty"`
	Options    string `json:"options,omitempty"` // as of mount(8): "ro,suid"
	Force      bool   `json:"force,omitempty"`   // unmount even if files are open
}

// Mounted is the response to a MountReq.
type Mounted struct {
	// HidesFiles says that the directory had files, which are hidden until it is
	// unmounted.
	HidesFiles bool `json:"hides,omitempty"`
}

// Snapshot is a point-in-time image of a volume. PinnedBytes counts the data that the volume has dropped and that this
// snapshot, possibly with older ones, keeps from being freed.
type Snapshot struct {
	ID          uint32    `json:"id"`
	Name        string    `json:"name"`
	Created     time.Time `json:"created"`
	Until       time.Time `json:"until,omitzero"` // not deleted before
	Auto        bool      `json:"auto,omitempty"`
	Deleting    bool      `json:"deleting,omitempty"`
	PinnedBytes int64     `json:"held_bytes"`
}

// Snapshots is a list of snapshots, the oldest first.
type Snapshots struct {
	Snapshots []Snapshot `json:"snapshots"`
}

// SnapshotReq names a snapshot.
type SnapshotReq struct {
	Volume string `json:"volume,omitempty"`
	Name   string `json:"name"`
}

// SnapshotCreate takes a snapshot. It cannot be deleted before Until, if that is set.
type SnapshotCreate struct {
	Volume string    `json:"volume,omitempty"`
	Name   string    `json:"name"`
	Until  time.Time `json:"until,omitzero"`
	// For is a period from now: see RetentionSet.
	For time.Duration `json:"for_ns,omitempty"`
}

// VolumeReq names a volume ("" is the default one).
type VolumeReq struct {
	Volume string `json:"volume,omitempty"`
}

// SnapshotDiff compares a snapshot with a newer one or, if To is "", with the live volume.
type SnapshotDiff struct {
	Volume string `json:"volume,omitempty"`
	From   string `json:"from"`
	To     string `json:"to,omitempty"`
}

// Difference is a line of a diff: a path that differs, or the end. Kind is
// created, removed, modified or renamed.
type Difference struct {
	Kind  string `json:"kind,omitempty"`
	Path  string `json:"path,omitempty"`
	From  string `json:"from,omitempty"` // renamed: where it was
	Type  string `json:"type,omitempty"`
	Ino   uint64 `json:"ino,omitempty"`
	End   bool   `json:"end,omitempty"`
	Error string `json:"error,omitempty"`

	RawPath []byte `json:"raw_path,omitempty"`
	RawFrom []byte `json:"raw_from,omitempty"`
}

// SnapshotRestore rolls Path ("" for everything) back to a snapshot, or copies it from there to To.
type SnapshotRestore struct {
	Volume string `json:"volume,omitempty"`
	Name   string `json:"name"`
	Path   string `json:"path,omitempty"`
	To     string `json:"to,omitempty"`
	// RemoveMissing removes Path if it is not in the snapshot. It also removes the ancestors that this leaves empty,
	// unless they are in the snapshot.
	RemoveMissing bool `json:"remove_missing,omitempty"`
}

// Clone makes a copy of From at To that shares its content. From may be below
// .strake/snapshots.
type Clone struct {
	Volume string `json:"volume,omitempty"`
	From   string `json:"from"`
	To     string `json:"to"`
	// RawFrom and RawTo replace From and To if those are not valid UTF-8.
	RawFrom []byte `json:"raw_from,omitempty"`
	RawTo   []byte `json:"raw_to,omitempty"`
}

// CopyEvent is a line of a running restore or clone: progress, or the end.
type CopyEvent struct {
	Examined     int64    `json:"seen"`                  // inodes
	Changed      int64    `json:"changed"`               // created, moved or updated
	Removed      int64    `json:"removed"`               // names removed
	Skipped      []string `json:"kept,omitempty"`        // left unchanged because of retention
	UndoSnapshot string   `json:"before,omitempty"`      // snapshot of the state before the restore
	WasMissing   bool     `json:"was_missing,omitempty"` // UndoSnapshot lacks the path: the undo needs RemoveMissing
	Denied       []string `json:"denied,omitempty"`      // left unchanged for lack of a right, or listed in Written
	Written      []string `json:"written,omitempty"`     // the paths in Denied that were written during the restore
	End          bool     `json:"end,omitempty"`
	Error        string   `json:"error,omitempty"`
	Code         int      `json:"code,omitempty"` // of Error, as in the type Error
}

// CopyFailed returns the last line of a restore or clone that fails after it has reported progress.
func CopyFailed(err error) CopyEvent {
	return CopyEvent{End: true, Error: err.Error(), Code: int(fsapi.KindOf(err))}
}

// Schedule is the number of automatic snapshots to keep for each period. Zero takes none.
type Schedule struct {
	Volume  string `json:"volume"`
	Hourly  int    `json:"hourly"`
	Daily   int    `json:"daily"`
	Weekly  int    `json:"weekly"`
	Monthly int    `json:"monthly"`
	// Protected means that only a command on the server's machine may delete these snapshots or lower their number.
	Protected bool `json:"protected,omitempty"`
	// GivesWay says that its older snapshots are deleted early when space runs short.
	GivesWay bool `json:"gives_way,omitempty"`
	Warned
}

// ScheduleSet changes a volume's Schedule. Nil fields are unchanged; all zeros disable it.
type ScheduleSet struct {
	Volume  string `json:"volume"`
	Hourly  *int   `json:"hourly,omitempty"`
	Daily   *int   `json:"daily,omitempty"`
	Weekly  *int   `json:"weekly,omitempty"`
	Monthly *int   `json:"monthly,omitempty"`
	// Protected and GivesWay are as in Schedule.
	Protected *bool `json:"protected,omitempty"`
	GivesWay  *bool `json:"gives_way,omitempty"`
}

// Schedules is a list of schedules.
type Schedules struct {
	Schedules []Schedule `json:"schedules"`
}

// RetentionSet changes the retention or legal hold of a file. Unset fields are unchanged. Mode is governance,
// compliance or none. Override allows shortening governance retention.
type RetentionSet struct {
	Volume   string    `json:"volume,omitempty"`
	Path     string    `json:"path"`
	Mode     string    `json:"mode,omitempty"`
	Until    time.Time `json:"until,omitzero"`
	Hold     *bool     `json:"hold,omitempty"`
	Override bool      `json:"override,omitempty"`
	// For is a period from now, in nanoseconds. A correction of the server's date does not shorten it. With Until, the later end applies.
	For time.Duration `json:"for_ns,omitempty"`
}

// Retention is the retention and legal hold of a file.
type Retention struct {
	Path   string    `json:"path"`
	Mode   string    `json:"mode,omitempty"`
	Until  time.Time `json:"until,omitzero"`
	Hold   bool      `json:"hold"`
	Active bool      `json:"active"`
	Warned
}

// Job is a long-running maintenance task. Args are as on the command line.
type Job struct {
	ID             uint64     `json:"id"`
	Kind           string     `json:"kind"`
	Args           []string   `json:"args"`
	State          string     `json:"state"` // queued, running, paused, done, failed, cancelled
	Done           int64      `json:"done"`  // segments, files or blobs
	Total          int64      `json:"total"` // 0: not known
	DoneBytes      int64      `json:"done_bytes"`
	TotalBytes     int64      `json:"total_bytes"` // 0: not known
	BytesPerSecond int64      `json:"rate"`        // recent average
	Created        time.Time  `json:"created"`
	Started        *time.Time `json:"started,omitempty"`
	Updated        time.Time  `json:"updated"`
	Ended          *time.Time `json:"ended,omitempty"`
	Error          string     `json:"error,omitempty"`
	Note           string     `json:"note,omitempty"`
	// Group is the metadata group that runs it. SiblingIDs are the jobs that the same request started in further groups.
	Group      uint32   `json:"group,omitempty"`
	SiblingIDs []uint64 `json:"others,omitempty"`
	// Warned says, in the answer to a start, what the job will download from buckets.
	Warned
}

// Jobs lists the jobs, newest first, and the available kinds.
type Jobs struct {
	Jobs  []Job     `json:"jobs"`
	Kinds []JobKind `json:"kinds"`
	Rate  int64     `json:"rate"` // read limit of all jobs in bytes per second; negative: none
	// GroupErrors says which metadata groups did not list their jobs, and why.
	GroupErrors string `json:"missing,omitempty"`
}

// JobKind is a kind of job.
type JobKind struct {
	Kind  string `json:"kind"`
	Usage string `json:"usage"`
	Help  string `json:"help"`
}

// JobStart asks for a job: drives are given by name, a relayout by volume and
// path.
type JobStart struct {
	Kind string   `json:"kind"`
	Args []string `json:"args"`
}

// JobID names a job.
type JobID struct {
	ID uint64 `json:"id"`
}

// JobRate is how many bytes per second all jobs may read; negative: no bound.
type JobRate struct {
	Rate int64 `json:"rate" unit:"bytes"`
}

// OnlyHere is the data on a drive that has no other readable copy.
type OnlyHere struct {
	Segments int64         `json:"segments"`
	Bytes    int64         `json:"bytes"`
	Listed   []OnlySegment `json:"listed"` // the first of them
}

// OnlySegment is a segment that only one drive has, with files that use it.
type OnlySegment struct {
	Segment string   `json:"segment"`
	Volume  string   `json:"volume"`
	Files   []string `json:"files"`
}
