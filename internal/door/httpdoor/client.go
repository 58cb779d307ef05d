package httpdoor

import (
	"net/http"
	"net/netip"
	"strconv"
)

// Peer is the client of a request. Behind a trusted proxy it is the proxy's client.
type Peer struct {
	Address string // without a port; "" or "@" on a Unix socket
	TLS     bool   // the client used TLS
}

// peerKey is the context key for the Peer that a trusted proxy reported.
type peerKey struct{}

// Client returns the client of a request. Doors use it in place of RemoteAddr and TLS.
func Client(r *http.Request) Peer {
	if p, ok := r.Context().Value(peerKey{}).(Peer); ok {
		return p
	}
	p := Peer{Address: r.RemoteAddr, TLS: r.TLS != nil}
	if a, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		p.Address = a.Addr().Unmap().String()
	}
	return p
}

// Conditions returns the access policy condition keys that apply to every HTTP request, in the form of
// iam.Request.Context. The caller owns the map.
func Conditions(r *http.Request) map[string][]string {
	p := Client(r)
	c := map[string][]string{"aws:sourceip": {p.Address}, "aws:securetransport": {strconv.FormatBool(p.TLS)}}
	if v := r.Header["User-Agent"]; len(v) > 0 {
		c["aws:useragent"] = v[:1]
	}
	if v := r.Header["Referer"]; len(v) > 0 {
		c["aws:referer"] = v[:1]
	}
	return c
}

// Private reports whether a request may carry secrets: its client used TLS, or is on this machine,
// as a proxy in front of this server may be.
func Private(r *http.Request) bool {
	p := Client(r)
	a, err := netip.ParseAddr(p.Address)
	return p.TLS || err == nil && a.IsLoopback()
}
