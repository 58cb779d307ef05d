package httpdoor

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/vfs"
)

// Network is what the HTTP doors of one server share. It is not changed once it is in use.
type Network struct {
	// Proxies are the addresses whose X-Forwarded-For and X-Forwarded-Proto are believed.
	Proxies []netip.Prefix
	// IsOwn reports whether a host name, in lower case, is one of this server's. nil: none is.
	IsOwn func(name string) bool
	// Bodies bounds the memory of request bodies. nil: only each single one is bounded.
	Bodies *Budget
}

// Listener is a listener that tells Serve its Network.
type Listener struct {
	net.Listener
	Network *Network
	// Passed, if set, brings the connections of PassOn from trusted servers. Serve owns it.
	Passed net.Listener
	// Front, if set, makes the handler of a server that answers only the requests for which anywhere holds.
	Front func(own http.Handler, anywhere func(*http.Request) bool) http.Handler
}

// Close implements net.Listener.
func (l Listener) Close() error {
	if l.Passed != nil {
		_ = l.Passed.Close() // a gate, whose Close cannot fail
	}
	return l.Listener.Close()
}

// Forwarded is a connection that another node of the cluster accepted. That node's trusted proxies
// apply to it, since 127.0.0.1 there is not 127.0.0.1 here.
type Forwarded interface{ Proxies() []netip.Prefix }

// proxiesKey is where a connection's context has its trusted proxies.
type proxiesKey struct{}

func (n *Network) withProxies(ctx context.Context, c net.Conn) context.Context {
	proxies := n.Proxies
	if f, ok := Accepted(c).(Forwarded); ok {
		proxies = f.Proxies()
	}
	if len(proxies) == 0 {
		return ctx
	}
	return context.WithValue(ctx, proxiesKey{}, proxies)
}

// exchange is the state of one request that Serve keeps. Only the handler's goroutine uses it.
type exchange struct {
	*Network
	w         http.ResponseWriter
	units     int  // taken from Bodies
	overdrawn bool // has the overdraft of Bodies
	remote    bool // the server has a Listener.Front
}

type exchangeKey struct{}

// exchangeOf is nil for a handler that runs without Serve.
func exchangeOf(ctx context.Context) *exchange {
	x, _ := ctx.Value(exchangeKey{}).(*exchange)
	return x
}

// handler gives next requests that name their real client, also in RemoteAddr and vfs.Caller.
func (n *Network) handler(door string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := &exchange{Network: n, w: w}
		defer x.release()
		ctx, remote := context.WithValue(r.Context(), exchangeKey{}, x), r.RemoteAddr
		if proxies, ok := ctx.Value(proxiesKey{}).([]netip.Prefix); ok {
			if from, secure, ok := behind(proxies, r); ok {
				at := netip.AddrPortFrom(from, 0)
				ctx = context.WithValue(ctx, peerKey{}, Peer{Address: from.String(), TLS: secure})
				ctx, remote = vfs.WithCaller(ctx, vfs.Caller{Door: door, Address: vfs.AddressOf(at)}), at.String()
			}
		}
		r = r.WithContext(ctx)
		r.RemoteAddr = remote
		next.ServeHTTP(w, r)
	})
}

// Trusts reports whether an address is one of the proxies.
func Trusts(proxies []netip.Prefix, a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	return slices.ContainsFunc(proxies, func(p netip.Prefix) bool { return p.Contains(a) })
}

// behind finds the client of a request that comes from a trusted proxy. Each proxy appends the
// address it saw, so the list is read from its end: what precedes the first untrusted address was
// written by the client.
func behind(proxies []netip.Prefix, r *http.Request) (from netip.Addr, secure, ok bool) {
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || !Trusts(proxies, peer.Addr()) {
		return from, false, false
	}
	from = peer.Addr().Unmap()
	list, hops := strings.Join(r.Header.Values("X-Forwarded-For"), ","), 0
	for ; list != "" && Trusts(proxies, from); hops++ {
		var last string
		list, last = cutLast(list)
		from = parseHop(last)
	}
	secure = r.TLS != nil
	schemes := strings.Join(r.Header.Values("X-Forwarded-Proto"), ",")
	for i := 0; schemes != "" && i < max(hops, 1); i++ {
		var last string
		schemes, last = cutLast(schemes)
		secure = strings.EqualFold(last, "https")
	}
	return from, secure, true
}

func cutLast(list string) (rest, last string) {
	i := strings.LastIndexByte(list, ',')
	return list[:max(i, 0)], strings.TrimSpace(list[i+1:])
}

// parseHop reads an address with or without a port. Anything else is 0.0.0.0, and not the proxy's
// own address, which may have more rights.
func parseHop(text string) netip.Addr {
	a, err := netip.ParseAddr(text)
	if err != nil {
		at, err := netip.ParseAddrPort(text)
		if err != nil {
			return netip.IPv4Unspecified()
		}
		a = at.Addr()
	}
	return a.Unmap().WithZone("")
}

// KnownHost reports whether a request names this server in its Host header. Routes without
// credentials ask before they tell anything: a web page can point a name of its own at this
// server's address and then read the answers (DNS rebinding). It cannot do so with an address, or
// with a name without a dot.
func KnownHost(r *http.Request) bool {
	name := r.Host
	if host, _, err := net.SplitHostPort(name); err == nil {
		name = host
	}
	name = strings.ToLower(strings.Trim(name, "[]"))
	if _, err := netip.ParseAddr(name); err == nil || !strings.Contains(name, ".") {
		return true
	}
	x := exchangeOf(r.Context())
	return x == nil || x.IsOwn != nil && x.IsOwn(strings.TrimSuffix(name, "."))
}
