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

// Grant is a capability: it lets its bearer read or create blobs at the node that has the drive. That node records
// which blobs and for how long.
type Grant struct {
	Drive fsapi.DriveID `json:"drive,string"`
	Token uint64        `json:"number,string"` // random and unguessable
}

// GrantIssuer is a Drive whose blobs other nodes can read and create without the bytes passing through this one. A
// decorator implements it only if its guarantees also cover such transfers.
type GrantIssuer interface {
	// Grant issues a grant for one blob, valid until end is called; used reports that the whole blob was transferred. It
	// returns fsapi.NotSupported if the bytes must pass through this node.
	Grant(ctx context.Context, a BlobAccess) (t Grant, end func(used bool), err error)
}

// IssueGrant calls d.Grant, or returns fsapi.NotSupported if d is not a GrantIssuer.
func IssueGrant(ctx context.Context, d Drive, a BlobAccess) (t Grant, end func(used bool), err error) {
	if issuer, ok := d.(GrantIssuer); ok {
		return issuer.Grant(ctx, a)
	}
	return t, nil, fsapi.Errorf(fsapi.NotSupported, "drive %s issues no grants", d.Info().Label())
}
