package oncrpc

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// firstWait is the initial retransmission timeout over UDP. It doubles with each attempt.
const firstWait = 500 * time.Millisecond

// maxReply limits the size of a reply in bytes.
const maxReply = 2 << 20

// Call calls a remote procedure with a random XID. It sends the call once over a stream, and retransmits it
// over UDP until a reply arrives. network and address are as for net.Dial. The error is a *rpcmsg.ReplyError if
// the server reports a failure, fsapi.NoDevice if it is unreachable, and fsapi.TimedOut if ctx is done.
func Call(ctx context.Context, network, address string, c rpcmsg.Call, args []byte) (xdr.Decoder, error) {
	return Caller{}.Call(ctx, network, address, c, args)
}

// Call is like the function Call, but uses the Caller's source address.
func (from Caller) Call(ctx context.Context, network, address string, c rpcmsg.Call, args []byte) (xdr.Decoder, error) {
	conn, err := from.Connect(ctx, network, address)
	if err != nil {
		return xdr.Decoder{}, callError(ctx, err, address)
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	return roundTrip(ctx, conn, address, c, args)
}

// roundTrip makes one call on an otherwise idle connection. address is used in error messages.
func roundTrip(ctx context.Context, conn net.Conn, address string, c rpcmsg.Call, args []byte) (_ xdr.Decoder, err error) {
	c.XID = rand.Uint32()
	b := append(c.Append(make([]byte, rpcmsg.MarkSize)), args...)
	if _, ok := conn.(*net.UDPConn); ok {
		return roundTripUDP(ctx, conn, c.XID, b[rpcmsg.MarkSize:])
	}
	rpcmsg.PutMark(b, len(b)-rpcmsg.MarkSize)
	if _, err := conn.Write(b); err != nil {
		return xdr.Decoder{}, callError(ctx, err, address)
	}
	var reply []byte
	for last := false; !last; {
		var n int
		if n, last, err = rpcmsg.ReadMark(conn); err != nil {
			return xdr.Decoder{}, callError(ctx, err, address)
		}
		if n > maxReply-len(reply) {
			return xdr.Decoder{}, fsapi.Errorf(fsapi.TooBig, "%s answers with more than %d bytes", address, maxReply)
		}
		part := make([]byte, n)
		if _, err := io.ReadFull(conn, part); err != nil {
			return xdr.Decoder{}, callError(ctx, err, address)
		}
		reply = append(reply, part...)
	}
	xid, results, err := rpcmsg.ParseReply(reply)
	if err == nil && xid != c.XID {
		err = fsapi.Errorf(fsapi.Invalid, "%s answers another call", address)
	}
	return results, err
}

// roundTripUDP retransmits call until a reply with its XID arrives or ctx is done.
func roundTripUDP(ctx context.Context, conn net.Conn, xid uint32, call []byte) (xdr.Decoder, error) {
	b := make([]byte, maxDatagram)
	for wait := firstWait; ; wait *= 2 {
		if _, err := conn.Write(call); err != nil {
			return xdr.Decoder{}, callError(ctx, err, conn.RemoteAddr().String())
		}
		for end := time.Now().Add(wait); ; {
			_ = conn.SetReadDeadline(end)
			if ctx.Err() != nil {
				return xdr.Decoder{}, callError(ctx, ctx.Err(), conn.RemoteAddr().String())
			}
			n, err := conn.Read(b)
			if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() {
				break
			}
			if err != nil {
				return xdr.Decoder{}, callError(ctx, err, conn.RemoteAddr().String())
			}
			if got, results, err := rpcmsg.ParseReply(b[:n]); got == xid {
				return results, err
			}
		}
	}
}

func callError(ctx context.Context, err error, address string) error {
	if ctx.Err() != nil {
		return fsapi.Wrap(fsapi.TimedOut, ctx.Err(), "call "+address)
	}
	return fsapi.Wrap(fsapi.NoDevice, err, "call "+address)
}
