package paired

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// openAdvice is how an administrator makes the doors fit for devices.
const openAdvice = "an administrator opens it to the network, with HTTPS, in the console's set-up or by 'strake network open'"

// best returns the URL to show for a door. It refuses a door that is off, or to which secrets would travel in the
// clear. warning is set if only this machine reaches it.
func best(door string, urls []string) (u *url.URL, warning string, err error) {
	if len(urls) == 0 {
		return nil, "", fsapi.Errorf(fsapi.NotSupported, "the server's %s door is off: %s", door, openAdvice)
	}
	switch u, err = url.Parse(urls[0]); {
	case err != nil:
		return nil, "", fsapi.Wrap(fsapi.Other, err, "read the address of the "+door+" door")
	case !discovery.Beyond(u.Host):
		return u, "Only the server's own machine reaches it so far: " + openAdvice + ".", nil
	case u.Scheme != "https":
		return nil, "", fsapi.Errorf(fsapi.NotSupported, "the server's %s door has no HTTPS, so others in the network could read a device's secret: %s", door, openAdvice)
	}
	return u, "", nil
}

func (a *API) identity(ctx context.Context, _ api.Empty) (api.ServerIdentity, error) {
	authority, names, err := a.o.Trust(ctx, "rest")
	return api.ServerIdentity{Store: a.o.Store, Authority: string(authority), Names: names}, err
}

func (a *API) createCode(ctx context.Context, req api.PairingCreate) (out api.PairingCode, err error) {
	if out.User, err = a.owner(ctx, req.User); err != nil {
		return out, err
	}
	at, warning, err := best("REST", a.o.REST())
	if err != nil {
		return out, err
	}
	id, err := a.identity(ctx, api.Empty{})
	if err != nil {
		return out, err
	}
	code, expires := a.pending.Add(&id, pairing.Offer{User: out.User, Issuer: string(rest.IssuerOf(ctx)), Holds: a.stillOffered(ctx, out.User)})
	out.Code, out.Expires, out.Warning, out.Address = code.Text(), expires, warning, at.Host
	if at.Port() == "7420" { // which strake connect assumes
		out.Address = at.Hostname()
	}
	out.Command = "strake connect " + out.Code
	if warning != "" || !a.o.Config().Discovery.Announce {
		out.Command += " " + quoted(out.Address)
	}
	return out, nil
}

// quoted protects the brackets of an IPv6 address from a shell.
func quoted(address string) string {
	if strings.HasPrefix(address, "[") {
		return "'" + address + "'"
	}
	return address
}

// stillOffered returns pairing.Offer.Holds for a request: a code ends with its maker's rights, and does not pass to a
// later user of the name.
func (a *API) stillOffered(ctx context.Context, user string) func() error {
	maker, account := rest.PrincipalOf(ctx).Credential, a.o.Users.Account(user)
	return func() error {
		g, err := maker()
		if err != nil {
			return err
		}
		if own := g.User != nil && g.User.Name == user; !own && !g.Administers() || a.o.Users.Account(user) != account {
			return fsapi.Unauthorized
		}
		return nil
	}
}

// clientKey is where the context of a request to redeem has the client's address.
type clientKey struct{}

// codeAttempt is the name under which wrong pairing codes are counted.
const codeAttempt = "pairing code"

// admit refuses requests to redeem that others could read, and clients that guess.
func (a *API) admit(r *http.Request) (context.Context, error) {
	if !httpdoor.Private(r) {
		return nil, fsapi.Errorf(fsapi.Access, "pairing codes are taken over TLS only: %s", openAdvice)
	}
	from := httpdoor.Client(r).Address
	return context.WithValue(r.Context(), clientKey{}, from), a.o.Users.Guard().Admit(iam.Attempt{From: from, Name: codeAttempt})
}

func (a *API) redeem(ctx context.Context, req api.PairingRedeem) (api.Pairing, error) {
	if err := checkName(req.Name); err != nil {
		return api.Pairing{}, err
	}
	offer, err := a.pending.Take(req.Secret)
	if err != nil {
		from, _ := ctx.Value(clientKey{}).(string)
		return api.Pairing{}, a.o.Users.Guard().Failed(ctx, iam.Attempt{From: from, Name: codeAttempt, Secret: req.Secret}, err)
	}
	k, err := a.add(ctx, iam.AccessKey{User: offer.User, Note: req.Name, Device: api.DeviceComputer, Issuer: iam.Issuer(offer.Issuer)})
	if err != nil {
		return api.Pairing{}, err
	}
	audit.Note(ctx, func(e *audit.Event) { e.User, e.Key = k.User, k.ID })
	_ = a.o.Publish(ctx) // the key exists: the device must get it, even if a node learns of it late
	return api.Pairing{Device: describe(&k), Secret: k.Secret, URLs: a.allURLs()}, nil
}

func (a *API) addresses(context.Context, api.Empty) (api.ServerAddresses, error) {
	return api.ServerAddresses{URLs: a.allURLs()}, nil
}

// allURLs are those of the REST door here and on the other nodes. Each node's best one comes before any node's further
// ones, since a device keeps only so many.
func (a *API) allURLs() []string {
	list := append([]string{}, a.o.REST()...)
	cluster, _ := a.o.Cluster() // without one it has no nodes
	var best, further []string
	for i := range cluster.Nodes {
		best, further = append(best, cluster.Nodes[i].HTTP), append(further, cluster.Nodes[i].URLs...)
	}
	for _, at := range slices.Concat(best, further) {
		if at != "" && !slices.Contains(list, at) {
			list = append(list, at)
		}
	}
	return list
}
