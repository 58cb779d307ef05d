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

// errPlain refuses secrets that others could read on the way.
var errPlain = fsapi.Errorf(fsapi.NotPermitted, "this server takes passwords and tokens from other machines over TLS only: set tls.mode in the server's configuration (docs/guides/outside.md), and use https")

// cred names this door. The view puts a user's ids in; a token is root on files, as at the REST door.
var cred = &fsapi.Cred{Door: fsapi.ParseDoor(doorName)}

// caller is who makes a request: a user, or who has a bearer token.
type caller struct {
	principal *access.Principal
	grant     *access.Grant // at the start of the request
}

// name tells the owners of locks apart.
func (c *caller) name() string {
	if u := c.grant.User; u != nil {
		return "user " + u.Account()
	}
	return "token " + c.grant.Origin
}

func (c *caller) anonymous() bool { return c.grant.User != nil && c.grant.User.Name == "" }

// signIn says who makes a request.
func (d *Door) signIn(r *http.Request) (*caller, error) {
	credential, err := d.authenticate(r)
	if err != nil {
		return nil, err
	}
	g, err := credential()
	if err != nil {
		return nil, err
	}
	return &caller{&access.Principal{Credential: credential, Conditions: httpdoor.Conditions(r)}, g}, nil
}

func (d *Door) authenticate(r *http.Request) (access.Credential, error) {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if scheme == "" {
		return access.UserCredential(d.o.Users, iam.Nobody()), nil
	}
	if !httpdoor.Private(r) {
		return nil, errPlain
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
		return nil, &refusal{status: http.StatusTooManyRequests, err: err}
	}
	if err != nil {
		return nil, err
	}
	return access.UserCredential(d.o.Users, who), nil
}
