// Package api is what the REST door's administration says on the wire: request
// and response bodies as types, shared by daemon, client and command line.
//
// It owns: the JSON shapes, which are stable within /v1. It must not know how
// any request is carried out.
package api

import (
	"encoding/json"
	"time"
)

// Empty is the body of requests and responses that say nothing.
type Empty struct{}

// MetaBackup asks for a backup of all metadata in a place: the absolute path of a
// directory or the URL of a bucket, which holds nothing else.
type MetaBackup struct {
	To string `json:"to"`
}

// MetaBackedUp says what a backup holds, as it was read back.
type MetaBackedUp struct {
	Place string    `json:"place"`
	AsOf  time.Time `json:"as_of"` // of the newest change in it
	Seq   uint64    `json:"seq"`   // its batch
	// Groups are the further metadata groups, each of which has a backup below Place, written by its leader.
	Groups []uint32 `json:"groups,omitempty"`
}

// MetaBackupEvent is a line of a backup: how many bytes a phase has moved until
// then. The last line has End, with Backup where it succeeded.
type MetaBackupEvent struct {
	Phase  string        `json:"phase,omitempty"`
	Done   int64         `json:"done_bytes,omitempty"`
	Backup *MetaBackedUp `json:"backup,omitempty"`
	End    bool          `json:"end,omitempty"`
	Error  string        `json:"error,omitempty"`
}

// MetaDump asks for all metadata. Encrypt seals it with the key of the store.
type MetaDump struct {
	Encrypt bool `json:"encrypt,omitempty"`
}

// Volume is a volume as listed and shown.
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
	// Normalization is "nfc" if WebDAV and NFS take the Unicode spellings of a name for one name, else "none".
	Normalization string `json:"normalization,omitempty"`
	// Group is the group of the cluster that keeps the volume; 0: the first one. There is its name in that group.
	Group uint32 `json:"group,omitempty"`
	There string `json:"there,omitempty"`
	// Error is why nothing is known of what the volume holds: its group is away, say.
	Error string `json:"error,omitempty"`
	// Moving is there while the volume is on its way to another group.
	Moving *Moving `json:"moving,omitempty"`
	// Hidden says that S3 serves a directory of the default volume under this name, and not the volume. Lists leave it out.
	Hidden bool `json:"hidden,omitempty"`
	// Bucket is the settings of the volume as a bucket of S3, where they were asked for and it has any.
	Bucket json.RawMessage `json:"bucket,omitempty"`
}

// VolumesReq says what to tell of volumes.
type VolumesReq struct {
	Brief   bool `json:"brief,omitempty"` // which there are, and not what they hold
	Buckets bool `json:"buckets,omitempty"`
}

// VolumeCreate asks for a new volume. Cipher is aes-256-gcm (the default),
// xchacha20-poly1305 or none; Policy is text as in `strake policy`. Group is the
// group of the cluster that is to keep it, 0 the first one; where it is not given, the
// one with the fewest volumes that answers.
type VolumeCreate struct {
	Group       *uint32 `json:"group,omitempty"`
	Name        string  `json:"name"`
	Cipher      string  `json:"cipher,omitempty"`
	Policy      string  `json:"policy,omitempty"`
	QuotaBytes  int64   `json:"quota_bytes,omitempty" unit:"bytes"`
	QuotaInodes int64   `json:"quota_inodes,omitempty"`
	// Normalization is "none" (the default) or "nfc": see Volume.
	Normalization string `json:"normalization,omitempty"`
}

// VolumeSet changes a volume; nil fields stay.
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

// Drive is a drive as listed and shown. Bytes.
type Drive struct {
	ID     string `json:"id"`
	Name   string `json:"name"`
	Kind   string `json:"kind"`
	Where  string `json:"where"`
	Tier   string `json:"tier"`
	Domain string `json:"domain"`
	// State is online, suspect, offline, draining, retired or readonly.
	State string `json:"state"`
	Error string `json:"error,omitempty"`
	Note  string `json:"note,omitempty"` // what else is to be done or known
	// StoredKeys says that the server opens this bucket with keys of its own, not with those of its environment.
	StoredKeys bool `json:"stored_keys,omitempty"`
	// Restarting says that the server is about to restart, to take its drives over.
	Restarting bool `json:"restarting,omitempty"`
	DriveLimits
	// RateNow is for people, if there is a schedule: the rate that holds now, and the server's time and zone.
	RateNow string `json:"rate_now,omitempty"`

	Total    int64 `json:"total"`
	Used     int64 `json:"used"`
	Avail    int64 `json:"avail"`
	Reserve  int64 `json:"reserve"`
	Segments int64 `json:"segments"`
	Bytes    int64 `json:"bytes"`            // of segments on it
	Cached   int64 `json:"cached,omitempty"` // bytes of it in the disk cache
	// Latency is what calls of a class (read, write, commit, …) took lately, in
	// nanoseconds: the moving average since the drive was opened.
	Latency map[string]time.Duration `json:"latency_ns,omitempty"`
	// Errors is how many calls failed since the drive was opened, in a way that
	// calls of a drive are not to; LastError is the newest.
	Errors    int64  `json:"errors"`
	LastError string `json:"last_error,omitempty"`
	// Group is set for a drive that only this further metadata group has. Otherwise the figures are of all groups.
	Group uint32 `json:"group,omitempty"`
}

// DriveLimits bound how a drive is used; 0 is no bound, or the default.
type DriveLimits struct {
	Quota    int64         `json:"quota,omitempty" unit:"bytes"` // bytes that may be used
	Rate     int64         `json:"rate,omitempty" unit:"bytes"`  // bytes per second
	Calls    int           `json:"calls,omitempty"`              // at a time
	Deadline time.Duration `json:"deadline_ns,omitempty"`        // of one call, nanoseconds
	Spindown bool          `json:"spindown,omitempty"`           // upkeep touches it in batches only
	Cache    int64         `json:"cache,omitempty" unit:"bytes"` // bytes of it to keep on a local disk
	// RateSchedule gives rates by the server's time of day, as in "08:00,512KiB 23:00,off". Where Rate is lower, it holds.
	RateSchedule string `json:"rate_schedule,omitempty"`
}

// DriveAdd adds a directory or a bucket as a drive. Domain defaults to the
// name.
type DriveAdd struct {
	Name    string `json:"name"`
	Path    string `json:"path"` // absolute path, or URL of a bucket
	Tier    string `json:"tier,omitempty"`
	Domain  string `json:"domain,omitempty"`
	Reserve int64  `json:"reserve,omitempty" unit:"bytes"`
	// Keys of a bucket are tested, and stored. Without them the server looks in its environment.
	Keys *BucketKeys `json:"keys,omitempty"`
	// TakeOver claims a place that belongs to another store, or to a copy of this one.
	TakeOver bool `json:"take_over,omitempty"`
	DriveLimits
}

// DriveRemove asks to forget a drive. Lose allows that data is lost with it.
type DriveRemove struct {
	Name string `json:"name"`
	Lose bool   `json:"lose,omitempty"`
}

// ReplicasReq asks for what a drive holds: at most Limit entries after a
// segment.
type ReplicasReq struct {
	Name  string `json:"name"`
	After string `json:"after,omitempty"`
	Limit int    `json:"limit,omitempty"` // 0: 1000
}

// Replicas is a page of what a drive holds, oldest segment first.
type Replicas struct {
	Replicas []Replica `json:"replicas"`
	More     bool      `json:"more,omitempty"`
}

// Replica is a replica or shard of a segment on a drive.
type Replica struct {
	Segment string `json:"segment"`
	Blob    string `json:"blob"` // its name on the drive
	Bytes   int64  `json:"bytes"`
	Live    int64  `json:"live"` // bytes of the segment that are in use
	// Survives is how many drives of the segment may fail without loss; -1: it
	// cannot be read now.
	Survives int `json:"survives"`
}

// DriveSettings are what people change of a drive; nil fields stay. They mean what those of DriveAdd do, and 0
// takes a bound away.
type DriveSettings struct {
	Tier     *string        `json:"tier,omitempty"`
	Domain   *string        `json:"domain,omitempty"`
	Reserve  *int64         `json:"reserve,omitempty" unit:"bytes"`
	Quota    *int64         `json:"quota,omitempty" unit:"bytes"`
	Rate     *int64         `json:"rate,omitempty" unit:"bytes"`
	Calls    *int           `json:"calls,omitempty"`
	Deadline *time.Duration `json:"deadline_ns,omitempty"`
	Spindown *bool          `json:"spindown,omitempty"`
	Cache    *int64         `json:"cache,omitempty" unit:"bytes"`
	// RateSchedule is removed by an empty text.
	RateSchedule *string `json:"rate_schedule,omitempty"`
}

// DriveSet changes a drive; nil fields stay. State is online or readonly.
type DriveSet struct {
	Name   string  `json:"name"`
	Rename *string `json:"rename,omitempty"`
	Path   *string `json:"path,omitempty"` // where it is now, as after a disk was mounted elsewhere
	State  *string `json:"state,omitempty"`
	DriveSettings
	// Keys of a bucket are tested, and replace the stored ones. Empty keys remove those.
	Keys *BucketKeys `json:"keys,omitempty"`
	// TakeOver claims its place back from another store, or a copy of this one.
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

// PolicySet changes the policy of a path. Policy has KEY=VALUE for what is set, and
// KEY=inherit for what is taken away; other keys stay as they are. all=inherit takes
// away all that the text does not set, and "" the whole policy.
type PolicySet struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	Policy string `json:"policy"`
}

// Policy is what a path asked for itself and what holds for it.
type Policy struct {
	Path      string `json:"path"`
	Own       string `json:"own"`
	Effective string `json:"effective"`
	// Relayouts give what is there the copies that a policy asks for now: those of
	// the path, of what it is in and of what is in it that have not, the newest first.
	Relayouts []Job `json:"relayouts"`
	// Backlog is the copies that are pending, of the whole store.
	Backlog Backlog `json:"backlog"`
	// Note says where the copies are less safe than they look, as on drives of one disk.
	Note string `json:"note,omitempty"`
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
}

// Du is what a subtree holds: Bytes as stat's st_blocks count them, Apparent
// as sizes.
type Du struct {
	Path     string `json:"path"`
	Bytes    int64  `json:"bytes"`
	Apparent int64  `json:"apparent"`
	Files    int64  `json:"files"`
	Dirs     int64  `json:"dirs"`
}

// Key is one version of a volume's data key.
type Key struct {
	Volume  string    `json:"volume"`
	Version uint32    `json:"version"`
	Cipher  string    `json:"cipher"`
	Created time.Time `json:"created"`
	Current bool      `json:"current"`
}

// Keys is a list of keys, of what opens the keyring that holds them, and of the
// volumes whose data is being encrypted anew.
type Keys struct {
	Keys      []Key      `json:"keys"`
	Wrappings []Wrapping `json:"wrappings"`
	Reencrypt []Rekeying `json:"reencrypt"`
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

// Rekeying is how far a volume's data is from needing its current key only.
// Bytes are as stored.
type Rekeying struct {
	Volume string `json:"volume"`
	To     uint32 `json:"to"`    // the version that is current
	Phase  string `json:"phase"` // journal, segments, inline, waiting
	Done   int64  `json:"done"`
	Total  int64  `json:"total"`
	Moved  int64  `json:"moved"`            // of Done, what was encrypted anew
	Needed string `json:"needed,omitempty"` // why old versions are kept, when last looked at
}

// KeyWrap adds a key that opens the keyring: password, file, or the name of a
// KMS in the configuration. Password is for the first only; empty: the
// configured or generated one.
type KeyWrap struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty"`
}

// KeyRotate makes a new data key for a volume. Prune instead drops the versions
// that nothing needs any more; Now does not wait out the delay before that.
type KeyRotate struct {
	Volume string `json:"volume"`
	Prune  bool   `json:"prune,omitempty"`
	Now    bool   `json:"now,omitempty"`
}

// KeyRotated is the outcome: the current version, and those that were dropped.
type KeyRotated struct {
	Volume  string   `json:"volume"`
	Version uint32   `json:"version"`
	Dropped []uint32 `json:"dropped"`
}

// Passwd changes the password that wraps the keys.
type Passwd struct {
	Old string `json:"old"`
	New string `json:"new"`
}

// Count is how many things were done.
type Count struct {
	Count int64 `json:"count"`
}

// GC asks for one pass of upkeep. Now takes the delays off, which is right
// only when no reader can hold an old location. Unreadable deletes also what is dead
// or has no record and is too damaged to say what is in it, once all metadata was
// searched and refers to none of it.
type GC struct {
	Now        bool `json:"now,omitempty"`
	Unreadable bool `json:"unreadable,omitempty"`
}

// Evict is POST /v1/admin/evict: which copies go from their tier. Tier "": from
// any; Path "": of everything; both empty: what is cached in memory goes.
type Evict struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path,omitempty"`
	Tier   string `json:"tier,omitempty"`
}

// EvictReport is what went. Kept says why evictable copies stayed, at most 100
// of them.
type EvictReport struct {
	Copies int64    `json:"copies"`
	Bytes  int64    `json:"bytes"` // of their segments
	Kept   []string `json:"kept"`
	// Evictable says that a policy at the path lets copies of its files go.
	Evictable bool `json:"evictable,omitempty"`
}

// Warmup is POST /v1/admin/warmup. Tier "": the hottest that the policy names.
type Warmup struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	Tier   string `json:"tier,omitempty"`
}

// WarmupEvent is a line of a warmup: what was done until then.
type WarmupEvent struct {
	Files    int64  `json:"files"`
	Segments int64  `json:"segments"`
	Promoted int64  `json:"promoted"` // bytes written to a hotter tier
	Cached   int64  `json:"cached"`   // bytes brought into a disk cache
	Failed   int64  `json:"failed"`   // segments that stay where they are
	Problem  string `json:"problem,omitempty"`
	End      bool   `json:"end,omitempty"`
	Error    string `json:"error,omitempty"`
}

// GCReport is what a pass did. Bytes.
type GCReport struct {
	Packed    int64 `json:"packed_frames"`
	Swept     int64 `json:"swept_chunks"`
	Compacted int64 `json:"compacted_segments"`
	Condemned int64 `json:"condemned_segments"`
	Deleted   int64 `json:"deleted_segments"`
	Freed     int64 `json:"freed_bytes"`
	Orphans   int64 `json:"orphan_files"`
	// Unreadable is how many of them did not say what is in them.
	Unreadable int64    `json:"unreadable_files"`
	Kept       []string `json:"kept"` // what was kept, because of a doubt or for now, and why
}

// Fsck asks for a check. Deep reads every byte; Repair mends what can be.
type Fsck struct {
	Deep   bool `json:"deep,omitempty"`
	Repair bool `json:"repair,omitempty"`
}

// UnitBytes is the unit of progress that is in bytes.
const UnitBytes = "bytes"

// FsckEvent is a line of a running check: progress, a problem, or the end.
type FsckEvent struct {
	Phase   string `json:"phase,omitempty"`
	Done    int64  `json:"done,omitempty"`
	Total   int64  `json:"total,omitempty"` // 0: not known
	Unit    string `json:"unit,omitempty"`  // of Done and Total: UnitBytes, or "", things of the phase
	Problem string `json:"problem,omitempty"`
	Mended  bool   `json:"mended,omitempty"`
	// AsOf is, in one line of a rebuild, when the last change of the metadata
	// was made that the drives had.
	AsOf *time.Time `json:"as_of,omitempty"`
	// Clean is set in the last line of a check that found nothing, or mended
	// all it found.
	Clean    bool   `json:"clean,omitempty"`
	Problems int64  `json:"problems,omitempty"`
	End      bool   `json:"end,omitempty"`
	Error    string `json:"error,omitempty"`
}

// DurabilityReq asks how likely a loss is. Copies, where given, is a policy's
// value to ask about instead of those in use. Rates are a year; what is not given
// is measured, stated or assumed, and 0 is given.
type DurabilityReq struct {
	Copies      string   `json:"copies,omitempty"`
	AFR         *float64 `json:"afr,omitempty"`          // probability that a drive fails
	Latent      *float64 `json:"latent,omitempty"`       // bad blocks in 10^12 bytes
	DomainLoss  *float64 `json:"domain_loss,omitempty"`  // probability that a failure domain is lost for good
	SiteLoss    *float64 `json:"site_loss,omitempty"`    // the same of this machine with all its drives
	BucketNines *float64 `json:"bucket_nines,omitempty"` // of an object, as its provider states: 11
	BucketLoss  *float64 `json:"bucket_loss,omitempty"`  // probability that the whole bucket is lost
	Ingest      *float64 `json:"ingest,omitempty"`       // bytes per second that are written
}

// Durability is how likely data is to be lost within a year.
type Durability struct {
	Policies []DurabilityOf `json:"policies"`
	// Redundancy is how things are now; the policies tell of data that has all its
	// copies.
	Redundancy Redundancy `json:"redundancy"`
}

// DurabilityOf is that of data that should have the same copies.
type DurabilityOf struct {
	Copies    string            `json:"copies"`
	Bytes     int64             `json:"bytes"`
	Supposed  bool              `json:"supposed,omitempty"` // nothing lies so yet
	Loss      float64           `json:"loss"`               // probability that anything is lost
	Nines     *float64          `json:"nines,omitempty"`    // -log10 of loss; absent where nothing can be lost
	BytesLost float64           `json:"bytes_lost"`         // on average
	Error     string            `json:"error,omitempty"`    // why it cannot be computed: then there is nothing else
	Needs     string            `json:"needs,omitempty"`    // with Error: the field of the request that must be given
	Terms     []DurabilityTerm  `json:"terms"`              // the ways to lose data, the likeliest first
	Inputs    []DurabilityInput `json:"inputs"`
}

// DurabilityTerm is one way to lose data.
type DurabilityTerm struct {
	Share float64 `json:"share"` // of all losses
	Rate  float64 `json:"rate"`  // a year
	Text  string  `json:"text"`
}

// DurabilityInput is a figure the result rests on. Source is assumed, given,
// stated or measured.
type DurabilityInput struct {
	Copy   string  `json:"copy,omitempty"`
	Name   string  `json:"name"`
	Value  string  `json:"value"` // for people
	Figure float64 `json:"figure"`
	Unit   string  `json:"unit"` // of Figure
	Source string  `json:"source"`
}

// Explain is where every byte of a file lies.
type Explain struct {
	Path     string           `json:"path"`
	Ino      uint64           `json:"ino"`
	Size     int64            `json:"size"`
	Used     int64            `json:"used"`
	Policy   string           `json:"policy"`
	Dirty    int64            `json:"dirty_bytes"` // written, not yet stored
	Extents  []ExplainExtent  `json:"extents"`
	Segments []ExplainSegment `json:"segments"`
	// Recheck says that the file came under another policy, and may lack its copies for now.
	Recheck bool `json:"recheck,omitempty"`
}

// ExplainExtent is one range of a file.
type ExplainExtent struct {
	Off      int64  `json:"off"`
	Len      int64  `json:"len"`
	Kind     string `json:"kind"` // data, inline, unwritten
	Chunk    string `json:"chunk,omitempty"`
	ChunkOff uint32 `json:"chunk_off"`
	ChunkLen uint32 `json:"chunk_len"`
	Segment  string `json:"segment,omitempty"`
	SegOff   uint32 `json:"segment_off"`
	Stored   uint32 `json:"stored_len"`
	Journal  bool   `json:"journal,omitempty"`
}

// ExplainSegment is one segment that holds part of a file.
type ExplainSegment struct {
	ID     string        `json:"id"`
	Size   int64         `json:"size"`
	Live   int64         `json:"live"`
	Want   string        `json:"want"` // the copies it should have, as in a policy
	Copies []ExplainCopy `json:"copies"`
	// Survives is how many of its drives may fail, whichever they are, without
	// loss: -1 where it cannot be read now.
	Survives int      `json:"survives"`
	Pending  *Pending `json:"pending,omitempty"` // where copies are owed or to go
}

// ExplainCopy is one copy of a segment.
type ExplainCopy struct {
	Tier     string     `json:"tier"`
	Layout   string     `json:"layout"` // "2" replicas or "4+2" shards
	Drives   []string   `json:"drives"` // replicas in no order; shards by index, "" where one is missing
	Verified *time.Time `json:"verified,omitempty"`
}

// Pending is a segment whose copies are not those it should have. Times are
// when it came to be so and when it is tried next.
type Pending struct {
	Segment  string    `json:"segment"`
	Size     int64     `json:"size"`
	Owed     []string  `json:"owed"` // copies to be written
	Surplus  []string  `json:"surplus,omitempty"`
	Since    time.Time `json:"since"`
	Attempts int       `json:"attempts"` // that failed
	Next     time.Time `json:"next"`
	Error    string    `json:"error,omitempty"` // of the last attempt
	Waits    string    `json:"waits,omitempty"` // what it waits for at this moment
	Job      uint64    `json:"job,omitempty"`   // that writes again what is on a drive that is away; 0: there is none
}

// PendingReq asks for what is pending: at most Limit entries after a segment.
type PendingReq struct {
	After string `json:"after,omitempty"`
	Limit int    `json:"limit,omitempty"` // 0: 1000
}

// PendingList is a page of what is pending, oldest segment first, and the whole
// of it in figures.
type PendingList struct {
	Backlog Backlog   `json:"backlog"`
	Pending []Pending `json:"pending"`
	More    bool      `json:"more,omitempty"`
	// Drives are those that cannot take what is owed to their tier.
	Drives []DriveTrouble `json:"drives,omitempty"`
	// Redundancy is of all data: copies on a drive that is away are not pending
	// until a job is to make them anew.
	Redundancy Redundancy `json:"redundancy"`
}

// DriveTrouble is a drive that takes no copies, and why.
type DriveTrouble struct {
	Name  string     `json:"name"`
	Tier  string     `json:"tier"`
	State string     `json:"state"`           // as in Drive
	Since *time.Time `json:"since,omitempty"` // of a state that was observed
	Error string     `json:"error,omitempty"` // the last one
	Next  *time.Time `json:"next,omitempty"`  // when it is tried next; none: an administrator wants it so
}

// Backlog is the copies that are pending, as of a moment ago.
type Backlog struct {
	Segments int64      `json:"segments"`
	Bytes    int64      `json:"bytes"`
	Failing  int64      `json:"failing"` // whose last attempt failed
	Oldest   *time.Time `json:"oldest,omitempty"`
	Error    string     `json:"error,omitempty"` // of one that is failing
	// Paths are files and directories that came under another policy and whose data is not among
	// Segments yet, counted up to 10,000. PathError says why one of them waits.
	Paths     int64  `json:"paths,omitempty"`
	PathError string `json:"path_error,omitempty"`
}

// Info is GET /v1/admin/info: what a path is, for people.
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
	// Backlog is the copies that follow what was acknowledged.
	Backlog Backlog `json:"backlog"`
}

// TokenCreate asks for a bearer token. Role is "admin", "write" or "read".
type TokenCreate struct {
	Name string `json:"name"`
	Role string `json:"role"`
	// Volumes are those that it is for; none: all, and the server itself.
	Volumes []string `json:"volumes,omitempty"`
	// Path limits it to a directory of its one volume, or of the default volume.
	Path string `json:"path,omitempty"`
}

// Token is a bearer token; Secret is shown once, when it is made.
type Token struct {
	Name    string    `json:"name"`
	Role    string    `json:"role"`
	Volumes []string  `json:"volumes,omitempty"` // that it is for, as they are called now; none: all
	Created time.Time `json:"created"`
	Secret  string    `json:"secret,omitempty"`
	// Path is the directory that it is limited to, where that is now; with PathDeleted, where it was at first.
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
	Path    string `json:"path,omitempty"` // where it is known
	Door    string `json:"door,omitempty"`
	Type    string `json:"type,omitempty"`
	Volume  string `json:"volume,omitempty"`
	RawName []byte `json:"raw_name,omitempty"`
	RawFrom []byte `json:"raw_from,omitempty"`
}

// MountReq asks for a mount of a volume at Dir, or for its end.
type MountReq struct {
	Volume     string `json:"volume,omitempty"`
	Dir        string `json:"dir"`
	AllowOther bool   `json:"allow_other,omitempty"`
	Options    string `json:"options,omitempty"` // as of mount(8): "ro,suid"
	Force      bool   `json:"force,omitempty"`   // of unmounting: cut off who has files open
}

// Mounted is what came of a MountReq.
type Mounted struct {
	// Hides says that the directory had files, which are hidden until it is
	// unmounted.
	Hides bool `json:"hides,omitempty"`
}

// Snapshot is a volume as it was at one moment. Held is the bytes that are kept
// for it, and perhaps for older ones, though the volume does not have them any
// more.
type Snapshot struct {
	ID       uint32    `json:"id"`
	Name     string    `json:"name"`
	Created  time.Time `json:"created"`
	Until    time.Time `json:"until,omitzero"` // not deleted before
	Auto     bool      `json:"auto,omitempty"`
	Deleting bool      `json:"deleting,omitempty"`
	Held     int64     `json:"held_bytes"`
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

// SnapshotCreate takes a snapshot. Before Until, where given, nobody deletes it.
type SnapshotCreate struct {
	Volume string    `json:"volume,omitempty"`
	Name   string    `json:"name"`
	Until  time.Time `json:"until,omitzero"`
}

// VolumeReq names a volume ("" is the default one).
type VolumeReq struct {
	Volume string `json:"volume,omitempty"`
}

// SnapshotDiff asks what differs between a snapshot and a newer one or, with To
// "", the present.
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

// SnapshotRestore makes Path ("" for everything) what it was, or makes a copy of
// it at To.
type SnapshotRestore struct {
	Volume string `json:"volume,omitempty"`
	Name   string `json:"name"`
	Path   string `json:"path,omitempty"`
	To     string `json:"to,omitempty"`
}

// Clone makes a copy of From at To that shares its content. From may be below
// .strake/snapshots.
type Clone struct {
	Volume string `json:"volume,omitempty"`
	From   string `json:"from"`
	To     string `json:"to"`
	// RawFrom and RawTo take the place of From and To that are no UTF-8.
	RawFrom []byte `json:"raw_from,omitempty"`
	RawTo   []byte `json:"raw_to,omitempty"`
}

// CopyEvent is a line of a running restore or clone: progress, or the end.
type CopyEvent struct {
	Seen    int64    `json:"seen"`             // inodes looked at
	Changed int64    `json:"changed"`          // made, moved or made equal
	Removed int64    `json:"removed"`          // names taken away
	Kept    []string `json:"kept,omitempty"`   // under retention: as they are
	Before  string   `json:"before,omitempty"` // the snapshot of how it was before
	End     bool     `json:"end,omitempty"`
	Error   string   `json:"error,omitempty"`
}

// Schedule is how many snapshots of each period are kept of a volume; zeros:
// none is taken.
type Schedule struct {
	Volume  string `json:"volume"`
	Hourly  int    `json:"hourly"`
	Daily   int    `json:"daily"`
	Weekly  int    `json:"weekly"`
	Monthly int    `json:"monthly"`
}

// ScheduleSet changes the schedule of a volume; what is not given stays. Zeros for all end it.
type ScheduleSet struct {
	Volume  string `json:"volume"`
	Hourly  *int   `json:"hourly,omitempty"`
	Daily   *int   `json:"daily,omitempty"`
	Weekly  *int   `json:"weekly,omitempty"`
	Monthly *int   `json:"monthly,omitempty"`
}

// Schedules is a list of schedules.
type Schedules struct {
	Schedules []Schedule `json:"schedules"`
}

// RetentionSet changes what holds a file; what is not given stays. Mode is
// governance, compliance, or none. Override, for governance only, ends it
// sooner.
type RetentionSet struct {
	Volume   string    `json:"volume,omitempty"`
	Path     string    `json:"path"`
	Mode     string    `json:"mode,omitempty"`
	Until    time.Time `json:"until,omitzero"`
	Hold     *bool     `json:"hold,omitempty"`
	Override bool      `json:"override,omitempty"`
}

// Retention is what holds a file.
type Retention struct {
	Path   string    `json:"path"`
	Mode   string    `json:"mode,omitempty"`
	Until  time.Time `json:"until,omitzero"`
	Hold   bool      `json:"hold"`
	Active bool      `json:"active"`
}

// Job is long work of upkeep. Arguments are as on the command line.
type Job struct {
	ID         uint64     `json:"id"`
	Kind       string     `json:"kind"`
	Args       []string   `json:"args"`
	State      string     `json:"state"` // queued, running, paused, done, failed, cancelled
	Done       int64      `json:"done"`  // segments, files or blobs
	Total      int64      `json:"total"` // 0: not known
	DoneBytes  int64      `json:"done_bytes"`
	TotalBytes int64      `json:"total_bytes"` // 0: not known
	Rate       int64      `json:"rate"`        // bytes per second lately
	Created    time.Time  `json:"created"`
	Started    *time.Time `json:"started,omitempty"`
	Updated    time.Time  `json:"updated"`
	Ended      *time.Time `json:"ended,omitempty"`
	Error      string     `json:"error,omitempty"`
	Note       string     `json:"note,omitempty"`
	// Group is the metadata group that runs it. Others are the IDs of the jobs that the same request started in
	// further groups.
	Group  uint32   `json:"group,omitempty"`
	Others []uint64 `json:"others,omitempty"`
}

// Jobs is a list of jobs, the newest first, and what kinds there are.
type Jobs struct {
	Jobs  []Job     `json:"jobs"`
	Kinds []JobKind `json:"kinds"`
	Rate  int64     `json:"rate"` // bytes per second that all may read; negative: no bound
	// Missing says which metadata groups did not list their jobs, and why.
	Missing string `json:"missing,omitempty"`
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

// OnlyHere is what on a drive has no other readable copy.
type OnlyHere struct {
	Segments int64         `json:"segments"`
	Bytes    int64         `json:"bytes"`
	Listed   []OnlySegment `json:"listed"` // the first of them
}

// OnlySegment is a segment that only one drive has, with files whose data lies in
// it.
type OnlySegment struct {
	Segment string   `json:"segment"`
	Volume  string   `json:"volume"`
	Files   []string `json:"files"`
}
