// Package rpcbind lets clients find the server's programs of ONC RPC: by the machine's own
// rpcbind, with which it registers them, or by being the port mapper where there is none.
//
// It owns: which programs are where, and that the machine's rpcbind knows it. It must not know
// what the programs do.
package rpcbind

import (
	"net/netip"

	"github.com/strakefs/strake/internal/transport/wire/rpcbind"
)

// Service is a version of a program, and where it is.
type Service struct {
	Program uint32
	Version uint32
	Network string // tcp or udp
	// Addr is where it listens. The unspecified address of IPv6 is that of IPv4, too.
	Addr netip.AddrPort
}

// owner is as whom the server registers.
const owner = "strake"

// mappings are services as rpcbind has them.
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
