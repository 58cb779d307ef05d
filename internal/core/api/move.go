package api

import "time"

// VolumeMove moves a volume to another metadata group: the destination replicates it, the source is frozen, and the
// replica is promoted. Repeating the request resumes the move, and may add WithoutHistory.
type VolumeMove struct {
	Name  string `json:"name"`
	Group uint32 `json:"group"`
	// WithoutHistory gives up snapshots and trash, which otherwise move too.
	WithoutHistory bool `json:"without_history,omitempty"`
}

// The states of a move.
const (
	MoveCopying    = "copying"
	MoveSwitching  = "switching" // writes are blocked
	MoveLeaving    = "leaving"   // the destination serves the volume, and the source is being removed
	MoveCancelling = "cancelling"
)

// Moving is the progress of a volume's move to another group.
type Moving struct {
	Volume string    `json:"volume"`
	From   uint32    `json:"from"`
	To     uint32    `json:"to"`
	Begun  time.Time `json:"begun"`
	State  string    `json:"state"`
	// BytesDone and BytesTotal describe the current replication pass. Both are 0 while unknown.
	BytesDone  int64 `json:"bytes_done,omitempty"`
	BytesTotal int64 `json:"bytes_total,omitempty"`
	// BlockedBy explains why the move is stalled, if it is.
	BlockedBy string `json:"waits,omitempty"`
}

// Movings lists the moves in progress.
type Movings struct {
	Moves []Moving `json:"moves"`
}

// ReplicationOwn requests the state of a volume that is not replicated. Brief omits the rules.
type ReplicationOwn struct {
	Volume string `json:"volume"`
	Brief  bool   `json:"brief,omitempty"`
}

// ReplicationOwned is the response to a ReplicationOwn.
type ReplicationOwned struct {
	FrozenFor   string            `json:"frozen_for,omitempty"` // the replica that is taking over
	SyncPoint   string            `json:"moment,omitempty"`     // at which it was promoted, if it still has that snapshot
	Undeletable string            `json:"kept,omitempty"`       // why the volume cannot be deleted, if so
	Rules       []ReplicationRule `json:"rules,omitempty"`
	OwnerQuotas []OwnerQuota      `json:"owners,omitempty"` // of users and groups; set even with Brief
}

// ReplicationRule is the policy and the quota of an inode.
type ReplicationRule struct {
	Ino         uint64 `json:"ino,string"`
	Policy      string `json:"policy,omitempty"`
	QuotaBytes  int64  `json:"quota_bytes,omitempty"`
	QuotaInodes int64  `json:"quota_inodes,omitempty"`
}

// ReplicationRules replaces the storage policies and quotas of the listed inodes, unless ValidateOnly is set. Set and
// Schedule are applied afterwards in either case, and always to Volume.
type ReplicationRules struct {
	Volume       string            `json:"volume"`
	Rules        []ReplicationRule `json:"rules"`
	ValidateOnly bool              `json:"check,omitempty"`
	Set          *VolumeSet        `json:"set,omitempty"`
	Schedule     *ScheduleSet      `json:"schedule,omitempty"`
	OwnerQuotas  *[]OwnerQuota     `json:"owners,omitempty"` // replace the quotas of users and groups
	Fence        uint64            `json:"fence,omitempty"`  // fence token of a move between groups
}

// ReplicationSame asks whether a volume that is frozen for a replica is unchanged since a sync point.
type ReplicationSame struct {
	Volume      string `json:"volume"`
	ReplicaName string `json:"as"`
	SyncPoint   string `json:"moment"`
}

// ReplicationEqual is the response to a ReplicationSame.
type ReplicationEqual struct {
	Unchanged bool `json:"same"`
}

// VolumeNumber names a volume by its number, or by one that it had before it moved into the first group.
type VolumeNumber struct {
	ID uint32 `json:"id"`
}

// VolumePlace locates a volume: its metadata group and its name there.
type VolumePlace struct {
	Group       uint32 `json:"group"`
	NameInGroup string `json:"there"`
}

// ReplicationUsers queries the clients of a volume that is about to move to the group To.
type ReplicationUsers struct {
	Volume string `json:"volume"`
	To     uint32 `json:"to"`
	Fence  uint64 `json:"fence,omitempty"` // fence token of a move between groups
}

// ReplicationSessions are the sessions of a volume that moves.
type ReplicationSessions struct {
	Sessions []ReplicationSession `json:"sessions"`
}

// ReplicationSession is the state of a migrating session, or one page of it. Only servers interpret the bytes.
type ReplicationSession struct {
	Volume string            `json:"volume,omitempty"`
	ID     uint64            `json:"id,string"`
	State  []byte            `json:"state,omitempty"`
	After  []byte            `json:"after,omitempty"` // requests the Notes after this key
	Notes  []ReplicationNote `json:"notes,omitempty"`
	Fence  uint64            `json:"fence,omitempty"` // fence token of a move between groups
}

// ReplicationNote records which calls of a session were executed, for replay detection.
type ReplicationNote struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value"`
}

// ReplicationSnapshot is a snapshot that moves with its volume.
type ReplicationSnapshot struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
	Until   time.Time `json:"until,omitzero"`
	Auto    bool      `json:"auto,omitempty"`
	Newest  uint32    `json:"newest,omitempty"` // the highest number of a snapshot at the source
}

// EventGroupHeader, in the response to GET /v1/events, names the metadata group whose log Event.Seq refers to. It is
// absent for group 0, and changes when the volume moves.
const EventGroupHeader = "Strake-Event-Group"

// ReplicationCopies gives the target of a move the copies that the policies of its source ask for.
type ReplicationCopies struct {
	Volume string            `json:"volume"`
	Rules  []ReplicationRule `json:"rules,omitempty"` // for a replica; only the copies of their policies count
	Wait   bool              `json:"wait,omitempty"`  // wait some seconds for the copies, and report what is missing then
	Fence  uint64            `json:"fence,omitempty"` // fence token of the move
}

// ReplicationMissing is the response to a ReplicationCopies.
type ReplicationMissing struct {
	Missing string `json:"missing,omitempty"` // empty: all data that the volume had at the request has its copies
}
