package drive

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Access is one thing that another machine is to do with one blob.
type Access struct {
	Name  string
	Size  int64 // of the blob, in bytes
	Write bool  // create it; else read it
}

// Ticket lets its bearer do what an Access says, and nothing else, at the machine that has the drive.
type Ticket struct {
	Drive  fsapi.DriveID `json:"drive,string"`
	Number uint64        `json:"number,string"` // which nobody can guess
}

// Ticketer is a Drive whose blobs other machines can read and create without the bytes passing through this one.
// A decorator implements it only if what it promises also holds for those bytes.
type Ticketer interface {
	// Ticket issues a ticket, which holds until end is called; used says that all of the blob was read or
	// written with it. fsapi.NotSupported: the bytes must pass through this machine.
	Ticket(ctx context.Context, a Access) (t Ticket, end func(used bool), err error)
}

// IssueTicket is d's own Ticket, or fsapi.NotSupported where it has none.
func IssueTicket(ctx context.Context, d Drive, a Access) (t Ticket, end func(used bool), err error) {
	if issuer, ok := d.(Ticketer); ok {
		return issuer.Ticket(ctx, a)
	}
	return t, nil, fsapi.Errorf(fsapi.NotSupported, "drive %s issues no tickets", d.Info().Label())
}
