package paired

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/ops/grants"
)

// Grants is the part of grants.Registry that devices need.
type Grants interface {
	MadeWith() map[string][]api.Grant
	Revoke(context.Context, grants.Revocation) (api.Revoked, error)
}

// Options of New. The functions are called for each request.
type Options struct {
	Store       string // the store's id
	DefaultUser string // owns the device if the caller is a token and names no user
	Users       *iam.Table
	Grants      Grants
	Clock       clock.Clock
	Config      func() *config.Config
	// REST and WebDAV return the URLs of these doors, without a path and the best first; nil: the door is off.
	REST, WebDAV func() []string
	// Trust is certs.Set.Trust.
	Trust    func(ctx context.Context, section string) (authority []byte, names []string, err error)
	Cluster  func() (api.Cluster, error) // fails if the server is not in a cluster
	Sessions func() *session.Server      // nil: there are none
	Publish  func(context.Context) error // as in rest.Options
	Rewind   func(context.Context) (api.Rewind, error)
}

// API serves the REST routes for devices. It is safe for concurrent use.
type API struct {
	o       Options
	pending *pairing.Pending
	adding  sync.Mutex // keeps maxDevices exact
}

// New returns an API without pending codes. It does no I/O.
func New(o Options) *API { return &API{o: o, pending: pairing.NewPending(o.Clock)} }

// Endpoints returns the routes.
func (a *API) Endpoints() []rest.Endpoint {
	const admin, open = rest.RoleAdmin, rest.RoleNone
	return []rest.Endpoint{
		rest.JSON(apiv1.CreatePairingCode, admin, a.createCode).AllowUsers(),
		rest.JSON(apiv1.ServerIdentity, open, a.identity),
		rest.JSON(apiv1.RedeemPairingCode, open, a.redeem).WithAuth(a.admit),
		rest.JSON(apiv1.ListPaired, admin, a.list).AllowUsers(),
		rest.JSON(apiv1.ServerAddresses, admin, a.addresses).AllowUsers(),
		rest.JSON(apiv1.LastRewind, admin, a.lastRewind).AllowUsers(),
		rest.JSON(apiv1.CreateAppPassword, admin, a.createAppPassword).AllowUsers(),
		rest.JSON(apiv1.RevokePaired, admin, a.revoke).AllowUsers(),
	}
}

// Limits of devices.
const (
	maxName    = 64  // characters
	maxDevices = 100 // of one user
)

// targetUser returns the user whose devices the caller asks for and may manage. "" means all users.
func (a *API) targetUser(ctx context.Context, named string) (string, error) {
	named = a.o.Users.Find(named)
	if rest.IsAdmin(ctx) {
		return named, nil
	}
	user, err := rest.TargetUser(ctx, named)
	if err != nil {
		return "", err
	}
	if rest.UserOf(ctx).LimitedKey() {
		return "", fsapi.Errorf(fsapi.Access, "an app password for files, or a key with its own policy, does not manage devices: sign in with your password")
	}
	if _, err := a.o.Users.ByOrigin(rest.UserOf(ctx).Origin()); err != nil { // a guest may have the name of a user
		return "", fsapi.Errorf(fsapi.Access, "devices belong to users of this server: ask an administrator to add you")
	}
	return user, nil
}

// owner checks that the caller may add a device, and returns the user who will own it.
func (a *API) owner(ctx context.Context, named string) (string, error) {
	user, err := a.targetUser(ctx, named)
	if err != nil {
		return "", err
	}
	if own := rest.UserOf(ctx); own != nil {
		if !own.Expires.IsZero() && !rest.IsAdmin(ctx) {
			return "", fsapi.Errorf(fsapi.Access, "you signed in with credentials that expire, and a device does not: ask an administrator to add it")
		}
		if own.Key != "" && !rest.IsAdmin(ctx) && !a.isComputer(own) { // else the new key would outlive that of a program
			return "", fsapi.Errorf(fsapi.Access,
				"an access key or app password cannot add devices: "+
					"sign in with your password, use a connected computer, or ask an administrator")
		}
		user = cmp.Or(user, own.Name)
	}
	user = cmp.Or(user, a.o.DefaultUser)
	return user, fsapi.InField("user", a.mayAdd(user))
}

// isComputer reports whether a user has signed in with the key of a paired computer.
func (a *API) isComputer(who *iam.Identity) bool {
	return slices.ContainsFunc(a.devices(who.Name), func(d api.PairedDevice) bool { return d.ID == who.Key && d.Kind == api.DeviceComputer })
}

// mayAdd fails if the user is missing, is disabled, or has maxDevices already.
func (a *API) mayAdd(user string) error {
	switch u, err := a.o.Users.User(user); {
	case err != nil:
		return err
	case u.Disabled:
		return fsapi.Errorf(fsapi.Access, "the user %s is disabled: enable them first", user)
	case len(a.devices(user)) >= maxDevices:
		return fsapi.Errorf(fsapi.Invalid, "%s has %d devices, which is the limit: revoke one first ('strake client list' shows them)", user, maxDevices)
	}
	return nil
}

func checkName(name string) error {
	visible := strings.NewReplacer("\u200c", "", "\u200d", "").Replace(name) // Persian and Indic spelling needs these joiners
	if n := utf8.RuneCountInString(name); strings.TrimSpace(visible) == "" || n > maxName || inert.Line(visible) != visible {
		return fsapi.InField("name", fsapi.Errorf(fsapi.Invalid, "name the device with 1 to %d printable characters, such as \"Anna's phone\"", maxName))
	}
	return nil
}

// add creates the access key of a device. If k.Secret is empty, one is generated.
func (a *API) add(ctx context.Context, k iam.AccessKey) (iam.AccessKey, error) {
	a.adding.Lock()
	defer a.adding.Unlock()
	if err := a.mayAdd(k.User); err != nil {
		return k, err
	}
	return a.o.Users.CreateKey(ctx, k)
}

func describe(k *iam.AccessKey) api.PairedDevice {
	return api.PairedDevice{ID: k.ID, User: k.User, Name: k.Note, Kind: k.Device, Created: k.Created, Disabled: k.Disabled, FilesOnly: k.Policy != ""}
}

// devices returns the devices of a user, or of all users if user is empty.
func (a *API) devices(user string) []api.PairedDevice {
	list := []api.PairedDevice{}
	for _, k := range a.o.Users.Keys(user) {
		if k.Device != "" {
			k.Disabled = k.Disabled || a.o.Users.Issuers().Check(k.Self, k.User) != nil
			list = append(list, describe(&k))
		}
	}
	slices.SortFunc(list, func(a, b api.PairedDevice) int {
		return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Name, b.Name), a.Created.Compare(b.Created))
	})
	return list
}

func (a *API) list(ctx context.Context, req api.PairedDevicesReq) (api.PairedDevices, error) {
	user, err := a.targetUser(ctx, req.User)
	if err == nil && user != "" {
		_, err = a.o.Users.User(user)
	}
	if err != nil {
		return api.PairedDevices{}, err
	}
	mounted := map[string]bool{}
	if srv := a.o.Sessions(); srv != nil {
		for _, m := range srv.Mounts() {
			mounted[m.AccessKeyID] = mounted[m.AccessKeyID] || m.SilentFor == 0
		}
	}
	list, made := a.devices(user), a.o.Grants.MadeWith()
	for i := range list {
		list[i].Mounted, list[i].Made = mounted[list[i].ID], made[list[i].ID]
	}
	return api.PairedDevices{Devices: list}, nil
}

func (a *API) revoke(ctx context.Context, req api.PairedRevoke) (api.PairedDevice, error) {
	user, err := a.targetUser(ctx, req.User)
	if err != nil {
		return api.PairedDevice{}, err
	}
	d, err := find(a.devices(user), req.Name)
	if err != nil {
		return d, err
	}
	audit.Note(ctx, func(e *audit.Event) { e.Resource = d.User + " " + d.Name + " " + d.ID })
	done, err := a.o.Grants.Revoke(ctx, grants.Revocation{Of: grants.Key(d.ID), Keep: req.Keep, Change: func() error { return a.o.Users.DeleteKey(ctx, d.ID) }})
	d.Ended = done.Ended
	return d, err
}

// find returns the device whose id is name, or else the only device with that name.
func find(all []api.PairedDevice, name string) (found api.PairedDevice, err error) {
	var same []string
	for _, d := range all {
		if d.ID == name {
			return d, nil
		}
		if namekey.Normal(d.Name) == namekey.Normal(name) {
			found, same = d, append(same, d.ID+" of "+d.User)
		}
	}
	switch len(same) {
	case 0:
		return found, fsapi.Errorf(fsapi.NotExist, "there is no paired device %q ('strake client list' shows them)", name)
	case 1:
		return found, nil
	}
	return api.PairedDevice{}, fsapi.Errorf(fsapi.Invalid, "several devices are named %q: give the id of one (%s)", name, strings.Join(same, ", "))
}
