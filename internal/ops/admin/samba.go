package admin

import (
	"context"
	"net"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
)

// sambaAdmin serves 'strake samba'. Its routes disclose password hashes and act as any user, so they are
// available only on the local socket.
type sambaAdmin struct{ users *iam.Table }

// sambaUserKey is the context key of the principal on whose behalf a mount acts.
type sambaUserKey struct{}

// SambaEndpoints returns the routes of 'strake samba'. serve takes over the connection of a mount.
func SambaEndpoints(users *iam.Table, serve func(ctx context.Context, conn net.Conn, who *access.Principal, readOnly bool)) []rest.Endpoint {
	h := sambaAdmin{users}
	mount := func(ctx context.Context, conn net.Conn) error {
		serve(ctx, conn, ctx.Value(sambaUserKey{}).(*access.Principal), false)
		return nil
	}
	return []rest.Endpoint{
		rest.JSON(apiv1.ListSambaUsers, rest.RoleAdmin, h.list).WithAuth(socketOnly),
		rest.JSON(apiv1.SetSamba, rest.RoleAdmin, h.set).WithAuth(socketOnly),
		rest.Upgrade(apiv1.SambaSession, rest.RoleAdmin, api.SessionProtocol, mount).WithAuth(h.asUser).WithAuth(socketOnly),
		rest.Upgrade(apiv1.TimeMachineSession, rest.RoleAdmin, api.SessionProtocol, mount).WithAuth(h.forTimeMachine).WithAuth(socketOnly),
	}
}

// socketOnly refuses tokens, users and browsers. It checks the headers too, because a session from a sign-in link
// has an empty Origin, like a caller on the socket.
func socketOnly(r *http.Request) (context.Context, error) {
	g, err := rest.PrincipalOf(r.Context()).Credential()
	if err == nil && (g.Origin != "" || r.Header.Get("Cookie") != "" || r.Header.Get("Authorization") != "") {
		err = fsapi.Errorf(fsapi.Access, "this is for strake samba on the server's machine, and takes no token or password")
	}
	return r.Context(), err
}

func (h sambaAdmin) asUser(r *http.Request) (context.Context, error) {
	id, err := h.users.ByOrigin(r.PathValue("path"))
	if err != nil {
		return nil, err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.Resource = id.Name })
	return context.WithValue(r.Context(), sambaUserKey{}, access.SambaPrincipal(h.users, id)), nil
}

// forTimeMachine confines a mount to the user's backup volume. The access lasts as long as the user may sign in.
func (h sambaAdmin) forTimeMachine(r *http.Request) (context.Context, error) {
	id, err := h.users.ByOrigin(r.PathValue("path"))
	if err != nil {
		return nil, err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.Resource = id.Name })
	user := api.SambaUser{Name: id.Name, ID: id.Origin()}
	owner, err := id.InVolume(user.TimeMachineVolume())
	if err != nil {
		return nil, err
	}
	grant, signedIn := &access.Grant{User: owner, Origin: user.ID, Issuer: id.Issuer()}, access.UserCredential(h.users, id)
	who := &access.Principal{Credential: func() (*access.Grant, error) {
		if _, err := signedIn(); err != nil {
			return nil, err
		}
		return grant, nil
	}}
	return context.WithValue(r.Context(), sambaUserKey{}, who), nil
}

func (h sambaAdmin) list(context.Context, api.Empty) (api.SambaUsers, error) {
	users, enabled := iam.SMBOf(h.users).Users()
	out := api.SambaUsers{Enabled: enabled, Users: []api.SambaUser{}}
	for _, u := range users {
		out.Users = append(out.Users, api.SambaUser{Name: u.Name, ID: u.Origin, NTHash: u.NTHash, SecondFactor: u.SecondFactor})
	}
	return out, nil
}

func (h sambaAdmin) set(ctx context.Context, req api.SambaSet) (api.SambaUsers, error) {
	if err := iam.SMBOf(h.users).Enable(ctx, req.Enabled); err != nil {
		return api.SambaUsers{}, err
	}
	return h.list(ctx, api.Empty{})
}
