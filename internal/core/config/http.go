package config

import (
	"net/netip"
	"strings"
)

// HTTP is [http].
type HTTP struct {
	TrustedProxies []string `toml:"trusted_proxies" doc:"Addresses, or networks such as 10.0.0.0/24, of reverse proxies. Strake takes the client's address from their X-Forwarded-For header, and whether it used TLS from X-Forwarded-Proto."`
	Hosts          []string `toml:"hosts" doc:"Further host names under which /metrics is served, besides addresses, the machine's own names and those in [tls]. '*': all."`
}

// maxProxies bounds the list, which a node sends along with each connection that it forwards.
const maxProxies = 64

// Networks reads a valid list of addresses and networks.
func Networks(texts []string) (list []netip.Prefix) {
	for _, text := range texts {
		if p, ok := parseNetwork(text); ok {
			list = append(list, p)
		}
	}
	return list
}

func parseNetwork(text string) (netip.Prefix, bool) {
	if a, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen()), true
	}
	p, err := netip.ParsePrefix(text)
	return p.Masked(), err == nil
}

func (h *HTTP) validate() error {
	if len(h.TrustedProxies) > maxProxies {
		return refuse("http.trusted_proxies", "has %d entries: want at most %d, such as whole networks", len(h.TrustedProxies), maxProxies)
	}
	for _, text := range h.TrustedProxies {
		if _, ok := parseNetwork(text); !ok {
			return refuse("http.trusted_proxies", "has %q: want addresses such as 127.0.0.1, or networks such as 10.0.0.0/24", text)
		}
	}
	for _, name := range h.Hosts {
		if name != "*" && (name == "" || strings.ContainsAny(name, ":/* ")) {
			return refuse("http.hosts", "has %q: want names such as nas.example.org without a port, or '*'", name)
		}
	}
	return nil
}

// Security is the TLS that a door demands of its clients. Each level includes those below it. The
// numbers are sent between nodes.
type Security uint8

// The levels.
const (
	Plain       Security = iota
	ServerTLS            // the server shows a certificate
	ClientCerts          // and so do clients
)

// SecurityOf returns the TLS level that a door, such as "s3", requires, and the key that sets it.
func (c *Config) SecurityOf(section string) (level Security, key string) {
	cert, ok := map[string]string{"rest": c.Rest.TLSCert, "s3": c.S3.TLSCert, "webdav": c.WebDAV.TLSCert, "nbd": c.NBD.TLSCert}[section]
	switch {
	case section == "nbd" && c.NBD.ClientCA != "":
		return ClientCerts, "nbd.client_ca"
	case cert != "":
		return ServerTLS, section + ".tls_cert"
	case ok && c.TLS.Mode != "off" && c.TLS.Mode != "":
		return ServerTLS, "tls.mode"
	}
	return Plain, ""
}
