package authority

import (
	"net"
	"os"
	"slices"
	"strings"
)

// mostNames bounds a certificate: some hosts have thousands of addresses for containers.
const mostNames = 200

// Host is what this machine is called, besides more: its name, that name in the local
// network (RFC 6762), localhost, and the addresses of its interfaces.
func Host(more []string) []string {
	names := slices.Clone(more)
	if host, err := os.Hostname(); err == nil && host != "" {
		names = append(names, strings.ToLower(host))
		if short, _, _ := strings.Cut(strings.ToLower(host), "."); short != "localhost" {
			names = append(names, short, short+".local")
		}
	}
	names = append(names, "localhost", "127.0.0.1", "::1")
	addrs, _ := net.InterfaceAddrs() // none: then there are the names
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
			names = append(names, n.IP.String())
		}
	}
	var list []string
	for _, n := range names {
		if !slices.Contains(list, n) && len(list) < mostNames {
			list = append(list, n)
		}
	}
	return list
}

// WithLocal returns hosts, and NAME.local for each that is a name without a domain. Clients accept that from an
// authority that is older than the host, but not NAME.
func WithLocal(hosts []string) []string {
	list := slices.Clone(hosts)
	for _, h := range hosts {
		if !strings.ContainsAny(h, ".:") && isDomain(h) {
			list = append(list, h+".local")
		}
	}
	return list
}
