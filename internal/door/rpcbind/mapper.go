package rpcbind

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/rpcbind"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// Mapper returns a port mapper (versions 2 to 4) for a fixed list of services. It rejects SET and UNSET.
func Mapper(list []Service) oncrpc.Program {
	m := mapper(mappings(list))
	return oncrpc.Program{Number: rpcbind.Program, Lowest: rpcbind.Version2, Highest: rpcbind.Version4, Serve: m.serve}
}

type mapper []rpcbind.Mapping

// serve dispatches a call. CALLIT and its variants are deliberately missing: they would let any host make
// calls from this machine's address.
func (m mapper) serve(_ context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	v2 := r.Version == rpcbind.Version2
	read := rpcbind.ReadMapping
	if v2 {
		read = rpcbind.ReadV2
	}
	// Send lists only over TCP or loopback. With a spoofed UDP source, they would amplify an attack.
	mayList := r.Conn != 0 || r.Client.Addr().IsLoopback()
	switch {
	case r.Procedure == rpcbind.ProcSet || r.Procedure == rpcbind.ProcUnset:
		read(&r.Args)
		r.Results = xdr.AppendBool(r.Results, false)
	case r.Procedure == rpcbind.ProcGet && v2:
		port := uint32(0)
		if at, ok := m.find(read(&r.Args), false); ok {
			port = uint32(at.Port())
		}
		r.Results = xdr.AppendUint32(r.Results, port)
	case r.Procedure == rpcbind.ProcGet, r.Procedure == rpcbind.ProcGetVersion && r.Version == rpcbind.Version4:
		want := read(&r.Args)
		if want.Netid == "" { // default to the transport of the call
			want.Netid = netid(r)
		}
		at, ok := m.find(want, r.Procedure == rpcbind.ProcGetVersion)
		text := ""
		if ok {
			text = rpcbind.Uaddr(reachableAddr(at, r))
		}
		r.Results = xdr.AppendOpaque(r.Results, text)
	case r.Procedure == rpcbind.ProcDump && mayList:
		r.Results = rpcbind.AppendList(r.Results, r.Version, m)
	case r.Procedure == rpcbind.ProcTime && !v2:
		r.Results = xdr.AppendUint32(r.Results, uint32(time.Now().Unix()))
	case r.Procedure == rpcbind.ProcGetList && r.Version == rpcbind.Version4 && mayList:
		want := read(&r.Args)
		var found []rpcbind.Entry
		for _, s := range m {
			if s.Program == want.Program && s.Version == want.Version {
				found = append(found, rpcbind.Entry{Addr: s.Addr, Netid: s.Netid})
			}
		}
		r.Results = rpcbind.AppendEntries(r.Results, found)
	default:
		return rpcmsg.ProcUnavail
	}
	if r.Args.End() != nil {
		return rpcmsg.GarbageArgs
	}
	return rpcmsg.Success
}

// find returns the address of a program. Unless exact is set, it falls back to the first other version; the
// program's PROG_MISMATCH reply then tells the client which versions exist.
func (m mapper) find(want rpcbind.Mapping, exact bool) (at netip.AddrPort, ok bool) {
	for _, s := range m {
		if s.Program != want.Program || s.Netid != want.Netid {
			continue
		}
		addr, _ := rpcbind.ParseUaddr(s.Addr) // mappings produces only valid addresses
		if s.Version == want.Version {
			return addr, true
		}
		if !exact && !ok {
			at, ok = addr, true
		}
	}
	return at, ok
}

func netid(r *oncrpc.Request) string {
	network := "udp"
	if r.Conn != 0 {
		network = "tcp"
	}
	return rpcbind.Netid(network, r.Client.Addr())
}

// reachableAddr replaces a wildcard address with the local address by which the caller reaches this machine.
func reachableAddr(at netip.AddrPort, r *oncrpc.Request) netip.AddrPort {
	if !at.Addr().IsUnspecified() {
		return at
	}
	local := r.Local.Addr()
	if local.IsUnspecified() { // a wildcard UDP socket: use the source address of the route to the client
		c, err := net.Dial("udp", r.Client.String()) // sends nothing
		if err != nil {
			return at
		}
		defer func() { _ = c.Close() }()
		if a, ok := c.LocalAddr().(*net.UDPAddr); ok {
			local = a.AddrPort().Addr().Unmap()
		}
	}
	if local.Is6() != at.Addr().Is6() {
		return at
	}
	return netip.AddrPortFrom(local, at.Port())
}
