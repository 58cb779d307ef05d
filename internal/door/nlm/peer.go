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

// callTime bounds a call of a client, with the question where its program is.
const callTime = 10 * time.Second

// peer is the lock manager of a client, as that called the server's.
type peer struct {
	addr    netip.Addr
	network string // tcp or udp
	version uint32
	local   netip.Addr // by which the client knows the server; not valid: the system chooses
}

func peerOf(r *oncrpc.Request) peer {
	p := peer{r.Client.Addr(), "udp", r.Version, r.Local.Addr()}
	if r.Conn != 0 {
		p.network = "tcp"
	}
	if p.local.IsUnspecified() { // of a socket for datagrams to all addresses
		p.local = netip.Addr{}
	}
	return p
}

// call calls a procedure of a client's lock manager.
func (d *Door) call(ctx context.Context, to peer, procedure uint32, args []byte) (xdr.Decoder, error) {
	return d.callProgram(ctx, to, rpcmsg.Call{Program: nlm.Program, Version: to.version, Procedure: procedure}, args)
}

// callProgram calls a program of a client. Clients compare the address with that of the server
// whose locks they wait for, and there are some that believe reserved ports only.
func (d *Door) callProgram(ctx context.Context, to peer, c rpcmsg.Call, args []byte) (xdr.Decoder, error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	from, name := d.from(&to)
	who := rpcmsg.Sys{Machine: name}
	c.Flavor, c.Cred = rpcmsg.AuthSys, who.Append(nil)
	key := placeKey{to.addr, to.network, c.Program, c.Version}
	if at, known := d.places.get(key); known {
		if res, err := from.Call(ctx, to.network, at.String(), c, args); err == nil {
			return res, nil
		}
		d.places.put(key, netip.AddrPort{}) // it may be elsewhere since a restart
	}
	at, err := d.o.Locate(ctx, from, to.network, to.addr, c.Program, c.Version)
	if err != nil {
		return xdr.Decoder{}, err
	}
	res, err := from.Call(ctx, to.network, at.String(), c, args)
	if err == nil {
		d.places.put(key, at)
	}
	return res, err
}

// from is who calls a client, and his name: the machine by whose address the client knows the server. One
// that is not this is reached by TCP.
func (d *Door) from(to *peer) (oncrpc.Caller, string) {
	if d.o.Elsewhere != nil {
		if dial, name := d.o.Elsewhere(to.local); dial != nil {
			to.network = "tcp"
			return oncrpc.Caller{Dial: dial}, name
		}
	}
	return oncrpc.Caller{Local: to.local, Reserved: true}, d.o.Name
}

// placeKey is a program of a client.
type placeKey struct {
	addr    netip.Addr
	network string
	program uint32
	version uint32
}

// places are where programs of clients answered last. Safe for concurrent use.
type places struct {
	mu sync.Mutex
	at map[placeKey]netip.AddrPort // at most maxHosts; guarded by mu
}

func (p *places) get(k placeKey) (netip.AddrPort, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, ok := p.at[k]
	return at, ok
}

// put remembers a place; not valid: it forgets it.
func (p *places) put(k placeKey, at netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.at == nil || len(p.at) >= maxHosts {
		p.at = map[placeKey]netip.AddrPort{}
	}
	p.at[k] = at
	if !at.IsValid() {
		delete(p.at, k)
	}
}
