package api

import "time"

// VolumeMove asks for a volume to be brought to another group of the cluster. The same request again goes on with the move
// that is under way, and may allow more.
type VolumeMove struct {
	Name  string `json:"name"`
	Group uint32 `json:"group"`
	// WithoutHistory gives up snapshots and trash, which otherwise move too.
	WithoutHistory bool `json:"without_history,omitempty"`
}

// The states of a move.
const (
	MoveCopying    = "copying"
	MoveSwitching  = "switching" // changes wait
	MoveLeaving    = "leaving"   // the new place is used, and the old one is being removed
	MoveCancelling = "cancelling"
)

// Moving is a volume on its way to another group.
type Moving struct {
	Volume string    `json:"volume"`
	From   uint32    `json:"from"`
	To     uint32    `json:"to"`
	Begun  time.Time `json:"begun"`
	State  string    `json:"state"`
	// BytesDone of BytesTotal have come of what is on its way now; both are 0 while that is not known.
	BytesDone  int64 `json:"bytes_done,omitempty"`
	BytesTotal int64 `json:"bytes_total,omitempty"`
	// Waits is what holds the move up; empty: nothing does.
	Waits string `json:"waits,omitempty"`
}

// Movings are all moves that are under way.
type Movings struct {
	Moves []Moving `json:"moves"`
}

// ReplicationOwn asks for what a volume has that replicas do not get. Brief leaves out the rules.
type ReplicationOwn struct {
	Volume string `json:"volume"`
	Brief  bool   `json:"brief,omitempty"`
}

// ReplicationOwned is the answer.
type ReplicationOwned struct {
	FrozenFor string            `json:"frozen_for,omitempty"` // the replica that is taking its place
	Moment    string            `json:"moment,omitempty"`     // that it was promoted at, and has kept since
	Kept      string            `json:"kept,omitempty"`       // why it may not be deleted; empty: it may
	Rules     []ReplicationRule `json:"rules,omitempty"`
	Owners    []OwnerQuota      `json:"owners,omitempty"` // quotas of users and groups; also where Brief
}

// ReplicationRule is the policy and the quota of an inode.
type ReplicationRule struct {
	Ino         uint64 `json:"ino,string"`
	Policy      string `json:"policy,omitempty"`
	QuotaBytes  int64  `json:"quota_bytes,omitempty"`
	QuotaInodes int64  `json:"quota_inodes,omitempty"`
}

// ReplicationRules sets rules of a volume; what a rule leaves out, its inode does not have afterwards. Check only finds out
// whether the rules are possible. Set and Schedule follow the rules, with Check too, and hold for Volume whatever they name.
type ReplicationRules struct {
	Volume   string            `json:"volume"`
	Rules    []ReplicationRule `json:"rules"`
	Check    bool              `json:"check,omitempty"`
	Set      *VolumeSet        `json:"set,omitempty"`
	Schedule *ScheduleSet      `json:"schedule,omitempty"`
	Owners   *[]OwnerQuota     `json:"owners,omitempty"` // replace the quotas of users and groups
	Fence    uint64            `json:"fence,omitempty"`  // fence token of a move between groups
}

// ReplicationSame asks whether a volume that is frozen for a replica is as it was at a moment.
type ReplicationSame struct {
	Volume string `json:"volume"`
	As     string `json:"as"`
	Moment string `json:"moment"`
}

// ReplicationEqual is the answer.
type ReplicationEqual struct {
	Same bool `json:"same"`
}

// VolumeNumber names a volume by its number, or by one that it had before it moved into the first group.
type VolumeNumber struct {
	ID uint32 `json:"id"`
}

// VolumePlace is the group that keeps a volume, and the volume's name there.
type VolumePlace struct {
	Group uint32 `json:"group"`
	There string `json:"there"`
}

// ReplicationUsers asks about those who use a volume that is to move to a group.
type ReplicationUsers struct {
	Volume string `json:"volume"`
	To     uint32 `json:"to"`
	Fence  uint64 `json:"fence,omitempty"` // fence token of a move between groups
}

// ReplicationSessions are the sessions of a volume that moves.
type ReplicationSessions struct {
	Sessions []ReplicationSession `json:"sessions"`
}

// ReplicationSession is one of them, or a part of one. Only servers understand its bytes.
type ReplicationSession struct {
	Volume string            `json:"volume,omitempty"`
	ID     uint64            `json:"id,string"`
	State  []byte            `json:"state,omitempty"`
	After  []byte            `json:"after,omitempty"` // the key of the note before those that are asked for
	Notes  []ReplicationNote `json:"notes,omitempty"`
	Fence  uint64            `json:"fence,omitempty"` // fence token of a move between groups
}

// ReplicationNote says of calls of a session that they were carried out.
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
