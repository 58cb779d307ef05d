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

// Network holds the settings and the budget that a server's HTTP doors share. Do not modify it once in use.
type Network struct {
	// Proxies lists the addresses whose X-Forwarded-For and X-Forwarded-Proto headers are trusted.
	Proxies []netip.Prefix
	// IsOwn reports whether a lower-case host name belongs to this server. If it is nil, no name does.
	IsOwn func(name string) bool
	// Bodies bounds the total memory of request bodies. If it is nil, only the per-request limits apply.
	Bodies *Budget
}

// Listener is a net.Listener with additional configuration for Serve.
type Listener struct {
	net.Listener
	Network *Network
	// Passed, if set, accepts the connections on which trusted nodes forward requests with LeaderProxy. Serve
	// takes ownership of it.
	Passed net.Listener
	// Front is set on a node that is not the leader. It wraps the door's handler, which then serves only the
	// requests for which anywhere returns true.
	Front func(own http.Handler, anywhere func(*http.Request) bool) http.Handler
}

// Close implements net.Listener.
func (l Listener) Close() error {
	if l.Passed != nil {
		_ = l.Passed.Close() // an in-process listener, whose Close cannot fail
	}
	return l.Listener.Close()
}

// Forwarded is a connection that another node of the cluster accepted. That node's trusted proxies
// apply to it, since 127.0.0.1 there is not 127.0.0.1 here.
type Forwarded interface{ Proxies() []netip.Prefix }

// proxiesKey is the context key for a connection's trusted proxies.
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

// exchangeOf returns the request's exchange, or nil for a handler that runs without Serve.
func exchangeOf(ctx context.Context) *exchange {
	x, _ := ctx.Value(exchangeKey{}).(*exchange)
	return x
}

// handler attaches an exchange to each request. For a request from a trusted proxy, it also puts the original
// client into Peer, RemoteAddr and vfs.Caller.
func (n *Network) handler(door string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := &exchange{Network: n, w: w}
		defer x.release()
		ctx, remote := context.WithValue(r.Context(), exchangeKey{}, x), r.RemoteAddr
		if proxies, ok := ctx.Value(proxiesKey{}).([]netip.Prefix); ok {
			if from, secure, ok := clientBehindProxy(proxies, r); ok {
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

// clientBehindProxy returns the original client of a request from a trusted proxy. Each proxy appends its peer
// to X-Forwarded-For, so the list is read backwards up to the first untrusted address. Earlier entries could be
// forged by the client.
func clientBehindProxy(proxies []netip.Prefix, r *http.Request) (from netip.Addr, secure, ok bool) {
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

// parseHop parses an address with an optional port. Invalid text yields 0.0.0.0 rather than the proxy's own
// address, which may be more privileged.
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

// KnownHost reports whether the Host header names this server. Unauthenticated routes must check it, because a
// web page can point its own domain at this server's address and read the responses (DNS rebinding). IP
// addresses and names without a dot cannot be used that way, and are always accepted.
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
