package drives

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// EndpointHost returns the scheme of a bucket's URL and the lower-case host of its endpoint parameter. A
// missing part is "", and both are if the URL is invalid.
func EndpointHost(where string) (scheme, host string) {
	u, err := url.Parse(where)
	if err != nil {
		return "", ""
	}
	e, err := url.Parse(u.Query().Get("endpoint"))
	if err != nil {
		return "", ""
	}
	return u.Scheme, strings.ToLower(e.Hostname())
}

// Nearby reports whether a bucket's endpoint is on the local network, judging only by its URL. Such a bucket
// does not count as an off-site copy.
func Nearby(where string) bool {
	scheme, host := EndpointHost(where)
	if host == "" {
		return scheme == "file" || scheme == ""
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsGlobalUnicast() || ip.IsPrivate() || netip.MustParsePrefix("100.64.0.0/10").Contains(ip)
	}
	return !strings.Contains(host, ".") || slices.ContainsFunc([]string{".local", ".localhost", ".lan", ".home", ".home.arpa", ".internal", ".fritz.box"},
		func(end string) bool { return strings.HasSuffix(host, end) })
}

// OnLoopback reports whether a bucket's endpoint is an address by which a machine reaches only itself.
func OnLoopback(where string) bool {
	_, host := EndpointHost(where)
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsLoopback() || ip.IsUnspecified()
	}
	return strings.HasSuffix("."+strings.TrimSuffix(host, "."), ".localhost")
}

// IsLocalBucket reports whether the bucket at where is lost with this machine, because its address is a loopback one. Among
// voters that address is a gateway on each of them, or else their dry run reports that they cannot take over. Placement
// does not ask: there a bucket is on no node.
func (t *Table) IsLocalBucket(where string) bool { return t.Guard.o.Voter == nil && OnLoopback(where) }
