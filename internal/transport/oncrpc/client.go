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

// firstWait is how long a datagram waits for its reply before it is sent again; each time
// twice as long.
const firstWait = 500 * time.Millisecond

// maxReply is the most bytes of a reply that a client takes.
const maxReply = 2 << 20

// Call calls a procedure of another server, once over a connection, or with datagrams until
// there is a reply. network and address are those of net.Dial. c.XID is chosen. The error is a
// *rpcmsg.ReplyError where the server answered that it failed, and fsapi.TimedOut when ctx ends.
func Call(ctx context.Context, network, address string, c rpcmsg.Call, args []byte) (xdr.Decoder, error) {
	return Caller{}.Call(ctx, network, address, c, args)
}

// Call is as the function.
func (from Caller) Call(ctx context.Context, network, address string, c rpcmsg.Call, args []byte) (xdr.Decoder, error) {
	conn, err := from.Connect(ctx, network, address)
	if err != nil {
		return xdr.Decoder{}, failed(ctx, err, address)
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	return exchange(ctx, conn, address, c, args)
}

// exchange makes a call over a connection that has no other under way. address is for errors.
func exchange(ctx context.Context, conn net.Conn, address string, c rpcmsg.Call, args []byte) (_ xdr.Decoder, err error) {
	c.XID = rand.Uint32()
	b := append(c.Append(make([]byte, rpcmsg.MarkSize)), args...)
	if _, ok := conn.(*net.UDPConn); ok {
		return datagram(ctx, conn, c.XID, b[rpcmsg.MarkSize:])
	}
	rpcmsg.PutMark(b, len(b)-rpcmsg.MarkSize)
	if _, err := conn.Write(b); err != nil {
		return xdr.Decoder{}, failed(ctx, err, address)
	}
	var reply []byte
	for last := false; !last; {
		var n int
		if n, last, err = rpcmsg.ReadMark(conn); err != nil {
			return xdr.Decoder{}, failed(ctx, err, address)
		}
		if n > maxReply-len(reply) {
			return xdr.Decoder{}, fsapi.Errorf(fsapi.TooBig, "%s answers with more than %d bytes", address, maxReply)
		}
		part := make([]byte, n)
		if _, err := io.ReadFull(conn, part); err != nil {
			return xdr.Decoder{}, failed(ctx, err, address)
		}
		reply = append(reply, part...)
	}
	xid, results, err := rpcmsg.ParseReply(reply)
	if err == nil && xid != c.XID {
		err = fsapi.Errorf(fsapi.Invalid, "%s answers another call", address)
	}
	return results, err
}

// datagram sends a call until there is a reply to it.
func datagram(ctx context.Context, conn net.Conn, xid uint32, call []byte) (xdr.Decoder, error) {
	b := make([]byte, maxDatagram)
	for wait := firstWait; ; wait *= 2 {
		if _, err := conn.Write(call); err != nil {
			return xdr.Decoder{}, failed(ctx, err, conn.RemoteAddr().String())
		}
		for end := time.Now().Add(wait); ; {
			_ = conn.SetReadDeadline(end)
			if ctx.Err() != nil {
				return xdr.Decoder{}, failed(ctx, ctx.Err(), conn.RemoteAddr().String())
			}
			n, err := conn.Read(b)
			if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() {
				break
			}
			if err != nil {
				return xdr.Decoder{}, failed(ctx, err, conn.RemoteAddr().String())
			}
			if got, results, err := rpcmsg.ParseReply(b[:n]); got == xid {
				return results, err
			}
		}
	}
}

func failed(ctx context.Context, err error, address string) error {
	if ctx.Err() != nil {
		return fsapi.Wrap(fsapi.TimedOut, ctx.Err(), "call "+address)
	}
	return fsapi.Wrap(fsapi.NoDevice, err, "call "+address)
}
