package replica

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Source is a volume of another store. An error of kind fsapi.Invalid, NotExist, NotSupported,
// Access or Unauthorized stays until a person does something.
type Source interface {
	// Describe says what the volume is.
	Describe(ctx context.Context) (Description, error)
	// Begin takes a new moment for a replica, or finds the one that an earlier call took and
	// whose answer was lost, and gives up those that the replica does not need any more.
	Begin(ctx context.Context, r Request) (Moment, error)
	// Size is about how much a round has to bring.
	Size(ctx context.Context, round Span) (Amount, error)
	// Entries is meta.Store.Entries, with small files as plain bytes.
	Entries(ctx context.Context, round Span, from meta.Mark, most int) ([]meta.Entry, meta.Mark, error)
	// Chunks calls fn with the bytes of each chunk, in order; they are fn's. A chunk is there for
	// as long as a moment refers to it.
	Chunks(ctx context.Context, ids []fsapi.ChunkID, fn func(data []byte) error) error
	// Changed waits, for a bounded time, until the volume is not as it was when the answer that
	// seen is from was made. How long it has surely not changed is in the answer. as is who asks.
	Changed(ctx context.Context, as, seen string) (Quiet, error)
	// Freeze makes the volume read-only, with all that was written stored, since the replica as is
	// going to take its place; with undo the volume can be changed again.
	Freeze(ctx context.Context, as string, undo bool) error
	// Forget gives up what is kept for a replica.
	Forget(ctx context.Context, as string) error
}

// Description is what a volume is.
type Description struct {
	Name   string
	Store  string // the store that it is in; no other has this text
	Of     string // the volume, whatever it is called; no other of the store has this text
	Cipher fsapi.Cipher
	// IDKey is what chunk ids are made with; nil where the volume is not encrypted.
	IDKey  []byte
	Bytes  int64
	Inodes int64
	Next   fsapi.Ino // above all numbers of inodes so far; 0: the source does not say
	// Moments are the snapshots that replicas have, or had, in common with the volume.
	Moments []string
}

// Request is what a replica asks for when it begins a round.
type Request struct {
	As  string // what the replica is called; no other of the volume has this name
	Who string // the store that it is in, and which volume it is there
	// Of is the Description.Of of the volume that it was made of: another one may have its name since.
	Of string
	// Have are the moments that the replica has whole, the newest first. What comes is the
	// difference to the first of them that the source has, too.
	Have []string
	// History asks for the volume's own snapshots before its present. Copies are those that the replica has.
	History bool
	Copies  []Snapshot
}

// Moment is the volume as it was once.
type Moment struct {
	Name  string
	Taken time.Time // by the clock of the source
	Base  string    // of Request.Have; "": none, and all there is comes
	Next  fsapi.Ino // above all numbers of inodes in it
	Seen  string    // for Changed
	Bytes int64     // Description.Bytes of about then; 0: the source does not say

	// With Request.History:
	Copy    *Snapshot `json:",omitempty"` // the snapshot that the moment is; nil: it is the present
	Deleted []string  `json:"-"`          // names of those of Request.Copies that the source does not have
}

// Span is what a round brings: what differs between two moments.
type Span struct {
	From string // "": everything
	To   string
	// History includes the trash, and lets From and To be moments that have a Moment.Copy.
	History bool
}

// Amount is how much a round has to bring, at most: chunks that the replica has already count, too.
type Amount struct {
	Bytes   int64
	Entries int64
	// More says that it was not counted to the end.
	More bool
}

// Quiet is the answer of Source.Changed.
type Quiet struct {
	Seen string
	For  time.Duration // since the call came, without a change
}
