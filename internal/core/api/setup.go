package api

// BucketKeys holds the credentials of a bucket drive: an S3 access key, or the name and key of an Azure storage
// account. The server stores them encrypted and returns them only in a recovery kit.
type BucketKeys struct {
	AccessKey string `json:"access_key"`
	SecretKey string `json:"secret_key"`
}

// String implements fmt.Stringer, and keeps the keys out of logs.
func (BucketKeys) String() string { return "(keys of a bucket)" }

// The steps of the set-up guide.
const (
	StepDisks   = "disks"
	StepNAS     = "nas"
	StepBucket  = "bucket"
	StepCopies  = "copies"
	StepNetwork = "network"
	StepPeople  = "people"
	StepAlerts  = "alerts"
	StepKit     = "kit"
)

// Setup is the progress of the set-up guide.
type Setup struct {
	// Show says that the guide should open by itself: the store is new, and the guide is not finished.
	Show      bool     `json:"show"`
	Finished  bool     `json:"finished"`
	DoneSteps []string `json:"done"`
	// UnavailableReason explains why the guide cannot set up disks and copies on this server, and names the alternative.
	UnavailableReason string `json:"refused,omitempty"`
	// SystemDiskWarning is a warning, if files are stored on the disk of the operating system.
	SystemDiskWarning string       `json:"system_disk,omitempty"`
	Copies            string       `json:"copies"` // of the default volume
	Drives            []SetupDrive `json:"drives"`
	Providers         []Provider   `json:"providers"`
	// Schedule is the default volume's snapshot schedule, if it has one.
	Schedule *Schedule `json:"schedule,omitempty"`
	// Alerts names the receivers of notices.
	Alerts []string `json:"alerts,omitempty"`
	// People lists the enabled users with a private folder, oldest first.
	People []string `json:"people,omitempty"`
	// Declined are the kinds of Reminder that the owner does not want.
	Declined []string `json:"declined,omitempty"`
}

// SetupMark records that a step is done, or that the guide is finished or is to show again.
type SetupMark struct {
	Step     string `json:"step,omitempty"`
	Finished *bool  `json:"finished,omitempty"`
	Decline  string `json:"decline,omitempty" doc:"Ends a reminder of status: snapshots or alerts."`
}

// SetupDone says what a step has done.
type SetupDone struct {
	Note string `json:"note"` // sentences; empty if there was nothing to do
}

// SetupAlerts sends a test message to a webhook or by e-mail, and saves the receiver if the delivery succeeds.
type SetupAlerts struct {
	URL    string `json:"url,omitempty" doc:"Of a webhook. It replaces the one that is named after the same host."`
	Format string `json:"format,omitempty" doc:"json, ntfy or slack. Default: what the host suggests."`

	Email    string `json:"email,omitempty" doc:"Addresses, separated by commas."`
	Server   string `json:"smtp_server,omitempty" doc:"smtps://HOST or smtp://HOST. A bare HOST is smtps, but for the ports 25 and 587."`
	User     string `json:"smtp_user,omitempty"`
	Password string `json:"smtp_password,omitempty"`
	From     string `json:"smtp_from,omitempty" doc:"Default: the user if that is an address, else the first recipient."`
}

// The kinds of a SetupDrive.
const (
	SetupDriveDisk   = "disk"
	SetupDriveNAS    = "nas"
	SetupDriveBucket = "bucket"
	SetupDriveNode   = "node"
)

// SetupDrive is a drive as the guide shows it.
type SetupDrive struct {
	Name         string `json:"name"`
	Location     string `json:"where"`
	Kind         string `json:"kind"` // disk, nas, bucket or node
	State        string `json:"state"`
	AvailBytes   int64  `json:"avail"`  // bytes; 0 for a bucket without a quota
	OnSystemDisk bool   `json:"system"` // it is on the disk of the operating system
	StoredKeys   bool   `json:"stored_keys"`
}

// Provider is a bucket service, with the fields of SetupBucket that it needs.
type Provider struct {
	ID     string          `json:"id"`
	Name   string          `json:"name"`
	Hint   string          `json:"hint"` // where its keys are made
	Fields []ProviderField `json:"fields"`
}

// ProviderField is one field of the form for a bucket.
type ProviderField struct {
	Name        string `json:"name"` // in SetupBucket
	Label       string `json:"label"`
	Hint        string `json:"hint,omitempty"`
	Placeholder string `json:"placeholder,omitempty"`
	Required    bool   `json:"required"`
	Secret      bool   `json:"secret"`
}

// The kinds of a Disk.
const (
	DiskLocal     = "local"
	DiskRemovable = "removable"
	DiskNAS       = "nas"
)

// Disk is a mounted file system of the server's machine.
type Disk struct {
	Mount        string `json:"mount"`
	Path         string `json:"path"` // the folder that a drive there would use
	Source       string `json:"source"`
	Type         string `json:"type"` // of the file system
	Kind         string `json:"kind"` // local, removable or nas
	Disk         string `json:"disk"` // the physical disks below it
	TotalBytes   int64  `json:"total"`
	AvailBytes   int64  `json:"avail"`
	OnSystemDisk bool   `json:"system"`          // it is on the disk of the operating system
	Drive        string `json:"drive,omitempty"` // a drive that is on it
	// SameDisk are the mount points of other file systems that fail together with this one.
	SameDisk []string `json:"same_disk,omitempty"`
	Problem  string   `json:"problem,omitempty"` // why it cannot be used, and what to do
	Note     string   `json:"note,omitempty"`
}

// Disks is the list of a machine's disks.
type Disks struct {
	Disks []Disk `json:"disks"`
}

// SetupFolder adds a folder as a drive. If it is a mount point or holds other files, the drive uses the subfolder
// "strake".
type SetupFolder struct {
	Path string `json:"path"`
	NAS  bool   `json:"nas,omitempty"`  // refuse it unless it is on a network mount
	Name string `json:"name,omitempty"` // of the drive; "": from the path
}

// SetupBucket asks to test a bucket, and to add it as a drive with stored keys.
type SetupBucket struct {
	Provider  string `json:"provider"`
	Endpoint  string `json:"endpoint,omitempty"`
	Region    string `json:"region,omitempty"`
	Account   string `json:"account,omitempty"`
	Bucket    string `json:"bucket"`
	Prefix    string `json:"prefix,omitempty"` // "": strake
	AccessKey string `json:"access_key,omitempty"`
	SecretKey string `json:"secret_key"`
	Name      string `json:"name,omitempty"` // of the drive; "": cloud
	TestOnly  bool   `json:"test_only,omitempty"`
}

// ProposalsReq requests the redundancy schemes that the current drives allow.
type ProposalsReq struct {
	// KeepSystemDisk includes the first drive even if it is on the system disk and other drives exist.
	KeepSystemDisk bool `json:"keep_system_disk,omitempty"`
}

// Survives reports which failures would lose neither files nor metadata, once all copies are written.
type Survives struct {
	Disk    bool `json:"disk"` // any one disk or NAS
	Machine bool `json:"machine"`
	Site    bool `json:"house"`
}

// Proposal is a suggested redundancy scheme, described for non-experts.
type Proposal struct {
	ID           string   `json:"id"` // the value of a storage policy's copies
	Title        string   `json:"title"`
	Text         string   `json:"text"`
	Space        string   `json:"space"`
	Cost         string   `json:"cost,omitempty"`
	UsableBytes  int64    `json:"usable_bytes"` // for new files; -1: no limit
	Survives     Survives `json:"survives"`
	SurvivesText string   `json:"survives_text"` // Survived, then NotSurvived
	Survived     string   `json:"survived,omitempty"`
	NotSurvived  string   `json:"not_survived,omitempty"`
	Recommended  bool     `json:"recommended"`
	Current      bool     `json:"current"`
}

// Proposals lists the suggestions, the recommended one first.
type Proposals struct {
	Proposals []Proposal `json:"proposals"`
	// LeaveSystemDisk is the offer to take the files off the system disk, if there is one.
	LeaveSystemDisk string `json:"leave_system_disk,omitempty"`
	Note            string `json:"note,omitempty"`
}

// RecommendedProposal stands for the ID of the recommended Proposal.
const RecommendedProposal = "recommended"

// ProposalChoice applies a proposal to the default volume.
type ProposalChoice struct {
	ID             string `json:"id"` // or "recommended"
	KeepSystemDisk bool   `json:"keep_system_disk,omitempty"`
	// Snapshots gives the default volume the recommended schedule, unless it has one. It defaults to true if ID is
	// "recommended" and the owner has not declined snapshots.
	Snapshots *bool `json:"snapshots,omitempty"`
}

// ProposalApplied is the response to a ProposalChoice.
type ProposalApplied struct {
	Proposal Proposal `json:"proposal"` // empty where the guide does not choose copies, as in a cluster
	Note     string   `json:"note,omitempty"`
	Warned
}
