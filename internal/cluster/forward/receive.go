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

// Receiver accepts the connections that other nodes forward to the leader or to a Host.
type Receiver struct {
	Gates  *Gates
	Config *config.Live
	Ready  func() bool                 // false while the server starts or stops
	OwnTLS func() (*tls.Config, error) // with a certificate of the store's own authority
}

// Receive checks a client that the node from wants to forward, and returns the function that accepts its
// connection. fsapi.NoDevice tells the proxy to retry.
func (r *Receiver) Receive(from member.Caller, trusted bool, v *member.ForwardedClient) (accept func(net.Conn), err error) {
	client := nfsClientAt(from.NodeID, v.ClientAddress)
	if err := restrict(from, trusted, v); err != nil {
		return nil, err
	}
	if !r.Ready() {
		return nil, fsapi.Errorf(fsapi.NoDevice, "the leader is starting or stopping")
	}
	g := r.Gates.get(v.Door)
	if g == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "the leader does not listen for this: set %s.listen in its configuration, too, "+
			"or for all nodes with 'strake config set'", v.Door)
	}
	if x := r.Gates.proxy; v.Door == nfsSection && !trusted && x != nil && !r.Gates.hosted {
		return func(c net.Conn) { x.acceptForwardedNFS(client, c) }, nil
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

// restrict limits what a node may claim about a forwarded client. An untrusted node has no keys, and must not
// gain access by spoofing an address that an export allows. Its clients therefore get the node's own address,
// and it may not use the administrative gates.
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
		v.Proxies = nil // otherwise a forwarding header could spoof the address
	}
	return nil
}

// addedTLS returns the TLS configuration with which to wrap a forwarded connection, if the forwarding node
// requires more security than the local door provides, and otherwise nil. It fails rather than downgrade the
// connection.
func (r *Receiver) addedTLS(v *member.ForwardedClient) (*tls.Config, error) {
	want := config.Security(v.Security)
	if have, _ := r.Config.Now().SecurityOf(v.Door); have >= want {
		return nil, nil // the door's own is enough
	}
	if v.UsesStoreCA && isHTTP(v.Door) {
		return r.OwnTLS()
	}
	key := "tls.mode or " + v.Door + ".tls_cert"
	if want == config.ClientCerts {
		key = "nbd.tls_cert and nbd.client_ca"
	}
	return nil, fsapi.Errorf(fsapi.NotPermitted, "this node demands more TLS for %s than the leader offers: set %s for all nodes, "+
		"with 'strake config set'", v.Door, key)
}
