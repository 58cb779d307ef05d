package api

// GrantKind is the mechanism through which a Grant gives access.
type GrantKind string

// The kinds of grants.
const (
	GrantUser     GrantKind = "user"         // a user, by policies or as the owner of a bucket
	GrantShare    GrantKind = "share"        // a shared folder
	GrantLink     GrantKind = "link"         // a link for people without an account
	GrantComputer GrantKind = DeviceComputer // a paired computer
	GrantApp      GrantKind = DeviceApp      // an app password
	GrantKey      GrantKind = "key"          // any other access key
	GrantToken    GrantKind = "token"
	GrantPublic   GrantKind = "public"    // everybody, by a bucket's policy or ACL
	GrantProvider GrantKind = "provider"  // people who sign in with the OpenID Connect provider
	GrantExport   GrantKind = "export"    // clients of NFS and 9P
	GrantHardLink GrantKind = "hard-link" // users with access to another hard link of the file
)

// Grant describes one access right and its origin.
type Grant struct {
	Kind GrantKind `json:"kind"`
	ID   string    `json:"id,omitempty"`   // of a key or a link
	Name string    `json:"name,omitempty"` // of a user, device or token; the recipient of a share; the clients of an export
	User string    `json:"user,omitempty"` // the owner of a key or link, or the member who created a share
	// Volume and Path are the target of a share, a link, an export or a token that is limited to a directory.
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path,omitempty"`
	Access string `json:"access,omitempty" doc:"read, write, upload (write only), or partly (below the path, or under conditions)."`
	Why    string `json:"why,omitempty" doc:"For people: the policy that allows it, or the credential that made it."`
}

// Grants lists the grants that give access to a path or to its descendants.
type Grants struct {
	Volume string  `json:"volume"`
	Path   string  `json:"path"`
	Grants []Grant `json:"grants"`
}

// Revoke names a token, an access key or a user to delete.
type Revoke struct {
	Name string `json:"name"`
	Keep bool   `json:"keep,omitempty" doc:"What was made with it keeps working, as if the caller had made it. Not after a theft."`
}

// Revoked is the response to a change that may revoke rights.
type Revoked struct {
	Ended []Grant `json:"ended,omitempty"` // the other rights that no longer work
}

// MadeWithReq asks for the grants that were created by a user, or with an access key (given by its id) or a token.
type MadeWithReq struct {
	User  string `json:"user,omitempty"`
	Key   string `json:"key,omitempty"`
	Token string `json:"token,omitempty"`
}
