// Package oncrpc implements an ONC RPC (RFC 5531) server and client, over streams and UDP.
//
// It handles connections, record marking, flow control and dispatch. Other packages implement the programs.
//
// The calls of a connection run concurrently, and replies are sent as they finish. A connection stops reading
// while its calls exceed the limits, which slows down that client and no other.
package oncrpc

import (
	"context"
	"net"
	"net/netip"

	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// Program implements a range of versions of an RPC program. Its functions are called concurrently.
type Program struct {
	Number  uint32
	Lowest  uint32 // lowest supported version
	Highest uint32
	// Serve executes a call and appends to r.Results, which are sent only if it returns Success. The server
	// answers the NULL procedure itself. ctx is cancelled when Shutdown stops waiting.
	Serve func(ctx context.Context, r *Request) rpcmsg.AcceptStat
	// MaxResultSize returns an upper bound in bytes for the results of r. It may be nil if all results are small.
	MaxResultSize func(r *Request) int
	// Ended, if set, is called with Request.Conn after the last call of a connection has returned.
	Ended func(conn uint64)
}

// Request is a received call. Its buffers are reused after Serve returns, so a program must not retain them.
type Request struct {
	rpcmsg.Call
	Args    xdr.Decoder
	Results []byte // already holds the reply header; append to it
	// Client is the client's address. It is invalid on a Unix socket.
	Client netip.AddrPort
	// Local is the address that the client called. It is invalid on a Unix socket.
	Local netip.AddrPort
	// Conn identifies the connection. It is 0 for datagrams.
	Conn uint64
	// Link is the connection, which a program may inspect or close. It is nil for datagrams and relayed calls.
	Link net.Conn
	// Back is the connection's backchannel. It is nil if Link is nil.
	Back *Backchannel
	// Size is the length of the call in bytes, without record marks. It is 0 if Link is nil.
	Size int

	refused rpcmsg.AuthStat
}

// Refuse rejects the call with AUTH_ERROR. Serve should return its result.
func (r *Request) Refuse(why rpcmsg.AuthStat) rpcmsg.AcceptStat {
	r.refused = why
	return rpcmsg.SystemErr
}

// headerSize is the length of the record mark and the reply header, which precede the results.
const headerSize = rpcmsg.MarkSize + 24

// run executes a call of p, which is nil for an unknown program, and returns the reply. The reply starts with
// space for the record mark, and uses out if it fits.
func (s *Server) run(ctx context.Context, r *Request, p *Program, out []byte) []byte {
	begin := func() []byte { return append(out[:0], 0, 0, 0, 0) }
	switch {
	case p == nil:
		return rpcmsg.AppendAccepted(begin(), r.XID, rpcmsg.ProgUnavail)
	case r.Version < p.Lowest || r.Version > p.Highest:
		return rpcmsg.AppendMismatch(begin(), r.XID, p.Lowest, p.Highest)
	case r.Procedure == 0 && r.Flavor != rpcmsg.AuthNone && r.Flavor != rpcmsg.AuthSys: // an RPCSEC_GSS or TLS probe
		return rpcmsg.AppendRefused(begin(), r.XID, rpcmsg.AuthBadCred)
	case r.Procedure == 0:
		return rpcmsg.AppendAccepted(begin(), r.XID, rpcmsg.Success)
	}
	r.Results = rpcmsg.AppendAccepted(begin(), r.XID, rpcmsg.Success)
	stat := p.Serve(ctx, r)
	switch {
	case r.refused != 0:
		return rpcmsg.AppendRefused(begin(), r.XID, r.refused)
	case stat != rpcmsg.Success:
		return rpcmsg.AppendAccepted(begin(), r.XID, stat)
	}
	return r.Results
}
