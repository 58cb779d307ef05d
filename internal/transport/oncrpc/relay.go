package oncrpc

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// A relayed call is wrapped in a call of relayProgram, whose number is in the range for local use (RFC 5531,
// 8.3). The arguments are the client's address, the address that it called, and the original call. The results
// are the original call's accept_stat and results.
const (
	relayProgram   = 0x20535452
	relayVersion   = 1
	relayProcedure = 1
	maxAddress     = 128 // bytes of HOST:PORT
)

// MaxRelayed limits the arguments of a relayed call, in bytes. The receiving server's Options.MaxRecord must be
// at least twice as large.
const MaxRelayed = 64 << 10

// Limits of a Relay.
const (
	relayIdle    = 16                     // idle connections kept for reuse
	relayTimeout = time.Minute            // timeout of a call, including retries
	relayPause   = 100 * time.Millisecond // between attempts
)

// Relay forwards calls to a server that runs the Relayed program, and preserves the client's address and XID.
// It retries, so a call may arrive twice, just as if the client had retransmitted it. It is safe for concurrent
// use.
type Relay struct {
	dial func(context.Context) (net.Conn, error)
	idle chan net.Conn
}

// NewRelay returns a Relay that connects with dial. Call Close to release its connections.
func NewRelay(dial func(context.Context) (net.Conn, error)) *Relay {
	return &Relay{dial, make(chan net.Conn, relayIdle)}
}

// Serve implements Program.Serve. If the other server stays unreachable, it closes the client's connection.
// That makes the client retry, whereas an error reply would reach the application.
func (x *Relay) Serve(ctx context.Context, r *Request) rpcmsg.AcceptStat {
	if len(r.Args.Rest()) > MaxRelayed {
		return rpcmsg.GarbageArgs
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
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
	envelope := rpcmsg.Call{Program: relayProgram, Version: relayVersion, Procedure: relayProcedure}
	results, err = roundTrip(ctx, conn, "the server of a relayed program", envelope, args)
	if stop() && err == nil {
		select {
		case x.idle <- conn:
			return results, nil
		default:
		}
	}
	if _ = conn.Close(); err != nil {
		x.Close() // the idle connections are probably broken too
	}
	return results, err
}

// Close closes the idle connections. The Relay remains usable.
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

// Relayed returns a program that unwraps a Relay's calls and dispatches them to programs. It trusts the client
// addresses in them, so serve it only to peers that may act for any client.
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
