package vfs

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// MutationKind is the method of File that a Mutation stands for.
type MutationKind uint8

// The kinds, with the fields that each uses.
const (
	MutateWrite    MutationKind = iota // Data, Off
	MutateTruncate                     // Off is the new size
	MutateAllocate                     // Mode, Off, N
)

// Mutation is a session's change of an open file.
type Mutation struct {
	Kind MutationKind
	// Call identifies the change: Call.Write for a write or truncation, and Call.Slot and Call.Seq for an allocation.
	// The change belongs to the session that opened the file.
	Call   fsapi.Call
	Data   []byte
	Off, N int64
	Mode   AllocMode
}

// SessionFile is a File that records which changes of a session it has applied, so that a replay skips them (one owner
// of unsynced data, D12). Every decorator between a session and its volume must implement it.
type SessionFile interface {
	// Mutate applies m. For a write it returns the bytes written and their offset, which an append does not know before.
	Mutate(ctx context.Context, m *Mutation) (n int, off int64, err error)
}

// Mutate calls SessionFile.Mutate. For any other file, such as one in a snapshot, it returns fsapi.ReadOnly, because
// an unrecorded change could be applied twice.
func Mutate(ctx context.Context, f File, m *Mutation) (n int, off int64, err error) {
	if to, ok := f.(SessionFile); ok {
		return to.Mutate(ctx, m)
	}
	return 0, 0, fsapi.Errorf(fsapi.ReadOnly, "inode %d is read-only", f.Ino())
}
