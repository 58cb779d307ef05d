package forward

import (
	"cmp"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/config"
)

// NodeName returns this machine's name in a cluster: the configured one, or its host name.
func NodeName(c *config.Cluster) string {
	host, _ := os.Hostname() // an empty name is refused later
	host, _, _ = strings.Cut(strings.ToLower(host), ".")
	return cmp.Or(c.Name, host)
}

// NodeAddresses returns the addresses at which other nodes can reach this one: the configured address, or those
// of its interfaces. The result is never empty.
func NodeAddresses(c *config.Cluster) []string {
	host, port, err := net.SplitHostPort(c.Listen)
	switch {
	case c.Address != "":
		return []string{c.Address}
	case err != nil: // a validated configuration never gets here
		return []string{c.Listen}
	case host != "" && !net.ParseIP(host).IsUnspecified():
		return []string{c.Listen}
	}
	var list []string
	found, _ := net.InterfaceAddrs() // on an error, fall back to loopback
	for _, a := range found {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLoopback() && !n.IP.IsLinkLocalUnicast() {
			list = append(list, net.JoinHostPort(n.IP.String(), port))
		}
	}
	slices.SortStableFunc(list, func(a, b string) int { return strings.Count(a, ":") - strings.Count(b, ":") }) // IPv4 first
	if len(list) == 0 {
		return []string{net.JoinHostPort("127.0.0.1", port)}
	}
	return list[:min(len(list), maxAddresses)]
}

// maxAddresses bounds the size of an invite: machines with containers have many addresses.
const maxAddresses = 6

// HTTPAddress returns the URL at which other machines reach the REST door: scheme://host:port, without a host
// if it listens on all interfaces; "" if they cannot reach it.
func HTTPAddress(c *config.Config) string {
	host, port, err := net.SplitHostPort(c.Rest.Listen)
	ip := net.ParseIP(host)
	if err != nil || port == "0" || host == "localhost" || ip != nil && ip.IsLoopback() {
		return ""
	}
	if ip != nil && ip.IsUnspecified() {
		host = ""
	}
	scheme := "https"
	if c.Rest.TLSCert == "" && !slices.Contains([]string{"own", "files", "acme"}, c.TLS.Mode) {
		scheme = "http"
	}
	return scheme + "://" + net.JoinHostPort(host, port)
}

// ReachedAt completes a URL from HTTPAddress with the host of a node's address, HOST:PORT.
func ReachedAt(at, address string) string {
	scheme, port, ok := strings.Cut(at, "://:")
	host, _, err := net.SplitHostPort(address)
	if !ok || err != nil {
		return at
	}
	return scheme + "://" + net.JoinHostPort(host, port)
}
