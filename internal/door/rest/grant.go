package rest

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Grant is what a token may do.
type Grant = access.Grant

// endpointScope is what an endpoint can affect. The default is the whole server, which refuses tokens that are limited
// to some volumes.
type endpointScope uint8

const (
	scopeServer endpointScope = iota
	scopeVolume               // the volume that a request names, and nothing else
	scopeGrant                // the handler calls CheckVolume itself
)

// VolumeScoped opens the endpoint to volume-limited tokens. Its requests must affect only the volume in their Volume field.
func (e Endpoint) VolumeScoped() Endpoint {
	if volumeField(reflect.New(e.Req).Interface()) == nil {
		panic(fmt.Sprintf("requests of %s %s name no volume", e.Method, e.Path))
	}
	e.scope = scopeVolume
	return e
}

// ChecksOwnVolumes opens the endpoint to volume-limited tokens. Its handler must call CheckVolume for every volume that it
// changes or reveals.
func (e Endpoint) ChecksOwnVolumes() Endpoint {
	e.scope = scopeGrant
	return e
}

// AllowConfined opens the endpoint to confined grants, such as a token for one directory. Its handler must reach files
// only through an access.View of PrincipalOf(ctx).
func (e Endpoint) AllowConfined() Endpoint {
	e.allowConfined = true
	return e
}

// checkGrant returns fsapi.Access if a grant may not use the endpoint at all.
func (e *Endpoint) checkGrant(g *Grant) error {
	switch {
	case g.User != nil && (g.Administers() || e.allowUsers || e.allowConfined && e.Role < RoleAdmin):
		// The handler or the view checks the access policies.
	case g.User != nil:
		return fsapi.Errorf(fsapi.Access, "you may not do this: it is for administrators")
	case g.Role == RoleNone:
		return fsapi.Errorf(fsapi.Access, "you may not do this")
	case g.Role < e.Role && e.Role == RoleAdmin:
		return fsapi.Errorf(fsapi.Access, "this token may not do this: use one that was made with --role admin")
	case g.Role < e.Role:
		return fsapi.Errorf(fsapi.Access, "this token may not do this: use one that was made with --role write")
	}
	if g.Dir != 0 && !e.allowConfined {
		return fsapi.Errorf(fsapi.Access,
			"this token is for one directory, and %s %s is not limited to it: use a token that was made without --path", e.Method, e.Path)
	}
	if g.Within != nil && e.scope == scopeServer {
		return fsapi.Errorf(fsapi.Access,
			"this token is for single volumes, and %s %s concerns the whole server: use a token that was made without --volume",
			e.Method, e.Path)
	}
	return nil
}

// caller is the authenticated sender of a request.
type caller struct {
	principal *access.Principal
	grant     *Grant        // as of the start of the request
	user      *iam.Identity // nil: a token
	scope     endpointScope
	socket    bool // see OnSocket
	relayed   bool // see remoteHeader
	// delegatedVolume is the name that access policies have for the request's volume; "" without rightsHeader.
	delegatedVolume string
}

type callerKey struct{}

// roleHeader carries the caller's role in a request that is forwarded to another metadata group. It can only lower a role.
const roleHeader = "Strake-Role"

// remoteHeader marks a request that is forwarded to another metadata group for a caller who is not FromServer.
const remoteHeader = "Strake-Remote"

// authorize authenticates a request and checks that the caller may use the endpoint.
func (d *Door) authorize(r *http.Request, e *Endpoint, onSocket bool) (*caller, error) {
	if rights := r.Header.Get(rightsHeader); onSocket && rights != "" {
		return delegatedCaller(rights, e)
	}
	credential, err := d.authenticate(r, onSocket)
	if err != nil {
		return nil, err
	}
	first, err := credential()
	if err != nil {
		return nil, err
	}
	if first.User != nil {
		credential = mapGrant(credential, asAdministrator)
	}
	if maxRole, err := strconv.ParseUint(r.Header.Get(roleHeader), 10, 8); err == nil {
		credential = mapGrant(credential, func(g Grant) Grant {
			g.Role = min(g.Role, Role(maxRole))
			return g
		})
	}
	g, err := credential()
	if err != nil {
		return nil, err
	}
	principal := &access.Principal{Credential: credential}
	switch {
	case first.User == nil:
	case e.Route == apiv1.PutFile.Route:
		principal.Conditions = httpdoor.UploadConditions(r)
	default:
		principal.Conditions = httpdoor.Conditions(r)
	}
	relayed := r.Header.Get(remoteHeader) != ""
	return &caller{principal: principal, grant: g, user: first.User, scope: e.scope, socket: onSocket, relayed: relayed}, e.checkGrant(g)
}

func (d *Door) authenticate(r *http.Request, onSocket bool) (access.Credential, error) {
	if onSocket {
		return access.Fixed(Grant{Role: RoleAdmin}), nil
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if scheme == "" && d.o.Console != nil {
		if p, ok, err := d.o.Console.Principal(r); err != nil {
			return nil, err
		} else if ok {
			return p.Credential, nil
		}
	}
	if name, secret, ok := r.BasicAuth(); ok && d.o.Users != nil {
		return d.signIn(r, name, secret)
	}
	if !strings.EqualFold(scheme, "Bearer") { // RFC 9110, 11.1
		return nil, fsapi.Errorf(fsapi.Unauthorized, "this needs a token: send Authorization: Bearer TOKEN (strake token create makes one)")
	}
	return d.o.Tokens.Authenticate(r.Context(), strings.TrimSpace(token))
}

func mapGrant(c access.Credential, change func(Grant) Grant) access.Credential {
	return func() (*Grant, error) {
		g, err := c()
		if err != nil {
			return nil, err
		}
		changed := change(*g)
		return &changed, nil
	}
}

// callerOf returns the request's caller. In a RoleNone endpoint that is a caller without rights.
func callerOf(ctx context.Context) *caller {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c
	}
	return &caller{principal: &access.Principal{Credential: access.Fixed(Grant{})}, grant: &Grant{}}
}

// OnSocket reports whether the request of a context came through the socket in the data directory, and so from
// the administrator of a machine of the store.
func OnSocket(ctx context.Context) bool { return callerOf(ctx).socket }

// FromServer reports whether the caller has proved access to a machine of the store: it came through the socket, or
// with a secret that only that machine gives out. No user, token or key that the API makes counts, so a paired device
// cannot obtain this right.
func FromServer(ctx context.Context) bool {
	c := callerOf(ctx)
	return c.grant.Administers() && c.user == nil && c.grant.Origin == "" && !c.relayed
}

// AsServer returns a context for work that the server does on its own authority in the course of a request: FromServer
// holds, no token limits the volumes, and Confirm asks nobody.
func AsServer(ctx context.Context) context.Context {
	g := Grant{Role: RoleAdmin}
	ctx = context.WithValue(ctx, confirmationKey{}, nil)
	return context.WithValue(ctx, callerKey{}, &caller{principal: &access.Principal{Credential: access.Fixed(g)}, grant: &g})
}

// PrincipalOf returns the request's principal, never nil. On the socket it is an administrator.
func PrincipalOf(ctx context.Context) *access.Principal { return callerOf(ctx).principal }

// openView opens a volume with the permissions of the request's caller.
func (d *Door) openView(ctx context.Context, volume string) (*access.View, error) {
	return d.o.Access.Open(PrincipalOf(ctx), volume)
}

// CheckVolume returns an error if the request's token is limited to other volumes.
func CheckVolume(ctx context.Context, volume string) error {
	if g := callerOf(ctx).grant; g.Within != nil {
		return g.Within(volume)
	}
	return nil
}

// VolumeLimited reports whether the request's token is limited to some volumes.
func VolumeLimited(ctx context.Context) bool { return callerOf(ctx).grant.Within != nil }

// checkRequestVolume checks that the token covers the volume in req, a pointer to a struct. It returns a forwardError
// if another metadata group owns the volume.
func checkRequestVolume(ctx context.Context, req any) error {
	if callerOf(ctx).scope == scopeVolume {
		if err := CheckVolume(ctx, *volumeField(req)); err != nil {
			return err
		}
	}
	return checkForward(ctx, req)
}
