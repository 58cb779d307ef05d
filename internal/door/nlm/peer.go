package nlm

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// callTimeout limits a call to a client, including the port lookup.
const callTimeout = 10 * time.Second

// peer describes how to call back a client's lock manager: with the transport and version that it used
// itself.
type peer struct {
	addr    netip.Addr
	network string // tcp or udp
	version uint32
	local   netip.Addr // the server address that the client called; if zero, the kernel chooses
}

func peerOf(r *oncrpc.Request) peer {
	p := peer{r.Client.Addr(), "udp", r.Version, r.Local.Addr()}
	if r.Conn != 0 {
		p.network = "tcp"
	}
	if p.local.IsUnspecified() { // a wildcard UDP socket
		p.local = netip.Addr{}
	}
	return p
}

// call calls a procedure of a client's lock manager.
func (d *Door) call(ctx context.Context, to peer, procedure uint32, args []byte) (xdr.Decoder, error) {
	return d.callProgram(ctx, to, rpcmsg.Call{Program: nlm.Program, Version: to.version, Procedure: procedure}, args)
}

// callProgram calls an RPC program on a client. It tries the cached port first, and then asks the client's
// port mapper.
func (d *Door) callProgram(ctx context.Context, to peer, c rpcmsg.Call, args []byte) (xdr.Decoder, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	from, name := d.callerFor(&to)
	who := rpcmsg.Sys{Machine: name}
	c.Flavor, c.Cred = rpcmsg.AuthSys, who.Append(nil)
	key := portKey{to.addr, to.network, c.Program, c.Version}
	if at, known := d.ports.get(key); known {
		if res, err := from.Call(ctx, to.network, at.String(), c, args); err == nil {
			return res, nil
		}
		d.ports.put(key, netip.AddrPort{}) // the port may have changed in a restart
	}
	at, err := d.o.Locate(ctx, from, to.network, to.addr, c.Program, c.Version)
	if err != nil {
		return xdr.Decoder{}, err
	}
	res, err := from.Call(ctx, to.network, at.String(), c, args)
	if err == nil {
		d.ports.put(key, at)
	}
	return res, err
}

// callerFor returns the caller and the host name to use for a callback. Clients check that it comes from the
// server address that they have mounted, and some require a privileged port. If the address belongs to
// another node, the call goes through that node, and callerFor switches to.network to TCP.
func (d *Door) callerFor(to *peer) (oncrpc.Caller, string) {
	if d.o.Elsewhere != nil {
		if dial, name := d.o.Elsewhere(to.local); dial != nil {
			to.network = "tcp"
			return oncrpc.Caller{Dial: dial}, name
		}
	}
	return oncrpc.Caller{Local: to.local, Reserved: true}, d.o.Name
}

// portKey identifies an RPC program on a client.
type portKey struct {
	addr    netip.Addr
	network string
	program uint32
	version uint32
}

// portCache remembers where the clients' programs last responded. It is safe for concurrent use.
type portCache struct {
	mu sync.Mutex
	at map[portKey]netip.AddrPort // at most maxHosts; guarded by mu
}

func (p *portCache) get(k portKey) (netip.AddrPort, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, ok := p.at[k]
	return at, ok
}

// put caches an address, or deletes the entry if at is zero. A full cache is emptied first.
func (p *portCache) put(k portKey, at netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.at == nil || len(p.at) >= maxHosts {
		p.at = map[portKey]netip.AddrPort{}
	}
	p.at[k] = at
	if !at.IsValid() {
		delete(p.at, k)
	}
}
