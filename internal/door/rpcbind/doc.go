// Package rpcbind lets clients find the server's ONC RPC programs (RFC 1833). Registry registers them with
// the machine's rpcbind daemon. On a machine without one, Mapper serves the protocol itself.
package rpcbind

import (
	"net/netip"

	"github.com/strakefs/strake/internal/transport/wire/rpcbind"
)

// Service is one version of an RPC program and its address.
type Service struct {
	Program uint32
	Version uint32
	Network string // tcp or udp
	// Addr is the listening address. The unspecified IPv6 address also covers IPv4.
	Addr netip.AddrPort
}

// owner is the r_owner of the server's registrations.
const owner = "strake"

// mappings converts services to rpcbind entries, one for each address family.
func mappings(list []Service) (out []rpcbind.Mapping) {
	for _, s := range list {
		addrs := []netip.AddrPort{s.Addr}
		if s.Addr.Addr() == netip.IPv6Unspecified() {
			addrs = append(addrs, netip.AddrPortFrom(netip.IPv4Unspecified(), s.Addr.Port()))
		}
		for _, a := range addrs {
			out = append(out, rpcbind.Mapping{
				Program: s.Program, Version: s.Version,
				Netid: rpcbind.Netid(s.Network, a.Addr()), Addr: rpcbind.Uaddr(a), Owner: owner,
			})
		}
	}
	return out
}
