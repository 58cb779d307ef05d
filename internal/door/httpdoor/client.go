package httpdoor

import (
	"crypto/tls"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
)

// Peer is the client of a request. Behind a trusted proxy it is the proxy's client.
type Peer struct {
	Address string // without a port; "" or "@" on a Unix socket
	TLS     bool   // the client used TLS
	// TLSVersion is "1.2" or "1.3". It is empty without TLS, and behind a proxy, which does not report it.
	TLSVersion string
}

// TLSVersionKey is the access policy condition key for Peer.TLSVersion.
const TLSVersionKey = "s3:tlsversion"

// peerKey is the context key for the Peer that a trusted proxy reported.
type peerKey struct{}

// Client returns the client of a request. Doors use it in place of RemoteAddr and TLS.
func Client(r *http.Request) Peer {
	if p, ok := r.Context().Value(peerKey{}).(Peer); ok {
		return p
	}
	p := Peer{Address: r.RemoteAddr, TLS: r.TLS != nil}
	if p.TLS {
		p.TLSVersion = strings.TrimPrefix(tls.VersionName(r.TLS.Version), "TLS ")
	}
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
	if p.TLSVersion != "" {
		c[TLSVersionKey] = []string{p.TLSVersion}
	}
	if v := r.Header["User-Agent"]; len(v) > 0 {
		c["aws:useragent"] = v[:1]
	}
	if v := r.Header["Referer"]; len(v) > 0 {
		c["aws:referer"] = v[:1]
	}
	return c
}

// UploadConditions is Conditions for a route whose PUT honours If-None-Match. A PUT that cannot replace a file then passes a
// write-once policy, as it does in S3.
func UploadConditions(r *http.Request) map[string][]string {
	c := Conditions(r)
	if v := r.Header["If-None-Match"]; r.Method == http.MethodPut && len(v) == 1 && v[0] == "*" {
		c["s3:if-none-match"] = v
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
