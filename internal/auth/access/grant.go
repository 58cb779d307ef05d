package access

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Role is the access level of a token. Each role includes the rights of the lower ones.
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

// Grant describes the rights that a credential has at one point in time. It is immutable.
type Grant struct {
	// User is checked against access policies, and acts on files with its own uid. If it is nil, Role applies.
	User *iam.Identity
	// Role is the access level of a token, share link or export. The door chooses the uid for these.
	Role Role
	// Within refuses other volumes with fsapi.Access; "" is the default volume. nil: all are allowed.
	Within func(volume string) error
	// Dir limits the grant to one inode and what is below it, wherever it is moved. It needs a
	// Within that allows a single volume. 0: no limit.
	Dir fsapi.Ino
	// Origin identifies the token or user, for objects that must be revoked with it, such as share links and
	// locks. It is not secret and is never reused. It is empty if the grant cannot be revoked.
	Origin string
	// Issuer is recorded in every key, share, token or link that is created with this grant.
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

// Fixed returns a credential that always yields g, such as that of the local socket.
func Fixed(g Grant) Credential { return func() (*Grant, error) { return &g, nil } }

// Tokens authenticates bearer tokens.
type Tokens interface {
	// Authenticate returns fsapi.Unauthorized for an unknown token. Its timing reveals nothing about tokens.
	Authenticate(ctx context.Context, token string) (Credential, error)
}

// Principal is the authenticated client of a request or connection. A door creates it and leaves all
// authorization to this package. It must not be modified once it is in use.
type Principal struct {
	Credential Credential
	// Conditions holds the request's values for policy condition keys, as in iam.Request.Context.
	Conditions map[string][]string
	// PreviousVersions marks a user's mount for Samba. It reaches the snapshots (see ShowSnapshots), and sets no modes.
	PreviousVersions bool
}

// SambaPrincipal returns the principal of a user's mount for Samba.
func SambaPrincipal(users *iam.Table, user *iam.Identity) *Principal {
	// The client's address is not known, and its connection may be unencrypted.
	return &Principal{
		Credential:       UserCredential(users, user),
		Conditions:       map[string][]string{"aws:securetransport": {"false"}},
		PreviousVersions: true,
	}
}

// cred returns a copy of c with the ids of the grant's user, if it has one. The copy is unprivileged unless the
// grant administers the server. A nil c means root.
func (g *Grant) cred(c *fsapi.Cred) *fsapi.Cred {
	out := *cmp.Or(c, fsapi.Root)
	if u := g.User; u != nil {
		out.Uid, out.Gid, out.Groups, out.KernelChecked = u.Cred.Uid, u.Cred.Gid, u.Cred.Groups, false
		out.Account = u.AccountNumber()
	}
	out.Unprivileged = out.Unprivileged || !g.Administers()
	return &out
}
