package api

import "time"

// A site replica is a read-only copy of a volume that advances from one sync point, a snapshot of its source, to the
// next. The Replica types are for administrators; the Replication types are a replica's calls to its source.

// ReplicaCreate creates a site replica of another server's volume. With DemoteExisting, an existing volume becomes the
// replica, and its diverging content is saved in a snapshot. If it already replicates that source, only the address and
// token are updated.
type ReplicaCreate struct {
	Volume         string `json:"volume"` // local name
	DemoteExisting bool   `json:"follow,omitempty"`
	Server         string `json:"server"` // address of the source, or a comma-separated list of its nodes
	Token          string `json:"token"`
	Fence          uint64 `json:"fence,omitempty"` // fence token of a move between groups
	// Group is set if the source is in a metadata group of this cluster, 0 being the first. Server and Token are not
	// needed then.
	Group       *uint32 `json:"group,omitempty"`
	CA          string  `json:"ca,omitempty"`     // PEM, to trust besides the system's
	Source      string  `json:"source,omitempty"` // name at the source; default: Volume
	ReplicaName string  `json:"as,omitempty"`     // as known to the source; default: the host name
	// MaxLagSeconds is how many seconds the replica may be behind before that is a problem; 0: 15 minutes.
	MaxLagSeconds int64 `json:"max_lag_seconds,omitempty"`
	// MoveRetained lets DemoteExisting move files under retention (WORM) that the source lacks into a snapshot.
	MoveRetained bool `json:"move_retained,omitempty"`
	// WithHistory includes snapshots and trash, for a move between groups.
	WithHistory bool `json:"history,omitempty"`
}

// The states of a replica.
const (
	ReplicaCopying   = "copying"   // the initial copy is in progress
	ReplicaFollowing = "following" // up to date, or receiving incremental changes
	ReplicaWaiting   = "waiting"   // stalled: see Error
	ReplicaPromoting = "promoting" // becoming an independent volume
)

// VolumeReplica is the status of a local volume that replicates another server's.
type VolumeReplica struct {
	Warned
	Volume      string `json:"volume"`
	From        string `json:"from"` // VOLUME at SERVER
	ReplicaName string `json:"as"`
	State       string `json:"state"`
	Error       string `json:"error,omitempty"`
	// OutOfSpace means that it is waiting for free space on the local drives.
	OutOfSpace bool `json:"full,omitempty"`
	// SyncPoint is the time, by the source's clock, of the last snapshot that was replicated completely; nil before the first.
	SyncPoint *time.Time `json:"moment,omitempty"`
	// LagSeconds is the number of seconds since the replica was last known to be up to date; nil before the first sync point.
	LagSeconds    *int64 `json:"lag_seconds,omitempty"`
	MaxLagSeconds int64  `json:"max_lag_seconds"`
	// BytesDone and BytesTotal describe the current pass; 0 if there is none.
	BytesDone  int64 `json:"bytes_done"`
	BytesTotal int64 `json:"bytes_total"`
	// TotalIsPartial means that BytesTotal is a lower bound.
	TotalIsPartial bool `json:"more,omitempty"`
	// DivergedSnapshot names the snapshot with the content that the volume had and its source lacks.
	DivergedSnapshot string `json:"left,omitempty"`
	// WithHistory includes snapshots and trash, for a move between groups.
	WithHistory bool `json:"history,omitempty"`
}

// Standby is a replica as its source sees it: a copy of a local volume on another server.
type Standby struct {
	Volume      string    `json:"volume"`
	ReplicaName string    `json:"as"`
	LastContact time.Time `json:"seen"` // time of its last request
	// PinnedBytes counts the data that its sync points keep from being freed, possibly together with other snapshots.
	PinnedBytes int64 `json:"held_bytes"`
	// Frozen means that the volume is read-only because this replica is taking over.
	Frozen bool `json:"frozen,omitempty"`
}

// VolumeReplicas lists a server's replicas in both directions.
type VolumeReplicas struct {
	Replicas []VolumeReplica `json:"replicas"`
	Standbys []Standby       `json:"standbys"`
}

// ReplicaPromote turns a replica into an independent volume. Switchover first freezes the source and fetches its last
// changes. Force promotes although the source is reachable or, with Switchover, although that step has failed.
// With neither, the request fails if the source responds. On a source that a switchover has frozen, it lifts the freeze.
type ReplicaPromote struct {
	Volume     string `json:"volume"`
	Switchover bool   `json:"switch,omitempty"`
	Force      bool   `json:"anyway,omitempty"`
}

// ReplicaPromoted is the response to a ReplicaPromote.
type ReplicaPromoted struct {
	Volume    string    `json:"volume"`
	SyncPoint time.Time `json:"moment"` // the volume equals the source at this time
	// Snapshot is the sync point's name on both sides; empty if the volume was not a replica.
	Snapshot string `json:"snapshot,omitempty"`
}

// ReplicaForget releases the snapshots retained for a remote replica.
type ReplicaForget struct {
	Volume      string `json:"volume"`
	ReplicaName string `json:"as"`
}

// ReplicationDescribe asks a source for a ReplicationVolume.
type ReplicationDescribe struct {
	Volume string `json:"volume,omitempty"`
	// AnyHash says that the replica heeds ReplicationVolume.Hash. Without it, only volumes with SHA-256 are described.
	// Sources before 0.20.0 refuse the field.
	AnyHash bool `json:"any_hash,omitempty"`
}

// ReplicationVolume describes a source volume to its replicas.
type ReplicationVolume struct {
	Name     string `json:"name"`
	Store    string `json:"store"`
	SourceID string `json:"of"` // identifies the volume across renames
	Cipher   string `json:"cipher"`
	Hash     string `json:"hash,omitempty"` // of chunk ids; empty: sha256
	// ChunkIDKey keys the hash that identifies chunks. It is nil if the volume is not encrypted.
	ChunkIDKey []byte   `json:"id_key,omitempty"`
	Bytes      int64    `json:"bytes"`
	Inodes     int64    `json:"inodes"`
	NextIno    uint64   `json:"next,string"` // greater than every inode number
	SyncPoints []string `json:"moments"`
}

// ReplicationBegin asks the source for a new sync point.
type ReplicationBegin struct {
	Volume      string   `json:"volume"`
	ReplicaName string   `json:"as"`
	ReplicaID   string   `json:"who"`  // the replica's store and volume
	SourceID    string   `json:"of"`   // see ReplicationVolume
	SyncPoints  []string `json:"have"` // the replica's sync points, newest first
	// WithHistory includes snapshots and trash, for a move between groups.
	WithHistory     bool                  `json:"history,omitempty"`
	CopiedSnapshots []ReplicationSnapshot `json:"copies,omitempty"` // snapshots that the replica has
}

// ReplicationMoment is a sync point: a snapshot of the source to replicate.
type ReplicationMoment struct {
	Name        string    `json:"name"`
	Taken       time.Time `json:"taken"`
	Base        string    `json:"base,omitempty"` // the replica's sync point to diff against; empty for a full copy
	NextIno     uint64    `json:"next,string"`    // greater than every inode number
	ChangeToken string    `json:"seen"`
	Bytes       int64     `json:"bytes"` // approximate size of the volume
	// UserSnapshot is set if the sync point is a user's snapshot. DeletedSnapshots names replicated snapshots that the
	// source has deleted. Both need WithHistory.
	UserSnapshot     *ReplicationSnapshot `json:"copy,omitempty"`
	DeletedSnapshots []string             `json:"deleted,omitempty"`
}

// ReplicationSpan selects the differences between two sync points. From may be empty.
type ReplicationSpan struct {
	Volume string `json:"volume"`
	From   string `json:"from,omitempty"`
	To     string `json:"to"`
	// WithHistory includes snapshots and trash, for a move between groups.
	WithHistory bool `json:"history,omitempty"`
}

// ReplicationSize is the estimated size of a ReplicationSpan.
type ReplicationSize struct {
	Bytes   int64 `json:"bytes"`
	Entries int64 `json:"entries"`
	More    bool  `json:"more,omitempty"`
}

// ReplicationEntries requests the page of a span that follows Cursor.
type ReplicationEntries struct {
	Volume   string `json:"volume"`
	From     string `json:"from,omitempty"`
	To       string `json:"to"`
	Cursor   []byte `json:"mark,omitempty"`
	MaxBytes int    `json:"most"` // approximate
	// WithHistory includes snapshots and trash, for a move between groups.
	WithHistory bool `json:"history,omitempty"`
}

// ReplicationChunks requests chunks by their concatenated 32-byte ids.
type ReplicationChunks struct {
	Volume string `json:"volume"`
	Chunks []byte `json:"chunks"`
}

// ReplicationChanged long-polls until a volume differs from the state that ChangeToken identifies.
type ReplicationChanged struct {
	Volume      string `json:"volume"`
	ReplicaName string `json:"as"`
	ChangeToken string `json:"seen"`
}

// ReplicationQuiet is the response to a ReplicationChanged: how long the volume stayed unchanged.
type ReplicationQuiet struct {
	ChangeToken     string `json:"seen"`
	UnchangedMillis int64  `json:"quiet_ms"`
}

// ReplicationFreeze makes a volume read-only so that a replica can take over.
type ReplicationFreeze struct {
	Volume      string `json:"volume"`
	ReplicaName string `json:"as"`
	Unfreeze    bool   `json:"undo,omitempty"`
	Fence       uint64 `json:"fence,omitempty"` // fence token of a move between groups
}
