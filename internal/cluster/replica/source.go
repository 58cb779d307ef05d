package replica

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Source is the volume that a replica follows, in another store. An error of kind fsapi.Invalid, NotExist,
// NotSupported, Access or Unauthorized needs an operator; retrying does not help.
type Source interface {
	// Describe returns the volume's identity, keys and size.
	Describe(ctx context.Context) (Description, error)
	// BeginPass creates the sync point (a snapshot that both ends keep) for a replica's next pass, and deletes those
	// that the replica no longer needs.
	BeginPass(ctx context.Context, r Request) (SyncPoint, error)
	// EstimateSize estimates how much a pass transfers.
	EstimateSize(ctx context.Context, span Span) (Amount, error)
	// Entries is meta.Store.ReplicationEntries, with small files as plain bytes.
	Entries(ctx context.Context, span Span, from meta.Cursor, maxBytes int) ([]meta.Entry, meta.Cursor, error)
	// Chunks calls fn with the data of each chunk, in order; fn may keep it. A chunk exists as long as a sync point
	// refers to it.
	Chunks(ctx context.Context, ids []fsapi.ChunkID, fn func(data []byte) error) error
	// AwaitChange is a long poll: it blocks until the volume has changed since token was issued, or until a timeout.
	AwaitChange(ctx context.Context, replica, token string) (PollResult, error)
}

// Description describes a source volume.
type Description struct {
	Name     string
	StoreID  string // unique id of its store
	SourceID string // unique id of the volume in that store; survives a rename
	Cipher   fsapi.Cipher
	Hash     chunkid.Hash
	// ChunkIDKey is the key of the chunk id hash, or nil if the volume is not encrypted.
	ChunkIDKey []byte
	Bytes      int64
	Inodes     int64
	InoLimit   fsapi.Ino // above all inode numbers so far; 0: not reported
	// SyncPoints names the sync points that the source keeps for its replicas.
	SyncPoints []string
}

// Request is the argument of Source.BeginPass, which sets its Volume. The first of its SyncPoints that the source also
// has becomes the base of the pass. SourceID guards against another volume that has taken the name.
type Request = api.ReplicationBegin

// SyncPoint describes the source snapshot that a pass transfers.
type SyncPoint struct {
	Name        string
	Taken       time.Time // by the clock of the source
	Base        string    // one of Request.SyncPoints; "" for a full transfer
	InoLimit    fsapi.Ino `json:"Next"` // above all its inode numbers
	ChangeToken string    `json:"Seen"` // for Source.AwaitChange
	Bytes       int64     // approximate size; 0: not reported

	// With Request.WithHistory:
	Copy             *Snapshot `json:",omitempty"` // the snapshot being copied; nil for the live tree
	DeletedSnapshots []string  `json:"-"`          // names of those of Request.CopiedSnapshots that the source does not have
}

// Span names the two sync points whose difference a pass transfers. WithHistory lets them be ones that have a Copy.
type Span = api.ReplicationSpan

// Amount is an upper bound on the size of a pass: it includes chunks that the replica already has.
type Amount struct {
	Bytes   int64
	Entries int64
	// More means that counting stopped early.
	More bool
}

// PollResult is the result of Source.AwaitChange. ChangeToken stands for the volume's current state, and UnchangedMillis
// counts from when the call arrived.
type PollResult = api.ReplicationQuiet

// Refresher is a Source with several addresses, which can change.
type Refresher interface {
	// Refresh is called between the other calls; failed says that the last one has. It returns the current
	// State.SourceAccess, or nil to keep the stored one.
	Refresh(ctx context.Context, failed bool) (access []byte)
}
