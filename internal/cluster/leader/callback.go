package leader

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// CallbackDialer implements nlm.Options.Elsewhere. An NFS client expects callbacks from the address that it
// mounted, local. If that belongs to another node, CallbackDialer returns a dialer that connects through that
// node, and the node's name. Otherwise dial is nil.
//
// The owner of a floating address is not recorded, so the dialer tries each node in turn: only the one that has
// the address can connect from it.
func (ns *Nodes) CallbackDialer(local netip.Addr) (dial func(ctx context.Context, address string) (net.Conn, error), name string) {
	through := func(ctx context.Context, m member.Member, address string) (net.Conn, error) {
		v := member.ForwardedClient{Door: forward.CallbackPort, ClientAddress: address, LocalAddress: netip.AddrPortFrom(local, 0).String()}
		return ns.Table.Identity().Forward(ctx, []string{m.Address}, m.NodeID, v)
	}
	for _, m := range ns.Table.Members() {
		if at, err := netip.ParseAddrPort(m.Address); err == nil && at.Addr() == local && !m.Leader {
			return func(ctx context.Context, address string) (net.Conn, error) { return through(ctx, m, address) }, m.Name
		}
	}
	peers := ns.Peers()
	if len(peers) == 0 || !local.IsValid() || local.IsLoopback() || isLocalAddress(local) {
		return nil, ""
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		errs := []error{fsapi.Errorf(fsapi.NoDevice, "no node reaches %s from %v", address, local)}
		for _, p := range peers {
			m := ns.Member(p.Number)
			if m.Leader || p.Unreachable() != nil {
				continue
			}
			c, err := through(ctx, m, address)
			if err == nil {
				return c, nil
			}
			errs = append(errs, err)
		}
		return nil, errors.Join(errs...)
	}, local.String()
}

// isLocalAddress reports whether this machine has address a. It returns true if the interfaces cannot be listed.
func isLocalAddress(a netip.Addr) bool {
	all, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(all, func(own net.Addr) bool {
		n, ok := own.(*net.IPNet)
		return ok && n.IP.Equal(a.AsSlice())
	})
}
