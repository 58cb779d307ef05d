package replica

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Source is the volume that a replica follows, in another store. An error of kind fsapi.Invalid, NotExist,
// NotSupported, Access or Unauthorized needs an operator; retrying does not help.
type Source interface {
	// Describe returns the volume's identity, keys and size.
	Describe(ctx context.Context) (Description, error)
	// Begin creates the sync point for a replica's next pass, and deletes those that the replica no longer needs.
	Begin(ctx context.Context, r Request) (SyncPoint, error)
	// Size estimates how much a pass transfers.
	Size(ctx context.Context, span Span) (Amount, error)
	// Entries is meta.Store.Entries, with small files as plain bytes.
	Entries(ctx context.Context, span Span, from meta.Mark, maxBytes int) ([]meta.Entry, meta.Mark, error)
	// Chunks calls fn with the data of each chunk, in order; fn may keep it. A chunk exists as long as a sync point
	// refers to it.
	Chunks(ctx context.Context, ids []fsapi.ChunkID, fn func(data []byte) error) error
	// Changed is a long poll: it blocks until the volume has changed since token was issued, or until a timeout.
	Changed(ctx context.Context, replica, token string) (PollResult, error)
}

// Description describes a source volume.
type Description struct {
	Name   string
	Store  string // unique id of its store
	Of     string // unique id of the volume in that store; survives a rename
	Cipher fsapi.Cipher
	// IDKey is the key of the chunk id hash, or nil if the volume is not encrypted.
	IDKey  []byte
	Bytes  int64
	Inodes int64
	Next   fsapi.Ino // above all inode numbers so far; 0: not reported
	// Moments names the sync points that the source keeps for its replicas.
	Moments []string
}

// Request is the argument of Source.Begin.
type Request struct {
	As  string // the replica's name, unique for the volume
	Who string // identifies the replica's store and volume
	// Of is the expected Description.Of, in case another volume has taken the name.
	Of string
	// Have lists the replica's complete sync points, newest first. The first that the source also has becomes the base
	// of the pass.
	Have []string
	// History requests the volume's snapshots before its live tree. Copies lists those that the replica has.
	History bool
	Copies  []Snapshot
}

// SyncPoint describes the source snapshot that a pass transfers.
type SyncPoint struct {
	Name  string
	Taken time.Time // by the clock of the source
	Base  string    // one of Request.Have; "" for a full transfer
	Next  fsapi.Ino // above all its inode numbers
	Seen  string    // token for Changed
	Bytes int64     // approximate size; 0: not reported

	// With Request.History:
	Copy    *Snapshot `json:",omitempty"` // the snapshot being copied; nil for the live tree
	Deleted []string  `json:"-"`          // names of those of Request.Copies that the source does not have
}

// Span names the two sync points whose difference a pass transfers.
type Span struct {
	From string // "": everything
	To   string
	// History includes the trash, and lets From and To be sync points that have a Copy.
	History bool
}

// Amount is an upper bound on the size of a pass: it includes chunks that the replica already has.
type Amount struct {
	Bytes   int64
	Entries int64
	// More means that counting stopped early.
	More bool
}

// PollResult is the result of Source.Changed. Seen is the volume's current token.
type PollResult struct {
	Seen string
	For  time.Duration // how long after the call arrived the volume was still unchanged
}
