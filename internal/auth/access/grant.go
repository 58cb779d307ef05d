package access

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Role is what a token may do. Each includes those below it.
type Role uint8

// The roles. The numbers are stored in token records: append only.
const (
	RoleNone  Role = 0
	RoleRead  Role = 1
	RoleWrite Role = 2
	RoleAdmin Role = 3
)

// The actions that operations on files are checked against. All but Administrate are S3's.
const (
	GetObject           = "s3:GetObject"
	PutObject           = "s3:PutObject"
	DeleteObject        = "s3:DeleteObject"
	DeleteObjectVersion = "s3:DeleteObjectVersion"
	ListBucket          = "s3:ListBucket"
	CreateBucket        = "s3:CreateBucket"
	DeleteBucket        = "s3:DeleteBucket"
	Administrate        = iam.Administrate

	getObjectVersion = "s3:GetObjectVersion"
	putBucketACL     = "s3:PutBucketAcl"
)

// Grant is what a credential allows at one moment. It is not changed once it was returned.
type Grant struct {
	// User is checked against access policies, and acts on files with its own uid. nil: Role decides.
	User *iam.Identity
	// Role is that of a token, a share link or an export. They act on files as the door says.
	Role Role
	// Within refuses other volumes with fsapi.Access; "" is the default volume. nil: all are allowed.
	Within func(volume string) error
	// Dir limits the grant to one inode and what is below it, wherever it is moved. It needs a
	// Within that allows a single volume. 0: no limit.
	Dir fsapi.Ino
	// Origin names the token or user for what must end with it, such as a share link or a lock. It is no
	// secret, and no later token or user has the same. Empty: nothing that can be revoked.
	Origin string
	// Issuer is what a key, share, token or link records that is made with the grant.
	Issuer iam.Issuer
}

// Confined reports whether decisions depend on paths. Such a grant does not reach snapshots, the
// trash or noncurrent versions, where the same bytes have other paths.
func (g *Grant) Confined() bool { return g.User != nil || g.Dir != 0 }

// Administers reports whether the grant may administer the server.
func (g *Grant) Administers() bool {
	if g.User != nil {
		return g.User.May(&iam.Request{Action: Administrate}, nil, false) == nil
	}
	return g.Role == RoleAdmin
}

// Credential returns what a token, key, link or session allows now, or fsapi.Unauthorized once it
// was revoked or has expired. It is called for every operation, concurrently, and does no I/O.
type Credential func() (*Grant, error)

// Fixed is a credential that is never revoked, such as that of the local socket.
func Fixed(g Grant) Credential { return func() (*Grant, error) { return &g, nil } }

// Tokens authenticates bearer tokens.
type Tokens interface {
	// Authenticate fails with fsapi.Unauthorized for an unknown token, in the same time for each.
	Authenticate(ctx context.Context, token string) (Credential, error)
}

// Principal is who makes a request or holds a connection. A door authenticates, makes one, and
// leaves all decisions to package access. It is not changed once it is in use.
type Principal struct {
	Credential Credential
	// Conditions are what policies may ask about the request, as in iam.Request.Context.
	Conditions map[string][]string
	// PreviousVersions lets a user's mount for Samba reach the snapshots: see ShowSnapshots.
	PreviousVersions bool
}

// cred is c as the grant may act on files.
func (g *Grant) cred(c *fsapi.Cred) *fsapi.Cred {
	out := *cmp.Or(c, fsapi.Root)
	if u := g.User; u != nil {
		out.Uid, out.Gid, out.Groups, out.KernelChecked = u.Cred.Uid, u.Cred.Gid, u.Cred.Groups, false
		out.Account = u.AccountNumber()
	}
	out.Unprivileged = out.Unprivileged || !g.Administers()
	return &out
}
