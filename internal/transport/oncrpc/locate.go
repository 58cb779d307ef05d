package oncrpc

import (
	"context"
	"net"
	"net/netip"
	"strconv"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/rpcbind"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// Locate asks a host's port mapper for the address of a program. network, "tcp" or "udp", applies to both the
// query and the program. It returns fsapi.NotExist if the program is not registered.
func (from Caller) Locate(ctx context.Context, network string, host netip.Addr, program, version uint32) (netip.AddrPort, error) {
	mapper := net.JoinHostPort(host.String(), strconv.Itoa(rpcbind.Port))
	m := rpcbind.Mapping{Program: program, Version: version, Netid: rpcbind.Netid(network, host)}
	if host.Is6() {
		getAddr := rpcmsg.Call{Program: rpcbind.Program, Version: rpcbind.Version4, Procedure: rpcbind.ProcGet}
		res, err := from.Call(ctx, network, mapper, getAddr, m.Append(nil))
		if err != nil {
			return netip.AddrPort{}, err
		}
		text := res.String(1 << 10)
		if err := res.End(); err != nil || text == "" {
			return netip.AddrPort{}, missing(host, program, err)
		}
		a, err := rpcbind.ParseUaddr(text)
		return netip.AddrPortFrom(host, a.Port()), err
	}
	args, _ := m.AppendV2(nil)
	res, err := from.Call(ctx, network, mapper, rpcmsg.Call{Program: rpcbind.Program, Version: rpcbind.Version2, Procedure: rpcbind.ProcGet}, args)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port := res.Uint32()
	if err := res.End(); err != nil || port == 0 || port > 1<<16-1 {
		return netip.AddrPort{}, missing(host, program, err)
	}
	return netip.AddrPortFrom(host, uint16(port)), nil
}

func missing(host netip.Addr, program uint32, err error) error {
	if err != nil {
		return err
	}
	return fsapi.Errorf(fsapi.NotExist, "the port mapper of %v knows no program %d", host, program)
}
