package api

import "time"

// ReplicaCreate asks for a replica of a volume of another server. Where Follow is set, an existing volume
// begins to follow: what it has that the source has not stays in a snapshot. A replica of that source takes the
// new address and token.
type ReplicaCreate struct {
	Volume string `json:"volume"`           // here
	Follow bool   `json:"follow,omitempty"` // it exists
	Server string `json:"server"`           // address of the source, or those of the nodes of its cluster with commas between
	Token  string `json:"token"`
	Fence  uint64 `json:"fence,omitempty"` // fence token of a move between groups
	// Group of the same cluster that has the source, 0 for the first one. Server and Token are not needed then.
	Group  *uint32 `json:"group,omitempty"`
	CA     string  `json:"ca,omitempty"`     // PEM, to trust besides the system's
	Source string  `json:"source,omitempty"` // the volume there; empty: as here
	As     string  `json:"as,omitempty"`     // what the source calls the replica; empty: the name of this machine
	// MaxLag is how many seconds the replica may be behind before that is a problem; 0: 15 minutes.
	MaxLag int64 `json:"max_lag_seconds,omitempty"`
	// MoveRetained lets Follow move retained files that the source lacks from the volume into a snapshot.
	MoveRetained bool `json:"move_retained,omitempty"`
	// History includes snapshots and trash, for a move between groups.
	History bool `json:"history,omitempty"`
}

// The states of a replica.
const (
	ReplicaCopying   = "copying"   // the first moment is on its way
	ReplicaFollowing = "following" // it has all, or what came since is on its way
	ReplicaWaiting   = "waiting"   // nothing comes, for the reason in Error
	ReplicaPromoting = "promoting" // it is becoming a volume of its own
)

// VolumeReplica is a volume here that follows one of another server.
type VolumeReplica struct {
	Volume string `json:"volume"`
	From   string `json:"from"` // VOLUME at SERVER
	As     string `json:"as"`
	State  string `json:"state"`
	Error  string `json:"error,omitempty"`
	// Full says that it waits for room on the drives here.
	Full bool `json:"full,omitempty"`
	// Moment is when the source was as the replica is, by the clock of the source; none: it has no whole
	// moment yet.
	Moment *time.Time `json:"moment,omitempty"`
	// Lag is for how long, in seconds, it is not known that the replica has all that the source has; none: it
	// has no whole moment yet.
	Lag    *int64 `json:"lag_seconds,omitempty"`
	MaxLag int64  `json:"max_lag_seconds"`
	// BytesDone of BytesTotal have come of what is on its way; 0: nothing is.
	BytesDone  int64 `json:"bytes_done"`
	BytesTotal int64 `json:"bytes_total"`
	// More says that there is more than BytesTotal.
	More bool `json:"more,omitempty"`
	// Left is the snapshot that has what the volume had and its source has not.
	Left string `json:"left,omitempty"`
	// History includes snapshots and trash, for a move between groups.
	History bool `json:"history,omitempty"`
}

// Standby is a replica elsewhere of a volume here.
type Standby struct {
	Volume string    `json:"volume"`
	As     string    `json:"as"`
	Seen   time.Time `json:"seen"` // when it asked last
	// Held is bytes of files that are kept for it and perhaps for other snapshots.
	Held int64 `json:"held_bytes"`
	// Frozen says that the volume cannot be changed, since this replica is taking its place.
	Frozen bool `json:"frozen,omitempty"`
}

// VolumeReplicas are all of a server.
type VolumeReplicas struct {
	Replicas []VolumeReplica `json:"replicas"`
	Standbys []Standby       `json:"standbys"`
}

// ReplicaPromote makes a replica a volume of its own. Switch first makes the source read-only and brings its
// last changes; Anyway does without, though the source answers.
type ReplicaPromote struct {
	Volume string `json:"volume"`
	Switch bool   `json:"switch,omitempty"`
	Anyway bool   `json:"anyway,omitempty"`
}

// ReplicaPromoted says what the volume is now.
type ReplicaPromoted struct {
	Volume string    `json:"volume"`
	Moment time.Time `json:"moment"` // the volume is as the source was then
	// Snapshot is what both call that moment; empty: the volume was none.
	Snapshot string `json:"snapshot,omitempty"`
}

// ReplicaForget gives up what is kept here for a replica elsewhere.
type ReplicaForget struct {
	Volume string `json:"volume"`
	As     string `json:"as"`
}

// ReplicationVolume is what a source tells replicas of a volume.
type ReplicationVolume struct {
	Name    string   `json:"name"`
	Store   string   `json:"store"`
	Of      string   `json:"of"` // the volume, whatever it is called
	Cipher  string   `json:"cipher"`
	IDKey   []byte   `json:"id_key,omitempty"`
	Bytes   int64    `json:"bytes"`
	Inodes  int64    `json:"inodes"`
	Next    uint64   `json:"next,string"` // above all numbers of inodes
	Moments []string `json:"moments"`
}

// ReplicationBegin asks for a new moment.
type ReplicationBegin struct {
	Volume string   `json:"volume"`
	As     string   `json:"as"`
	Who    string   `json:"who"`  // the store that the replica is in, and which volume it is there
	Of     string   `json:"of"`   // the volume that it was made of
	Have   []string `json:"have"` // moments that the replica has, the newest first
	// History includes snapshots and trash, for a move between groups.
	History bool                  `json:"history,omitempty"`
	Copies  []ReplicationSnapshot `json:"copies,omitempty"` // snapshots that the replica has
}

// ReplicationMoment is a volume as it was once.
type ReplicationMoment struct {
	Name  string    `json:"name"`
	Taken time.Time `json:"taken"`
	Base  string    `json:"base,omitempty"` // of those that the replica has; empty: all there is comes
	Next  uint64    `json:"next,string"`    // above all numbers of inodes
	Seen  string    `json:"seen"`
	Bytes int64     `json:"bytes"` // that the volume held about then
	// Copy is the snapshot that the moment is, and Deleted names the copies whose snapshots are gone. Both need History.
	Copy    *ReplicationSnapshot `json:"copy,omitempty"`
	Deleted []string             `json:"deleted,omitempty"`
}

// ReplicationSpan names two moments: all that differs between them. From may be empty.
type ReplicationSpan struct {
	Volume string `json:"volume"`
	From   string `json:"from,omitempty"`
	To     string `json:"to"`
	// History includes snapshots and trash, for a move between groups.
	History bool `json:"history,omitempty"`
}

// ReplicationSize is about how much a span has.
type ReplicationSize struct {
	Bytes   int64 `json:"bytes"`
	Entries int64 `json:"entries"`
	More    bool  `json:"more,omitempty"`
}

// ReplicationEntries asks for a page of a span: what follows a mark.
type ReplicationEntries struct {
	Volume string `json:"volume"`
	From   string `json:"from,omitempty"`
	To     string `json:"to"`
	Mark   []byte `json:"mark,omitempty"`
	Most   int    `json:"most"` // bytes, about
	// History includes snapshots and trash, for a move between groups.
	History bool `json:"history,omitempty"`
}

// ReplicationChunks asks for chunks: ids of 32 bytes, one after another.
type ReplicationChunks struct {
	Volume string `json:"volume"`
	Chunks []byte `json:"chunks"`
}

// ReplicationChanged asks to be told when a volume is not as it was.
type ReplicationChanged struct {
	Volume string `json:"volume"`
	As     string `json:"as"`
	Seen   string `json:"seen"`
}

// ReplicationQuiet is the answer: for how long there was no change.
type ReplicationQuiet struct {
	Seen   string `json:"seen"`
	Millis int64  `json:"quiet_ms"`
}

// ReplicationFreeze makes a volume read-only, for a replica that takes its place.
type ReplicationFreeze struct {
	Volume string `json:"volume"`
	As     string `json:"as"`
	Undo   bool   `json:"undo,omitempty"`
	Fence  uint64 `json:"fence,omitempty"` // fence token of a move between groups
}
