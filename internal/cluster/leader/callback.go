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

// virtualDialer is CallbackDialer for an address that is no member's own, such as one that moves between the nodes. Nobody
// records where that is, so it tries the nodes in turn: only the one that has the address can connect from it.
func virtualDialer(ns *Nodes, local netip.Addr) (dial func(ctx context.Context, address string) (net.Conn, error), name string) {
	peers := ns.Peers()
	if len(peers) == 0 || !local.IsValid() || local.IsLoopback() || isOwn(local) {
		return nil, ""
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		errs := []error{fsapi.Errorf(fsapi.NoDevice, "no node reaches %s from %v", address, local)}
		for _, p := range peers {
			m := ns.Member(p.Number)
			if m.Leader || p.Unreachable() != nil {
				continue
			}
			v := member.ForwardedClient{Door: forward.CallbackPort, ClientAddress: address, LocalAddress: netip.AddrPortFrom(local, 0).String()}
			c, err := ns.Table.Identity().Forward(ctx, []string{m.Address}, m.NodeID, v)
			if err == nil {
				return c, nil
			}
			errs = append(errs, err)
		}
		return nil, errors.Join(errs...)
	}, local.String()
}

// isOwn reports whether this machine has an address; true if that cannot be told.
func isOwn(a netip.Addr) bool {
	all, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(all, func(own net.Addr) bool {
		n, ok := own.(*net.IPNet)
		return ok && n.IP.Equal(a.AsSlice())
	})
}
