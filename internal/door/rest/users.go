package rest

import (
	"context"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// AllowUsers opens the endpoint to every signed-in user; its role then applies only to tokens. The handler must
// limit non-administrators to their own resources: see UserOf, TargetUser and PrincipalOf. Without
// ForwardsUsers, their requests are not forwarded to another metadata group. The reply to a change waits until
// all nodes have it.
func (e Endpoint) AllowUsers() Endpoint {
	e.allowUsers = true
	return e
}

// UserOf returns the signed-in user as of the start of the request, or nil for a token and on the socket. A guest from
// an OIDC issuer has no record in the user table.
func UserOf(ctx context.Context) *iam.Identity { return callerOf(ctx).user }

// IssuerOf returns the issuer to record in a credential or share that the caller creates.
func IssuerOf(ctx context.Context) iam.Issuer { return callerOf(ctx).grant.Issuer }

// IsAdmin reports whether the caller is an administrator.
func IsAdmin(ctx context.Context) bool { return callerOf(ctx).grant.Administers() }

// IsNonAdminUser reports whether the caller is a user who is not an administrator.
func IsNonAdminUser(ctx context.Context) bool { return callerOf(ctx).grant.User != nil }

// TargetUser returns the user that a request applies to: named, or the caller if named is empty. It returns
// fsapi.Access if a non-administrator names another user, and fsapi.Invalid if a token names none.
func TargetUser(ctx context.Context, named string) (string, error) {
	switch own := UserOf(ctx); {
	case own != nil && (named == "" || named == own.Name):
		return own.Name, nil
	case !IsAdmin(ctx):
		return "", fsapi.Errorf(fsapi.Access, "only an administrator may do this for somebody else")
	case named == "":
		return "", fsapi.Errorf(fsapi.Invalid, "say which user this is for ('strake user list' shows them)")
	}
	return named, nil
}

// signIn authenticates a request with a user's name or access key, and the password or secret.
func (d *Door) signIn(r *http.Request, name, secret string) (access.Credential, error) {
	if !httpdoor.Private(r) {
		return nil, fsapi.Errorf(fsapi.Access, "passwords and secrets are taken over TLS only: use https")
	}
	identity, err := d.o.Users.SignIn(r.Context(), name, secret, httpdoor.Client(r).Address)
	if err != nil {
		return nil, err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key = identity.Name, identity.Key })
	return access.UserCredential(d.o.Users, identity), nil
}

// asAdministrator gives an administrating user the grant of an admin token, which can also browse snapshots.
func asAdministrator(g Grant) Grant {
	if g.User != nil && g.Administers() {
		return Grant{Role: RoleAdmin, Origin: g.Origin, Issuer: g.Issuer}
	}
	return g
}
