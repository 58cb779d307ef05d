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
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Grant is what a token may do.
type Grant = access.Grant

// reach is what an endpoint concerns. One that says nothing concerns the whole server: tokens for single volumes may
// not use it.
type reach uint8

const (
	reachServer reach = iota
	reachVolume       // the volume that a request names, and nothing else
	reachGrant        // what Within lets it, which the endpoint asks itself
)

// InVolume is the endpoint for tokens of single volumes, too: a request concerns nothing but the volume that its field
// Volume names.
func (e Endpoint) InVolume() Endpoint {
	if f, ok := e.Req.FieldByName("Volume"); !ok || f.Type.Kind() != reflect.String {
		panic(fmt.Sprintf("requests of %s %s name no volume", e.Method, e.Path))
	}
	e.reach = reachVolume
	return e
}

// AsGranted is the endpoint for tokens of single volumes, too: it does and tells nothing that Within(ctx) refuses.
func (e Endpoint) AsGranted() Endpoint {
	e.reach = reachGrant
	return e
}

// ThroughView is the endpoint for confined grants, too, such as a token for one directory: it reaches files only through
// an access.View of PrincipalOf(ctx). Every other endpoint refuses them.
func (e Endpoint) ThroughView() Endpoint {
	e.viewed = true
	return e
}

// admits refuses a grant that may not use the endpoint at all, with fsapi.Access.
func (e *Endpoint) admits(g *Grant) error {
	switch {
	case g.User != nil && (g.Administers() || e.members || e.viewed && e.Role < RoleAdmin): // the handler or the view asks the policies
	case g.User != nil:
		return fsapi.Errorf(fsapi.Access, "you may not do this: it is for administrators")
	case g.Role == RoleNone:
		return fsapi.Errorf(fsapi.Access, "you may not do this")
	case g.Role < e.Role && e.Role == RoleAdmin:
		return fsapi.Errorf(fsapi.Access, "this token may not do this: use one that was made with --role admin")
	case g.Role < e.Role:
		return fsapi.Errorf(fsapi.Access, "this token may not do this: use one that was made with --role write")
	}
	if g.Dir != 0 && !e.viewed {
		return fsapi.Errorf(fsapi.Access, "this token is for one directory, and %s %s is not limited to it: use a token that was made without --path", e.Method, e.Path)
	}
	if g.Within != nil && e.reach == reachServer {
		return fsapi.Errorf(fsapi.Access, "this token is for single volumes, and %s %s concerns the whole server: use a token that was made without --volume", e.Method, e.Path)
	}
	return nil
}

// caller is who makes a request.
type caller struct {
	who    *access.Principal
	grant  *Grant        // at its start
	user   *iam.Identity // nil: a token
	reach  reach
	socket bool // see OnSocket
}

type callerKey struct{}

// roleHeader has the caller's role in a request that another group's server answers. It can only lower a role.
const roleHeader = "Strake-Role"

// authorize says who makes a request, if they may use the endpoint.
func (d *Door) authorize(r *http.Request, e *Endpoint, trusted bool) (*caller, error) {
	credential, err := d.authenticate(r, trusted)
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
	if most, err := strconv.ParseUint(r.Header.Get(roleHeader), 10, 8); err == nil {
		credential = mapGrant(credential, func(g Grant) Grant {
			g.Role = min(g.Role, Role(most))
			return g
		})
	}
	g, err := credential()
	if err != nil {
		return nil, err
	}
	who := &access.Principal{Credential: credential}
	if first.User != nil {
		who.Conditions = httpdoor.Conditions(r)
	}
	return &caller{who, g, first.User, e.reach, trusted}, e.admits(g)
}

func (d *Door) authenticate(r *http.Request, trusted bool) (access.Credential, error) {
	if trusted {
		return access.Fixed(Grant{Role: RoleAdmin}), nil
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if scheme == "" && d.o.Pages != nil {
		if p, ok, err := d.o.Pages.Principal(r); err != nil {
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

// callerOf is who makes a request. Outside an endpoint with a role it is somebody without rights.
func callerOf(ctx context.Context) *caller {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c
	}
	return &caller{who: &access.Principal{Credential: access.Fixed(Grant{})}, grant: &Grant{}}
}

// OnSocket reports whether the request of a context came through the socket in the data directory, and so from
// the administrator of a machine of the store.
func OnSocket(ctx context.Context) bool { return callerOf(ctx).socket }

// PrincipalOf is who makes the request of a context; never nil. On the socket it is an administrator.
func PrincipalOf(ctx context.Context) *access.Principal { return callerOf(ctx).who }

// view is a volume as the caller of a request may use it.
func (d *Door) view(ctx context.Context, volume string) (*access.View, error) {
	return d.o.Access.Open(PrincipalOf(ctx), volume)
}

// Within refuses volumes that the token of a request is not for, as Grant has it. Who came without a token may use all.
func Within(ctx context.Context, volume string) error {
	if g := callerOf(ctx).grant; g.Within != nil {
		return g.Within(volume)
	}
	return nil
}

// Bounded reports whether the token of a request is for single volumes.
func Bounded(ctx context.Context) bool { return callerOf(ctx).grant.Within != nil }

// mayAsk refuses a request, a pointer to a struct, about a volume that its token is not for, or that another server
// keeps (goesOn).
func mayAsk(ctx context.Context, req any) error {
	if callerOf(ctx).reach == reachVolume {
		if err := Within(ctx, reflect.ValueOf(req).Elem().FieldByName("Volume").String()); err != nil {
			return err
		}
	}
	return elsewhere(ctx, req)
}
