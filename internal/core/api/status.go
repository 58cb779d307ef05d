package api

import "time"

// Status is the response of GET /v1/status.
type Status struct {
	Version  string    `json:"version"`
	Started  time.Time `json:"started"`
	DataDir  string    `json:"data_dir"`
	Mount    string    `json:"mount,omitempty"`
	Rest     string    `json:"rest,omitempty"` // HOST:PORT that the REST door listens at
	URLs     []string  `json:"urls,omitempty"` // at which clients reach it, the best first
	Ready    bool      `json:"ready"`
	Problems []string  `json:"problems"` // what needs the operator's attention, empty when all is well
	// Advice maps an entry of Problems to its remedy, if the entry does not include one.
	Advice map[string]string `json:"advice,omitempty"`
	// Summary is the result of Summarize. Servers of earlier releases omit it.
	Summary string `json:"summary,omitempty"`
	// Health is HealthLost if data is unreadable now or the server is not ready, HealthAttention if there are problems
	// or missing copies, and otherwise HealthOK.
	Health   string   `json:"health"`
	Volumes  []Volume `json:"volumes"`
	Drives   []Drive  `json:"drives"`
	Metadata Metadata `json:"metadata"`
	// Quarantine is set if unused data is kept, or would be.
	Quarantine *Quarantine `json:"quarantine,omitempty"`
	// Surplus lists the copies that are kept for a grace period after a change of policy.
	Surplus []Surplus `json:"surplus,omitempty"`
	// Following is set if the server is a read-only follower.
	Following  *Following `json:"following,omitempty"`
	Write      WriteState `json:"write"`
	Waiting    *Waiting   `json:"waiting,omitempty"`
	Backlog    Backlog    `json:"backlog"`
	Redundancy Redundancy `json:"redundancy"`
	// Survival is nil from a server of an earlier release, and from a node that cannot reach
	// its leader.
	Survival *Survival `json:"survival,omitempty"`
	// Scrubs holds the last scrub of each kind that covered all drives.
	Scrubs []Scrub `json:"scrubs"`
	// Buckets has this month's use of each bucket.
	Buckets []BucketUse `json:"buckets,omitempty"`
	// Kit is nil from a server of an earlier release, and from one that is read-only.
	Kit *KitReminder `json:"kit,omitempty"`
	// Reminders lists the protections that are not set up. They do not affect Health.
	Reminders []Reminder `json:"reminders,omitempty"`
	// Drill is the last simulated recovery, if there was one.
	Drill *DrillSummary `json:"drill,omitempty"`
	// Trash and Snapshots count the space retained by deleted files and by snapshots.
	Trash     Kept  `json:"trash"`
	Snapshots Kept  `json:"snapshots"`
	Cache     Cache `json:"cache"`
	// Memory is nil from a server of an earlier release.
	Memory *Memory `json:"memory,omitempty"`
	// Overhead is the space that Strake takes for itself.
	Overhead []Overhead `json:"overhead,omitempty"`
	// Doors lists the protocol frontends that clients mount.
	Doors []Door `json:"doors"`
	// Replicas are volumes that follow those of other servers.
	Replicas []VolumeReplica `json:"replicas,omitempty"`
	// Nodes is set in a cluster.
	Nodes *NodeCount `json:"nodes,omitempty"`
	// Layouts groups the stored bytes by their current copies. Only a further metadata group reports it.
	Layouts []LayoutUse `json:"layouts,omitempty"`
	// StorageNode is set if the server has no store and only serves its drives to a cluster.
	StorageNode *Lending `json:"lends,omitempty"`
}

// LayoutUse counts the bytes that are stored with one layout. K and M are indexed by tier, from hot to cold, and
// count the data parts and the redundant parts. K is 1 for replicas, and 0 if the tier has no copy.
type LayoutUse struct {
	K     []int `json:"k"`
	M     []int `json:"m"`
	Bytes int64 `json:"bytes"`
}

// VolumeSpace is a volume's space in bytes, as df reports it.
type VolumeSpace struct {
	Used int64 `json:"used"`
	Free int64 `json:"free"`
}

// NodeCount counts the nodes of a cluster, including the leader.
type NodeCount struct {
	Total       int `json:"total"`
	Unreachable int `json:"away"`
	// Cordoned names the nodes that get no new data: see 'strake cluster cordon'.
	Cordoned []string `json:"resting,omitempty"`
}

// Lending is the status of a node that serves its drives to the leader.
type Lending struct {
	Node            string     `json:"node"`
	Leader          string     `json:"leader,omitempty"` // its name; only a voter or learner knows it
	LeaderAddresses []string   `json:"home"`
	LastHeartbeat   *time.Time `json:"called,omitempty"` // from the leader
}

// Doors lists the protocol frontends.
type Doors struct {
	Doors []Door `json:"doors"`
}

// Door is the status of one protocol frontend.
type Door struct {
	Name    string `json:"name"`              // fuse, nfs, 9p, …
	Listen  string `json:"listen,omitempty"`  // HOST:PORT; empty: not on the network
	Address string `json:"address,omitempty"` // HOST:PORT at which clients reach Listen
	Socket  string `json:"socket,omitempty"`  // path of its socket on the server's machine
	URL     string `json:"url,omitempty"`     // of a door that speaks HTTP: Address with its scheme
	// Connections counts the open connections. A client may have several.
	Connections int         `json:"connections"`
	Mounts      []DoorMount `json:"mounts"`
	Locks       int         `json:"locks"` // held now through this door
}

// DoorMount is a client's mount.
type DoorMount struct {
	Client string `json:"client,omitempty"` // its address; empty: the server's machine
	Path   string `json:"path"`             // the requested export; for fuse, the volume
	Dir    string `json:"dir,omitempty"`    // the mount point, if known
}

// Following is the status of a server that gives read-only access to another server's store.
type Following struct {
	URL   string `json:"url"`
	Seq   uint64 `json:"seq"`             // newest batch that is shown
	Error string `json:"error,omitempty"` // why newer ones cannot be seen now
}

// Metadata is the state of the metadata engine. Sizes are bytes.
type Metadata struct {
	Engine     string `json:"engine"`
	LastSeq    uint64 `json:"last_seq"`
	DurableSeq uint64 `json:"durable_seq"`
	DiskBytes  int64  `json:"disk_bytes"`
	// DiskTotal and DiskAvail are of the file system that the metadata is on.
	DiskTotal int64 `json:"disk_total"`
	DiskAvail int64 `json:"disk_avail"`
	// BackupSeq is the newest batch that the metadata backup on every drive includes.
	BackupSeq uint64 `json:"backup_seq"`
}

// WriteState counts the bytes that are written but not yet in a segment.
type WriteState struct {
	DirtyBytes   int64 `json:"dirty_bytes"`
	JournalBytes int64 `json:"journal_bytes"`
}

// Waiting counts the calls that wait for unavailable storage.
type Waiting struct {
	Reads  int `json:"reads"`
	Writes int `json:"writes"`
	Syncs  int `json:"syncs"`
	// Since is when the oldest of them began to wait, and Reason what it waits for.
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
}

// Cache holds the size of the chunk cache, and its hits and misses since the server started.
type Cache struct {
	Bytes  int64 `json:"bytes"`
	Hits   int64 `json:"hits"`
	Misses int64 `json:"misses"`
}

// Memory holds the memory limit of the server (in a cluster, of the leader), and the cache and buffer limits that
// derive from it, in bytes.
type Memory struct {
	Limit    int64  `json:"limit"`  // 0: none
	Origin   string `json:"origin"` // of the limit: default, file, machine or cgroup
	Chunks   int64  `json:"chunks"`
	Metadata int64  `json:"metadata"`
	Dirty    int64  `json:"dirty"`
}

// Health of a Status.
const (
	HealthOK        = "ok"
	HealthAttention = "attention"
	HealthLost      = "lost"
)

// Amount counts segments and their bytes, regardless of the number of copies.
type Amount struct {
	Segments int64 `json:"segments"`
	Bytes    int64 `json:"bytes"`
}

// States of Redundancy.
const (
	RedundancyFull     = "complete" // all data has all copies it should have
	RedundancyWriting  = "writing"  // complete, except for new data whose copies are being written
	RedundancyReduced  = "reduced"  // some data has fewer copies than it should
	RedundancyLost     = "lost"     // some data cannot be read now
	RedundancyCounting = "counting" // the server has not counted since its start, or a metadata group does not answer
)

// Redundancy classifies the stored data by its available copies. Stored is the total; the classes of missing redundancy
// are disjoint.
type Redundancy struct {
	// PendingPaths is Backlog.Paths. While there are some, State is not "complete".
	PendingPaths int64 `json:"pending_paths,omitempty"`

	State string `json:"state"`
	// Outage means that a drive is unreachable, so that data in Lost may be intact.
	Outage bool `json:"outage,omitempty"`
	// Stale means that a drive has just come or gone and the amounts do not reflect that yet, or that
	// the record of a damaged segment cannot be read.
	Stale    bool   `json:"behind,omitempty"`
	Stored   Amount `json:"stored"`
	Lost     Amount `json:"lost"`                  // cannot be read now
	Critical Amount `json:"one_failure_from_loss"` // one more failure loses it, contrary to its policy
	Degraded Amount `json:"fewer_copies"`          // lacks copies, but survives one more failure
	Writing  Amount `json:"being_written"`         // new: the rest of its copies is being written
	// Unverified is data that is only on drives which await reconciliation, for example after they were restored from an
	// older image. Data that turns out to be missing there counts as Lost.
	Unverified Amount `json:"unverified,omitzero"`
	// LocalOnly is readable data without a copy in a bucket. It would be lost with this machine and its drives.
	LocalOnly Amount `json:"only_on_this_machine"`
	// Failures lists the failure domains whose loss would lose data, worst first. It includes data whose policy asks
	// for only one copy.
	Failures []Failure `json:"next_failure"`
}

// Failure is the data that would be lost with a failure domain.
type Failure struct {
	Domain string   `json:"domain"`
	Drives []string `json:"drives"`
	Amount
}

// Scrub is the result of a scrub of all drives.
type Scrub struct {
	Kind     string    `json:"kind"` // shallow checks existence; deep verifies every byte, except as Buckets says
	Started  time.Time `json:"started"`
	Ended    time.Time `json:"ended"`
	Bytes    int64     `json:"bytes"`    // of the segments checked
	Bad      int64     `json:"bad"`      // replicas and shards missing or damaged
	Repaired int64     `json:"repaired"` // of these
	// Buckets lists the buckets that a scheduled deep scrub did not read completely. Bytes excludes the unread data.
	Buckets []ScrubbedBucket `json:"buckets,omitempty"`
}

// ScrubbedBucket reports how much of a bucket drive or backup location a scheduled deep scrub has verified. For
// objects that it neither read nor compared, it checked only names and sizes.
type ScrubbedBucket struct {
	Drive    string `json:"drive"`
	Bytes    int64  `json:"bytes"`    // of the segments there
	Read     int64  `json:"read"`     // of these: downloaded and verified
	Compared int64  `json:"compared"` // not downloaded, but the provider's checksum matches a verified copy on a disk
	// Unreachable means that the bucket did not answer for a time, so that some of it was not checked at all.
	Unreachable bool `json:"unreachable,omitempty"`
	// MetadataSkipped means that the bucket's copy of the metadata did not fit into the download budget.
	MetadataSkipped bool   `json:"metadata_skipped,omitempty"`
	Text            string `json:"text"` // display text
}

// BucketUse is the store's usage of one bucket in a calendar month (UTC), summed over drives, metadata and backups.
type BucketUse struct {
	Bucket string    `json:"bucket"` // its URL, without prefix
	Drives []string  `json:"drives"`
	Month  string    `json:"month"` // as in 2027-01
	Since  time.Time `json:"since"` // when the counts of this month begin
	BucketCounts
	Stored int64 `json:"stored"` // bytes, now
	// ScrubBudget is scrub.download, in bytes, for each drive and backup place there; 0: scheduled scrubs download nothing.
	ScrubBudget int64       `json:"scrub_budget"`
	Cost        *BucketCost `json:"cost,omitempty"` // nil: no prices are known
	// PriceNote names the entries of [[price]] that apply to no bucket, as after a typo.
	PriceNote string `json:"price_note,omitempty"`
}

// BucketCounts are requests, failed attempts included, and the bytes of their bodies.
type BucketCounts struct {
	Puts       int64 `json:"puts"`
	Gets       int64 `json:"gets"`
	Heads      int64 `json:"heads"`
	Lists      int64 `json:"lists"`
	Deletes    int64 `json:"deletes"`
	Uploaded   int64 `json:"uploaded"`
	Downloaded int64 `json:"downloaded"`
	// BackgroundDownloaded is the part of Downloaded that scrubs, eviction, compaction and other upkeep have caused.
	BackgroundDownloaded int64 `json:"background_downloaded"`
}

// Add adds other counts to c.
func (c *BucketCounts) Add(o BucketCounts) {
	c.Puts, c.Gets, c.Heads, c.Lists, c.Deletes = c.Puts+o.Puts, c.Gets+o.Gets, c.Heads+o.Heads, c.Lists+o.Lists, c.Deletes+o.Deletes
	c.Uploaded, c.Downloaded, c.BackgroundDownloaded = c.Uploaded+o.Uploaded, c.Downloaded+o.Downloaded, c.BackgroundDownloaded+o.BackgroundDownloaded
}

// BucketCost is an estimate: storage for the whole month at today's size, and the downloads and requests so far.
type BucketCost struct {
	Total     float64 `json:"total"`
	Storage   float64 `json:"storage"`
	Downloads float64 `json:"downloads"`
	Requests  float64 `json:"requests"`
	Currency  string  `json:"currency"` // ISO 4217
	Prices    string  `json:"prices"`   // the source and date of the prices
}

// Kept counts deleted or overwritten data that is still retained.
type Kept struct {
	Count int64 `json:"count"`
	Bytes int64 `json:"bytes"`
}

// Survival reports which single failures the store would survive now.
type Survival struct {
	// Known is false while the copies are being counted, or a metadata group does not answer.
	// Nothing is called survivable then.
	Known bool `json:"known"`
	// AnyDisk means that the failure of any one disk would lose no stored data, no metadata, and no future writes under
	// any storage policy. AnyNode means the same for a cluster's nodes, and that the others would keep serving.
	AnyDisk    bool              `json:"any_disk"`
	AnyNode    bool              `json:"any_node"`
	Failures   []SurvivalFailure `json:"failures"`
	Weaknesses []Weakness        `json:"weaknesses"`
	// Verdicts has the worst verdict for each kind of failure except racks. Servers of earlier releases omit it.
	Verdicts []Verdict `json:"verdicts,omitempty"`
	// Scenarios is Verdicts for display: a bucket whose loss would lose data is listed separately from the disks, and is
	// safe while its Verdict.SafeUntil holds.
	Scenarios []Verdict `json:"scenarios,omitempty"`
	// Assumptions lists conditions that the result assumes although they do not hold.
	Assumptions []string `json:"assumptions,omitempty"`
	// NoKit means that no up-to-date recovery kit is saved.
	NoKit bool `json:"no_kit,omitempty"`
	// Declined are the kinds of Reminder that the owner does not want.
	Declined []string `json:"declined,omitempty"`
}

// Kinds of SurvivalFailure, beside those of ClusterLoss.
const (
	LossDisk    = "disk"    // or a bucket, or a failure domain; in a cluster, all disks of another node
	LossMachine = "machine" // the machine of a standalone server
	LossBucket  = "bucket"  // only in Survival.Scenarios
)

// SurvivalFailure describes the effect of one failure on the data that is stored now.
type SurvivalFailure struct {
	Kind         string   `json:"kind"`
	Name         string   `json:"name"`
	Drives       []string `json:"drives"`   // that fail with it
	LosesDataDir bool     `json:"data_dir"` // the data directory of the server, or of the leader, goes with it
	// Bucket means that this LossDisk failure affects only buckets.
	Bucket bool `json:"bucket,omitempty"`
	// Survives means that no synced data would be lost.
	Survives bool `json:"survives"`
	// CausesOutage says that no file could be reached until it is back, or the store is recovered.
	CausesOutage bool   `json:"stops"`
	Unreadable   Amount `json:"unreadable"`
	Why          string `json:"why,omitempty"` // why it is not survived, or what recovery takes
	// Verdict also covers what the storage policies would write. It is nil from an earlier release.
	Verdict *Verdict `json:"verdict,omitempty"`
}

// Outcome is how a failure would end.
type Outcome string

// The outcomes, from best to worst.
const (
	OutcomeSafe     Outcome = "safe"      // nothing is lost
	OutcomePending  Outcome = "pending"   // only what is still being copied is lost
	OutcomeNeedsKit Outcome = "needs_kit" // recovery needs the password, and no recovery kit is known to be saved
	OutcomeUnknown  Outcome = "unknown"
	OutcomeLoss     Outcome = "loss" // files are lost or out of reach, or will be once they are written
)

// Verdict describes the outcome of one failure. Every user interface shows its texts unchanged.
type Verdict struct {
	Failure string  `json:"failure"` // one of the Loss constants
	Outcome Outcome `json:"outcome"`
	If      string  `json:"if"`            // as in "this machine is lost"
	Answer  string  `json:"answer"`        // as in "nothing is lost"
	Why     string  `json:"why,omitempty"` // the reason, and what to do
	// CompleteAt is set if the files come back from a tier that gets its copies later: it has all that was written before.
	CompleteAt *time.Time `json:"complete_at,omitempty"`
	// SafeUntil is set if the failure loses nothing now, but will once data has been evicted, as in "drive nas fills up".
	SafeUntil string `json:"safe_until,omitempty"`
}

// The kinds of a Reminder.
const (
	RemindSnapshots = "snapshots"
	RemindAlerts    = "alerts"
	RemindCopies    = "copies" // see Survival.MissingSafeguards
	RemindKit       = "kit"    // likewise
)

// Reminder is a protection that the store lacks, and that its owner has not declined.
type Reminder struct {
	Kind string `json:"kind"`
	Text string `json:"text"` // sentences, with the commands that set it up and decline it
}

// Kinds of Weakness. They are also the kinds of its notice and its ClusterFinding.
const (
	WeakOneCopy        = "one_copy"       // a policy keeps one lasting copy
	WeakSharedDisk     = "shared_disk"    // the replicas or shards of a policy must share a disk
	WeakCopiesTogether = "copies_apart"   // they cannot be kept apart for another reason
	WeakMetadata       = "metadata_alone" // the metadata depends on one disk or node
	WeakData           = "data_alone"     // stored data depends on one disk or node, despite its policy
	WeakUnknownDisks   = "disks_unknown"  // the physical disks are unknown, so copies may share one
	WeakTakeover       = "takeover"       // the next leader would lack keys, nodes or drives
)

// Weakness is a lasting reason why some failure would not be survived.
type Weakness struct {
	Kind    string `json:"kind"`
	Failure string `json:"failure"`           // LossDisk or LossNode
	Subject string `json:"subject,omitempty"` // the copies of the policy
	Text    string `json:"text"`
	Remedy  string `json:"todo"`
	// Bucket means that only the loss of a bucket exposes the weakness, and no disk failure does.
	Bucket bool `json:"bucket,omitempty"`
	// Future means that it begins only when data is evicted to the bucket. Until then every file has another copy.
	Future bool `json:"future,omitempty"`
}
