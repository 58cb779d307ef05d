package webdav

import (
	"errors"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// errNeedsTLS refuses authentication over an unencrypted network connection.
var errNeedsTLS = fsapi.Errorf(fsapi.NotPermitted, "this server takes passwords and tokens from other machines over TLS only: "+
	"set tls.mode in the server's configuration (docs/guides/outside.md), and use https")

// cred is passed to every vfs call and identifies only the door. access.View fills in a user's uid and gids. A
// bearer token acts as root on files, as it does in the REST door.
var cred = &fsapi.Cred{Door: fsapi.ParseDoor(doorName)}

// caller is the sender of a request: a user, the holder of a bearer token, or an anonymous client.
type caller struct {
	principal *access.Principal
	grant     *access.Grant // at the start of the request
}

// name returns the identity that decides lock ownership. It is stored in lock records.
func (c *caller) name() string {
	if u := c.grant.User; u != nil {
		return "user " + u.Account()
	}
	return "token " + c.grant.Origin
}

func (c *caller) anonymous() bool { return c.grant.User != nil && c.grant.User.Name == "" }

// signIn authenticates r. A request without an Authorization header is anonymous.
func (d *Door) signIn(r *http.Request) (*caller, error) {
	credential, err := d.authenticate(r)
	if err != nil {
		return nil, err
	}
	g, err := credential()
	if err != nil {
		return nil, err
	}
	return &caller{&access.Principal{Credential: credential, Conditions: httpdoor.UploadConditions(r)}, g}, nil
}

func (d *Door) authenticate(r *http.Request) (access.Credential, error) {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if scheme == "" {
		return access.UserCredential(d.o.Users, iam.Nobody()), nil
	}
	if !httpdoor.Private(r) {
		return nil, errNeedsTLS
	}
	switch strings.ToLower(scheme) { // RFC 9110, 11.1
	case "basic":
		return d.basic(r)
	case "bearer":
		return d.o.Tokens.Authenticate(r.Context(), strings.TrimSpace(secret))
	}
	return nil, fsapi.Errorf(fsapi.Unauthorized, "sign in with a user and secret (Basic) or a token (Bearer), not with %s", scheme)
}

func (d *Door) basic(r *http.Request) (access.Credential, error) {
	name, secret, ok := r.BasicAuth()
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the Authorization header is not understood")
	}
	who, err := d.o.Users.SignIn(r.Context(), name, secret, audit.ClientAddress(r))
	if errors.Is(err, fsapi.Busy) {
		return nil, &statusError{status: http.StatusTooManyRequests, err: err}
	}
	if err != nil {
		return nil, err
	}
	return access.UserCredential(d.o.Users, who), nil
}
