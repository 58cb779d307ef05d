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

// ForMembers is the endpoint for every user who signed in, too; its role then applies to tokens only. The handler
// must limit a member to their own things: see UserOf, Whose and PrincipalOf. A member's request is never passed to
// another metadata group, and one that changes something is answered when the change holds on all nodes.
func (e Endpoint) ForMembers() Endpoint {
	e.members = true
	return e
}

// UserOf is the user who makes the request of a context, as at its start, whether a member or an administrator.
// nil for a token and on the socket. A guest from an OIDC issuer has no record in the table of users.
func UserOf(ctx context.Context) *iam.Identity { return callerOf(ctx).user }

// Administers reports whether an administrator makes the request of a context.
func Administers(ctx context.Context) bool { return callerOf(ctx).grant.Administers() }

// Member reports whether a user who is no administrator makes the request of a context.
func Member(ctx context.Context) bool { return callerOf(ctx).grant.User != nil }

// Whose is the user whom a request is about: named, or the caller if that is empty. fsapi.Access unless an
// administrator names somebody else, fsapi.Invalid if a token names nobody.
func Whose(ctx context.Context, named string) (string, error) {
	switch own := UserOf(ctx); {
	case own != nil && (named == "" || named == own.Name):
		return own.Name, nil
	case !Administers(ctx):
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
	who, err := d.o.Users.SignIn(r.Context(), name, secret, httpdoor.Client(r).Address)
	if err != nil {
		return nil, err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key = who.Name, who.Key })
	return access.UserCredential(d.o.Users, who), nil
}

// asAdministrator gives a user who administers the rights of an administrator's token, who browses snapshots too.
func asAdministrator(g Grant) Grant {
	if g.User != nil && g.Administers() {
		return Grant{Role: RoleAdmin, Origin: g.Origin}
	}
	return g
}
