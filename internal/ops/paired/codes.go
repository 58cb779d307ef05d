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

// openAdvice tells the user how to make the doors reachable for devices.
const openAdvice = "an administrator opens it to the network, with HTTPS, in the console's set-up or by 'strake network open'"

// preferredURL returns the URL to show for a door. It fails if the door is off, or if secrets would cross the
// network unencrypted. warning is set if the door is reachable only from this machine.
func preferredURL(door string, urls []string) (u *url.URL, warning string, err error) {
	if len(urls) == 0 {
		return nil, "", fsapi.Errorf(fsapi.NotSupported, "the server's %s door is off: %s", door, openAdvice)
	}
	switch u, err = url.Parse(urls[0]); {
	case err != nil:
		return nil, "", fsapi.Wrap(fsapi.Other, err, "read the address of the "+door+" door")
	case !discovery.IsNonLoopback(u.Host):
		return u, "Only the server's own machine reaches it so far: " + openAdvice + ".", nil
	case u.Scheme != "https":
		return nil, "", fsapi.Errorf(fsapi.NotSupported,
			"the server's %s door has no HTTPS, so others in the network could read a device's secret: %s", door, openAdvice)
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
	at, warning, err := preferredURL("REST", a.o.REST())
	if err != nil {
		return out, err
	}
	id, err := a.identity(ctx, api.Empty{})
	if err != nil {
		return out, err
	}
	code, expires := a.pending.Add(&id, pairing.Offer{User: out.User, Issuer: string(rest.IssuerOf(ctx)), Holds: a.stillOffered(ctx, out.User)})
	out.Code, out.Expires, out.Warning, out.Address = code.Text(), expires, warning, at.Host
	if at.Port() == "7420" { // the default port of strake connect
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

// stillOffered returns the pairing.Offer.Holds for a new code. The code becomes invalid if its creator loses
// the right to make it, or if the user is deleted and the name reused.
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

// clientKey is the context key under which admit passes the client's address to redeem.
type clientKey struct{}

// codeAttempt is the name under which wrong pairing codes are counted.
const codeAttempt = "pairing code"

// admit runs before redeem. It refuses connections that could be overheard, and clients with too many wrong
// codes.
func (a *API) admit(r *http.Request) (context.Context, error) {
	if !httpdoor.Private(r) {
		return nil, fsapi.Errorf(fsapi.Access, "pairing codes are taken over TLS only: %s", openAdvice)
	}
	from := httpdoor.Client(r).Address
	return context.WithValue(r.Context(), clientKey{}, from), a.o.Users.Guard().Admit(iam.Attempt{From: from, Name: codeAttempt})
}

// redeem exchanges the secret of a pairing code for a new access key.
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

func (a *API) lastRewind(ctx context.Context, _ api.Empty) (api.Rewind, error) {
	return a.o.Rewind(ctx)
}

func (a *API) addresses(context.Context, api.Empty) (api.ServerAddresses, error) {
	return api.ServerAddresses{URLs: a.allURLs()}, nil
}

// allURLs returns the REST URLs of this node, then the preferred URL of every other node, then their remaining
// ones. The order matters because a device keeps only a limited number.
func (a *API) allURLs() []string {
	list := append([]string{}, a.o.REST()...)
	cluster, _ := a.o.Cluster() // a single server returns an error and no nodes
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
