package oncrpc

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// callee is the client's end of a connection over which the server calls.
type callee struct {
	*testing.T
	link net.Conn
	back *Backchannel
}

func newCallee(t *testing.T) *callee {
	t.Helper()
	backs := make(chan *Backchannel, 1)
	r := newRig(t, func(o *Options) {
		o.Programs[0].Serve = func(_ context.Context, q *Request) rpcmsg.AcceptStat {
			backs <- q.Back
			return rpcmsg.Success
		}
	})
	link, err := net.Dial("tcp", r.addr)
	must(t, err)
	t.Cleanup(func() { _ = link.Close() })
	must(t, link.SetDeadline(time.Now().Add(time.Minute)))
	c := &callee{T: t, link: link}
	c.send(new(call(echo)).Append(nil))
	c.receive()
	c.back = <-backs
	return c
}

func (c *callee) send(message []byte) {
	c.Helper()
	b := append(make([]byte, rpcmsg.MarkSize), message...)
	rpcmsg.PutMark(b, len(message))
	_, err := c.link.Write(b)
	must(c.T, err)
}

func (c *callee) receive() []byte {
	c.Helper()
	n, _, err := rpcmsg.ReadMark(c.link)
	must(c.T, err)
	b := make([]byte, n)
	_, err = io.ReadFull(c.link, b)
	must(c.T, err)
	return b
}

// callBack is a call that the client has received.
type callBack struct {
	xid  uint32
	done chan struct{}
	text string // after done
	err  error  // after done
}

func (c *callee) called(ctx context.Context) *callBack {
	c.Helper()
	b := &callBack{done: make(chan struct{})}
	go func() {
		defer close(b.done)
		res, err := c.back.Call(ctx, call(echo), xdr.AppendUint32(nil, 7))
		b.text, b.err = res.String(100), err
	}()
	got, args, err := rpcmsg.ParseCall(c.receive())
	if err != nil || got.Program != testProgram || got.Procedure != echo || args.Uint32() != 7 {
		c.Fatalf("the call %+v: %v", got, err)
	}
	b.xid = got.XID
	return b
}

func (c *callee) answer(b *callBack, text string) {
	c.Helper()
	c.send(xdr.AppendOpaque(rpcmsg.AppendAccepted(nil, b.xid, rpcmsg.Success), text))
}

func TestBackMatchesReplies(t *testing.T) {
	c := newCallee(t)
	first, second, refused := c.called(t.Context()), c.called(t.Context()), c.called(t.Context())
	c.answer(second, "second")
	c.answer(second, "twice")
	c.send(rpcmsg.AppendAccepted(nil, refused.xid, rpcmsg.ProgUnavail))
	c.answer(first, "first")
	for want, b := range map[string]*callBack{"first": first, "second": second} {
		if <-b.done; b.text != want || b.err != nil {
			t.Errorf("%q, %v; want %q", b.text, b.err, want)
		}
	}
	<-refused.done
	if _, ok := errors.AsType[*rpcmsg.ReplyError](refused.err); !ok || c.back.Closed() {
		t.Errorf("a call that the client refuses: %v; closed: %v", refused.err, c.back.Closed())
	}
}

func TestBackEndsWithContext(t *testing.T) {
	c := newCallee(t)
	ctx, cancel := context.WithCancel(t.Context())
	c.back.conn.out.Lock() // as a reply does that the client is slow to take
	ended := make(chan error)
	go func() {
		_, err := c.back.Call(ctx, call(echo), nil)
		ended <- err
	}()
	cancel()
	if err := <-ended; !errors.Is(err, fsapi.TimedOut) {
		t.Errorf("the call: %v", err)
	}
	c.back.conn.out.Unlock()
	c.receive()
	b := c.called(t.Context())
	c.answer(b, "later")
	if <-b.done; b.text != "later" || b.err != nil {
		t.Errorf("a later call on the connection: %q, %v", b.text, b.err)
	}
}

func TestBackEndsWithConnection(t *testing.T) {
	c := newCallee(t)
	b := c.called(t.Context())
	must(t, c.link.Close())
	if <-b.done; !errors.Is(b.err, fsapi.Closed) || !c.back.Closed() {
		t.Errorf("a call under way: %v; closed: %v", b.err, c.back.Closed())
	}
	if _, err := c.back.Call(t.Context(), call(echo), nil); !errors.Is(err, fsapi.Closed) {
		t.Errorf("a later call: %v", err)
	}
}

func TestReplyWithoutCallEndsConnection(t *testing.T) {
	c := newCallee(t)
	c.answer(&callBack{xid: 1}, "")
	if _, err := c.link.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("read: %v", err)
	}
}
