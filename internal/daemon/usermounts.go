package daemon

import (
	"context"
	"errors"
	"net"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/rest"
)

// principalKey is the context key for the *access.Principal of a mount request.
type principalKey struct{}

// admitUser returns a hook that authenticates a request's user, and stores the principal in the context.
func admitUser(users *iam.Table) func(*http.Request) (context.Context, error) {
	return func(r *http.Request) (context.Context, error) {
		who, err := signInToMount(r, users)
		return context.WithValue(r.Context(), principalKey{}, who), err
	}
}

// userUpgrades returns the routes for mounts that sign in as a user. serve becomes the owner of each connection.
func userUpgrades(users *iam.Table, serve func(context.Context, net.Conn, *access.Principal, bool)) []rest.Endpoint {
	upgrade := func(readOnly bool) rest.Endpoint {
		return rest.Upgrade(apiv1.UserSessionFor(readOnly), rest.RoleNone, api.SessionProtocol, func(ctx context.Context, conn net.Conn) error {
			serve(ctx, conn, ctx.Value(principalKey{}).(*access.Principal), readOnly)
			return nil
		}).WithAuth(admitUser(users))
	}
	return []rest.Endpoint{upgrade(false), upgrade(true)}
}

// userMountEndpoints returns userUpgrades, and the route from which those mounts learn the nodes' addresses.
func userMountEndpoints(users *iam.Table, cluster func() (api.Cluster, error), serve func(context.Context, net.Conn, *access.Principal, bool)) []rest.Endpoint {
	servers := func(context.Context, api.Empty) (out api.Cluster, err error) {
		all, err := cluster()
		out.Authority = all.Authority
		for i := range all.Nodes {
			out.Nodes = append(out.Nodes, api.ClusterNode{HTTP: all.Nodes[i].HTTP})
		}
		return out, err
	}
	return append(userUpgrades(users, serve),
		rest.JSON(apiv1.UserMountServers, rest.RoleNone, servers).WithAuth(admitUser(users)))
}

// signInToMount authenticates a request by HTTP Basic credentials. Failed attempts are rate-limited.
func signInToMount(r *http.Request, users *iam.Table) (*access.Principal, error) {
	name, secret, ok := r.BasicAuth()
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "this needs a user's name or access key, and the secret: mount with --user and --secret-file")
	}
	if !httpdoor.Private(r) {
		return nil, fsapi.Errorf(fsapi.Access, "secrets are taken over TLS only: set tls.mode on the server, and mount with --server https://HOST:PORT")
	}
	id, err := users.SignIn(r.Context(), name, secret, httpdoor.Client(r).Address)
	if errors.Is(err, fsapi.Unauthorized) {
		err = fsapi.Errorf(fsapi.Unauthorized, "%w: on the server, 'strake access-key create USER' makes a new key", err)
	}
	if err != nil {
		return nil, err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key = id.Name, id.Key })
	return &access.Principal{Credential: access.UserCredential(users, id), Conditions: httpdoor.Conditions(r)}, nil
}
