package forward

import (
	"context"
	"net"
	"net/netip"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
)

// CallbackPort is the member.ForwardedClient.Door with which the leader sends an NFS lock callback through
// another node. A client accepts callbacks only from the address that it mounted.
const CallbackPort = "call"

// ReceiveCallback connects the leader to an NFS client of this node. It does not check its caller: Proxy.Receive
// must pass it only the leader's requests.
func ReceiveCallback(_ member.Caller, v *member.ForwardedClient) (accept func(net.Conn), err error) {
	if v.Door != CallbackPort {
		return nil, fsapi.Errorf(fsapi.NoDevice, "this node is not the leader")
	}
	at, err := netip.ParseAddrPort(v.LocalAddress)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "%q is not an address", v.LocalAddress)
	}
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
	defer cancel()
	c, err := oncrpc.Caller{Local: at.Addr(), Reserved: true}.Connect(ctx, "tcp", v.ClientAddress)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "call %s: %w", v.ClientAddress, err)
	}
	return func(leader net.Conn) { go Splice(leader, c) }, nil
}
