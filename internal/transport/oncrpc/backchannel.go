package oncrpc

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// Backchannel is a connection's backchannel: it sends calls to the client that opened the connection (RFC 8167). It is
// safe for concurrent use.
type Backchannel struct {
	conn   *conn
	closed chan struct{}

	mu      sync.Mutex
	lastXID uint32                 // guarded by mu
	waiting map[uint32]chan []byte // by XID; nil before the first call; guarded by mu
}

// Closed reports whether the connection has ended.
func (b *Backchannel) Closed() bool { return chans.IsClosed(b.closed) }

// Call sends a call with a new XID, without retransmitting, and waits for the reply. It returns a
// *rpcmsg.ReplyError, xdr.ErrFormat, fsapi.Closed if the connection ends, or fsapi.TimedOut if ctx is done. The
// client may still receive a call that has timed out.
func (b *Backchannel) Call(ctx context.Context, c rpcmsg.Call, args []byte) (xdr.Decoder, error) {
	reply := make(chan []byte, 1)
	b.mu.Lock()
	if b.waiting == nil {
		b.waiting, b.lastXID = map[uint32]chan []byte{}, rand.Uint32()
	}
	b.lastXID++
	c.XID = b.lastXID
	b.waiting[c.XID] = reply
	b.mu.Unlock()
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.waiting, c.XID)
	}()
	// Send in the background, as replies to a dead client may block the socket. The write has its own deadline.
	call, failed := append(c.Append(make([]byte, rpcmsg.MarkSize)), args...), make(chan error, 1)
	go func() {
		if err := b.conn.send(call); err != nil {
			failed <- err
		}
	}()
	select {
	case err := <-failed:
		return xdr.Decoder{}, fsapi.Wrap(fsapi.Closed, err, "call "+b.conn.Name())
	case message := <-reply:
		_, results, err := rpcmsg.ParseReply(message)
		return results, err
	case <-b.closed:
		return xdr.Decoder{}, fsapi.Errorf(fsapi.Closed, "%s has closed the connection", b.conn.Name())
	case <-ctx.Done():
		return xdr.Decoder{}, fsapi.Wrap(fsapi.TimedOut, ctx.Err(), "call "+b.conn.Name())
	}
}

// deliver passes a copy of a reply to the waiting Call, if any. A reply before the first call is an error.
func (b *Backchannel) deliver(xid uint32, message []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waiting == nil {
		return fsapi.Errorf(fsapi.Invalid, "a reply, though nothing was called")
	}
	if reply := b.waiting[xid]; reply != nil {
		reply <- slices.Clone(message)
		delete(b.waiting, xid)
	}
	return nil
}
