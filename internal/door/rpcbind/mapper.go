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

// Mapper is a port mapper that knows some services, and takes no others.
func Mapper(list []Service) oncrpc.Program {
	m := mapper(mappings(list))
	return oncrpc.Program{Number: rpcbind.Program, Lowest: rpcbind.Version2, Highest: rpcbind.Version4, Serve: m.serve}
}

type mapper []rpcbind.Mapping

// serve answers calls. What makes the mapper call others in the client's place is missing: it
// would let everybody call in the name of this machine.
func (m mapper) serve(_ context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	old := r.Version == rpcbind.Version2
	read := rpcbind.ReadMapping
	if old {
		read = rpcbind.ReadOld
	}
	// Lists are longer than the question, and datagrams may say that they come from another.
	lists := r.Conn != 0 || r.Client.Addr().IsLoopback()
	switch {
	case r.Procedure == rpcbind.ProcSet || r.Procedure == rpcbind.ProcUnset:
		read(&r.Args)
		r.Results = xdr.AppendBool(r.Results, false)
	case r.Procedure == rpcbind.ProcGet && old:
		port := uint32(0)
		if at, ok := m.find(read(&r.Args), false); ok {
			port = uint32(at.Port())
		}
		r.Results = xdr.AppendUint32(r.Results, port)
	case r.Procedure == rpcbind.ProcGet, r.Procedure == rpcbind.ProcGetVersion && r.Version == rpcbind.Version4:
		want := read(&r.Args)
		if want.Netid == "" { // that of the call
			want.Netid = netid(r)
		}
		at, ok := m.find(want, r.Procedure == rpcbind.ProcGetVersion)
		text := ""
		if ok {
			text = rpcbind.Uaddr(reached(at, r))
		}
		r.Results = xdr.AppendOpaque(r.Results, text)
	case r.Procedure == rpcbind.ProcDump && lists:
		r.Results = rpcbind.AppendList(r.Results, r.Version, m)
	case r.Procedure == rpcbind.ProcTime && !old:
		r.Results = xdr.AppendUint32(r.Results, uint32(time.Now().Unix()))
	case r.Procedure == rpcbind.ProcGetList && r.Version == rpcbind.Version4 && lists:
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

// find is where a program is. Unless the version must be the one, it may have another: the
// client learns from the program which ones there are.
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

// reached is an address as the client of a call reaches it.
func reached(at netip.AddrPort, r *oncrpc.Request) netip.AddrPort {
	if !at.Addr().IsUnspecified() {
		return at
	}
	local := r.Local.Addr()
	if local.IsUnspecified() { // a socket for datagrams: the address is that of the way back
		c, err := net.Dial("udp", r.Client.String()) // which sends nothing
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
