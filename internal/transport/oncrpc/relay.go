package oncrpc

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// A relayed call is the argument of a call of relayProgram, which is from the range for local use (RFC 5531, 8.3): the
// client's address, the address that it called, and its call. The results are its accept_stat, and then its results.
const (
	relayProgram   = 0x20535452
	relayVersion   = 1
	relayProcedure = 1
	maxAddress     = 128 // bytes of HOST:PORT
)

// MaxRelayed is the most bytes of arguments that a Relay passes on. Options.MaxRecord of the other server must be twice that.
const MaxRelayed = 64 << 10

// Bounds of a Relay.
const (
	relayIdle  = 16                     // connections that are kept for further calls
	relayTime  = time.Minute            // of a call, with all attempts
	relayPause = 100 * time.Millisecond // between attempts
)

// Relay passes calls to another server, which runs Relayed. There they have their client's address and XID. A call may
// get there twice, as from any client. Safe for concurrent use.
type Relay struct {
	dial func(context.Context) (net.Conn, error)
	idle chan net.Conn
}

// NewRelay returns a Relay that connects by dial. Close ends it.
func NewRelay(dial func(context.Context) (net.Conn, error)) *Relay {
	return &Relay{dial, make(chan net.Conn, relayIdle)}
}

// Serve is Program.Serve. If the other server stays unreachable, it closes the client's connection: clients then call
// again, whereas programs would see an error that it answered.
func (x *Relay) Serve(ctx context.Context, r *Request) rpcmsg.AcceptStat {
	if len(r.Args.Rest()) > MaxRelayed {
		return rpcmsg.GarbageArgs
	}
	ctx, cancel := context.WithTimeout(ctx, relayTime)
	defer cancel()
	args := xdr.AppendOpaque(xdr.AppendOpaque(nil, r.Client.String()), r.Local.String())
	args = append(r.Append(args), r.Args.Rest()...)
	for {
		if results, err := x.call(ctx, args); err == nil {
			stat := rpcmsg.AcceptStat(results.Uint32())
			r.Results = append(r.Results, results.Rest()...)
			return stat
		}
		select {
		case <-time.After(relayPause):
		case <-ctx.Done():
			if r.Link != nil {
				_ = r.Link.Close()
			}
			return rpcmsg.SystemErr
		}
	}
}

// call makes one attempt.
func (x *Relay) call(ctx context.Context, args []byte) (results xdr.Decoder, err error) {
	var conn net.Conn
	select {
	case conn = <-x.idle:
	default:
		if conn, err = x.dial(ctx); err != nil {
			return results, err
		}
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	results, err = exchange(ctx, conn, "the server of a relayed program", rpcmsg.Call{Program: relayProgram, Version: relayVersion, Procedure: relayProcedure}, args)
	if stop() && err == nil {
		select {
		case x.idle <- conn:
			return results, nil
		default:
		}
	}
	if _ = conn.Close(); err != nil {
		x.Close() // the others lead to the same server
	}
	return results, err
}

// Close closes the connections that no call uses.
func (x *Relay) Close() {
	for {
		select {
		case conn := <-x.idle:
			_ = conn.Close()
		default:
			return
		}
	}
}

// Relayed is the program that answers a Relay's calls of programs. It believes the addresses that they name: serve it
// only to those who may speak for any client.
func Relayed(programs []Program) Program {
	serve := func(ctx context.Context, outer *Request) rpcmsg.AcceptStat {
		r, ok := readRelayed(&outer.Args)
		if !ok || outer.Procedure != relayProcedure {
			return rpcmsg.GarbageArgs
		}
		r.Conn = outer.Conn
		stat := rpcmsg.ProgUnavail
		for _, p := range programs {
			if p.Number == r.Program && p.Lowest <= r.Version && r.Version <= p.Highest && r.Procedure != 0 {
				stat = p.Serve(ctx, r)
			}
		}
		outer.Results = append(xdr.AppendUint32(outer.Results, uint32(stat)), r.Results...)
		return rpcmsg.Success
	}
	return Program{Number: relayProgram, Lowest: relayVersion, Highest: relayVersion, Serve: serve}
}

// readRelayed reads the arguments of relayProcedure.
func readRelayed(args *xdr.Decoder) (r *Request, ok bool) {
	client, err1 := netip.ParseAddrPort(args.String(maxAddress))
	local, err2 := netip.ParseAddrPort(args.String(maxAddress))
	call, rest, err3 := rpcmsg.ParseCall(args.Rest())
	return &Request{Call: call, Args: rest, Client: client, Local: local}, err1 == nil && err2 == nil && err3 == nil
}
