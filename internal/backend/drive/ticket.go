package drive

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// BlobAccess describes one operation that another node may perform on one blob.
type BlobAccess struct {
	Name  string
	Size  int64 // of the blob, in bytes
	Write bool  // create it; else read it
}

// Ticket is a capability: its bearer may perform one BlobAccess, and nothing else, at the node that has the drive.
type Ticket struct {
	Drive fsapi.DriveID `json:"drive,string"`
	Token uint64        `json:"number,string"` // random and unguessable
}

// TicketIssuer is a Drive whose blobs other nodes can read and create without the bytes passing through this one. A
// decorator implements it only if its guarantees also cover such transfers.
type TicketIssuer interface {
	// Ticket issues a ticket that is valid until end is called; used reports that the whole blob was transferred. It
	// returns fsapi.NotSupported if the bytes must pass through this node.
	Ticket(ctx context.Context, a BlobAccess) (t Ticket, end func(used bool), err error)
}

// IssueTicket calls d.Ticket, or returns fsapi.NotSupported if d is not a TicketIssuer.
func IssueTicket(ctx context.Context, d Drive, a BlobAccess) (t Ticket, end func(used bool), err error) {
	if issuer, ok := d.(TicketIssuer); ok {
		return issuer.Ticket(ctx, a)
	}
	return t, nil, fsapi.Errorf(fsapi.NotSupported, "drive %s issues no tickets", d.Info().Label())
}
