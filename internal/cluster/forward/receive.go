package forward

import (
	"crypto/tls"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Receiver is the leader's end of forwarding: it takes the clients that the proxies of other nodes bring.
type Receiver struct {
	Gates  *Gates
	Config *config.Live
	Ready  func() bool                 // false while the server starts or stops
	OwnTLS func() (*tls.Config, error) // with a certificate of the store's own authority
}

// Receive admits a client that the node from forwards, and returns the function that takes its connection.
// fsapi.NoDevice tells the proxy to try again.
func (r *Receiver) Receive(from member.Caller, trusted bool, v *member.ForwardedClient) (enter func(net.Conn), err error) {
	who := nfsClientAt(from.NodeID, v.ClientAddress)
	if err := restrict(from, trusted, v); err != nil {
		return nil, err
	}
	if !r.Ready() {
		return nil, fsapi.Errorf(fsapi.NoDevice, "the leader is starting or stopping")
	}
	g := r.Gates.get(v.Door)
	if g == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "the leader does not listen for this: set %s.listen in its configuration, too, or for all nodes with 'strake config set'", v.Door)
	}
	if x := r.Gates.proxy; v.Door == nfsSection && !trusted && x != nil && !r.Gates.hosted {
		return func(c net.Conn) { x.enterNFS(who, c) }, nil
	}
	secure, err := r.addedTLS(v)
	if err != nil {
		return nil, err
	}
	return func(c net.Conn) {
		if secure != nil {
			c = tls.Server(c, secure)
		}
		if !g.Pass(c) {
			_ = c.Close()
		}
	}, nil
}

// restrict limits what a node may claim about a client that it forwards. A node that is not
// member.Member.Trusted has no keys, and must not reach the files by naming a trusted address.
func restrict(from member.Caller, trusted bool, v *member.ForwardedClient) error {
	if v.Door == SocketPort || strings.HasPrefix(v.Door, NodeGate) {
		if !trusted {
			return fsapi.Errorf(fsapi.Unauthorized, "only nodes with the keys may administer the store")
		}
		return nil
	}
	at, err := netip.ParseAddrPort(v.ClientAddress)
	if err != nil { // a client without an address would count as local
		return fsapi.Errorf(fsapi.Invalid, "%q is not a client address", v.ClientAddress)
	}
	if !trusted {
		v.ClientAddress = net.JoinHostPort(from.Address, strconv.Itoa(int(at.Port())))
		v.Proxies = nil // or a header could name any address
	}
	return nil
}

// addedTLS returns the TLS that the leader adds for a forwarded client, whose node demands more
// than the leader's door does; nil: none is needed. It refuses what it cannot provide.
func (r *Receiver) addedTLS(v *member.ForwardedClient) (*tls.Config, error) {
	want := config.Security(v.Security)
	if have, _ := r.Config.Now().SecurityOf(v.Door); have >= want {
		return nil, nil //nolint:nilnil // the door's own is enough
	}
	if v.UsesStoreCA && isHTTP(v.Door) {
		return r.OwnTLS()
	}
	key := "tls.mode or " + v.Door + ".tls_cert"
	if want == config.ClientCerts {
		key = "nbd.tls_cert and nbd.client_ca"
	}
	return nil, fsapi.Errorf(fsapi.NotPermitted, "this node demands more TLS for %s than the leader offers: set %s for all nodes, with 'strake config set'", v.Door, key)
}
