package authority

import (
	"net"
	"os"
	"slices"
	"strings"
)

// maxNames bounds the names in a certificate. Some hosts have thousands of addresses for containers.
const maxNames = 200

// Host returns more, followed by this machine's host name, its mDNS name (RFC 6762), localhost and the
// addresses of its interfaces. The result has no duplicates and at most 200 entries.
func Host(more []string) []string {
	names := slices.Clone(more)
	if host, err := os.Hostname(); err == nil && host != "" {
		names = append(names, strings.ToLower(host))
		if short, _, _ := strings.Cut(strings.ToLower(host), "."); short != "localhost" {
			names = append(names, short, short+".local")
		}
	}
	names = append(names, "localhost", "127.0.0.1", "::1")
	addrs, _ := net.InterfaceAddrs() // after an error, the names must do
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
			names = append(names, n.IP.String())
		}
	}
	var list []string
	for _, n := range names {
		if !slices.Contains(list, n) && len(list) < maxNames {
			list = append(list, n)
		}
	}
	return list
}

// WithLocal returns hosts, plus NAME.local for each name without a domain. The name constraints always permit
// NAME.local, but not the bare name of a host that was added after the CA was created.
func WithLocal(hosts []string) []string {
	list := slices.Clone(hosts)
	for _, h := range hosts {
		if !strings.ContainsAny(h, ".:") && isDomain(h) {
			list = append(list, h+".local")
		}
	}
	return list
}
