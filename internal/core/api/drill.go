package api

import "time"

// DrillMachine is the name, in DrillLoss.Failed, of the machine that the server runs on: in a
// cluster, the leader's.
const DrillMachine = "machine"

// DrillLoss is the failure that a drill assumes. A drill is a simulated recovery: it reads only what would survive.
type DrillLoss struct {
	// Failed names the failed drives, backup locations and nodes, or DrillMachine.
	Failed []string `json:"without"`
	// Spared names drives and backup locations to treat as surviving, although they would fail too.
	Spared []string `json:"keep,omitempty"`
	// OnlyNamed spares everything that merely shares a disk, failure domain or machine with those in Failed.
	OnlyNamed bool `json:"alone,omitempty"`
}

// Drill simulates a failure and reports what would be lost. It unlocks the keyring with Password or Key if one is set,
// and otherwise with the server's surviving keys.
type Drill struct {
	DrillLoss
	ReadAll     bool   `json:"all,omitempty"`    // read every file, not a sample
	SampleBytes int64  `json:"sample,omitempty"` // about how many bytes to read; 0: drill.sample of the configuration
	Password    string `json:"password,omitempty"`
	Key         []byte `json:"key,omitempty"` // the content of a key file, or of a recovery kit
}

// DrillEvent is one line of a running drill: a plan, a lost file, progress, or the end.
type DrillEvent struct {
	Plan  *DrillPlan `json:"plan,omitempty"`
	File  *DrillFile `json:"file,omitempty"`
	Phase string     `json:"phase,omitempty"`
	Done  int64      `json:"done,omitempty"`
	Total int64      `json:"total,omitempty"` // 0: not known
	Unit  string     `json:"unit,omitempty"`  // of Done and Total: UnitBytes, or "" for files

	End    bool         `json:"end,omitempty"`
	Result *DrillResult `json:"result,omitempty"` // with End, unless there is an Error
	Error  string       `json:"error,omitempty"`
	// NeedsKey says, with Error, that the drill must be repeated with a password or key.
	NeedsKey bool `json:"needs_key,omitempty"`
}

// DrillPlan lists the locations that a drill treats as lost and as surviving.
type DrillPlan struct {
	Lost      []DrillPlace `json:"lost"`
	Surviving []DrillPlace `json:"left"`
}

// DrillPlace is a storage location: a drive, a backup, a data directory or the metadata bucket.
type DrillPlace struct {
	Kind     string `json:"kind"` // drive, backup, data, metadata
	Name     string `json:"name,omitempty"`
	Location string `json:"where,omitempty"`
	Why      string `json:"why,omitempty"` // display text: why it is lost or survives
}

// Reasons why a DrillFile would be lost.
const (
	DrillNoCopy     = "no_copy"     // too few copies of its content would be left
	DrillUnreadable = "unreadable"  // a copy would be left, but it is damaged or missing
	DrillNewer      = "newer"       // it was made, changed or renamed after the surviving copy of the metadata
	DrillNoMetadata = "no_metadata" // no usable copy of the metadata would be left
)

// DrillFile is a file, directory or snapshot that would be lost.
type DrillFile struct {
	Volume  string `json:"volume"`
	Path    string `json:"path"`              // of a snapshot's file: below /.strake/snapshots/NAME
	Trashed bool   `json:"trashed,omitempty"` // it is in the trash; Path is where it was
	Size    int64  `json:"size"`
	Reason  string `json:"reason"`
	Detail  string `json:"detail,omitempty"` // for people
}

// DrillSummary is the outcome of a drill, without names of files.
type DrillSummary struct {
	DrillLoss
	Started   time.Time `json:"started"`
	Ended     time.Time `json:"ended"`
	Scheduled bool      `json:"scheduled,omitempty"`
	// OK means that the drill finished and found no loss and no Fault.
	OK        bool  `json:"ok"`
	Files     int64 `json:"files"`      // whose records were checked, directories not counted
	Bytes     int64 `json:"bytes"`      // of their content
	ReadBytes int64 `json:"read_bytes"` // of these, read back and verified
	// SkippedBytes were selected but not read, because they are only on spun-down drives or in an archive class.
	SkippedBytes int64 `json:"skipped_bytes,omitempty"`
	LostFiles    int64 `json:"lost_files"`
	LostBytes    int64 `json:"lost_bytes"`  // sizes of the lost files
	NewerFiles   int64 `json:"newer_files"` // of LostFiles, those of reason DrillNewer
	// UncheckedBytes were selected but not read, because their drives were unavailable or refused. Error says why.
	UncheckedBytes int64 `json:"unchecked_bytes,omitempty"`
	// Unreachable names the drives and backups that were taken as lost only because they were unreachable.
	Unreachable []string `json:"unreachable,omitempty"`
	// Limited means that a scheduled drill left metadata or files unread, to stay within drill.download.
	Limited bool `json:"limited,omitempty"`
	// Fault describes data that is recorded as stored, and so counted by status, but could not be read.
	Fault string `json:"fault,omitempty"`
	// Verdict is the status report's prediction for this failure when the drill began, or nil if it had none.
	Verdict *Verdict `json:"verdict,omitempty"`
	// Error explains why a drill did not finish.
	Error string `json:"error,omitempty"`
}

// DrillResult is the whole outcome of a drill.
type DrillResult struct {
	DrillSummary
	DrillPlan
	Keyring  string     `json:"keyring,omitempty"` // which keyring was opened with what, for people
	Metadata string     `json:"metadata"`          // which metadata was used, for people
	AsOf     *time.Time `json:"as_of,omitempty"`   // time of the newest change, if that metadata is a backup
	Notes    []string   `json:"notes"`             // limits of the drill, and other findings
	// Losses are the first 100 lost files. 'strake drill --json' lists all.
	Losses []DrillFile `json:"losses"`
}
