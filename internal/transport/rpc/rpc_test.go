package rpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// echo answers with what it got. Some calls do other things.
type echo struct {
	mu      sync.Mutex
	notices []string
	ended   chan error // of calls that waited
}

const (
	opEcho = 1
	opFail = 2
	opWait = 3
	opData = 4 // as many bytes as the head has
)

func (e *echo) Call(ctx context.Context, c *Call) (Reply, error) {
	switch c.Op {
	case opFail:
		return Reply{}, fsapi.Errorf(fsapi.NoSpace, "no room for %s", c.Head)
	case opWait:
		<-ctx.Done()
		e.ended <- ctx.Err()
		return Reply{}, ctx.Err()
	case opData:
		b := c.ReplyBuffer(len(c.Head))
		copy(b, c.Head)
		return Reply{Data: b}, nil
	}
	b := c.ReplyBuffer(len(c.Data))
	copy(b, c.Data)
	return Reply{bytes.Clone(c.Head), b}, nil
}

func (e *echo) Notice(op uint16, head []byte) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.notices = append(e.notices, fmt.Sprint(op, string(head)))
}

// pair is both ends of a connection in memory.
type pair struct {
	testing.TB
	client *Client
	server *Server
	e      *echo
	raw    net.Conn // the client's
	served chan error
}

func connect(t testing.TB, notice func(uint16, []byte)) *pair {
	t.Helper()
	a, b := net.Pipe()
	p := &pair{TB: t, e: &echo{ended: make(chan error, 10)}, raw: a, served: make(chan error, 1)}
	accepted := make(chan error)
	go func() {
		s, h, err := Accept(b, Versions{1, 3}, NewPool(64<<20), func(_ *Server, hello []byte) (Handler, []byte, error) {
			return p.e, append([]byte("hello "), hello...), nil
		})
		p.server = s
		accepted <- err
		if err == nil {
			p.served <- s.Serve(h)
		}
	}()
	c, welcome, err := Connect(t.Context(), a, Versions{2, 9}, []byte("you"), notice)
	if err != nil {
		t.Fatal(err)
	}
	if err := <-accepted; err != nil {
		t.Fatal(err)
	}
	if p.client = c; string(welcome) != "hello you" {
		t.Fatalf("welcomed with %q", welcome)
	}
	return p
}

func (p *pair) close() {
	p.client.Close()
	<-p.served
}

func TestCalls(t *testing.T) {
	p := connect(t, nil)
	defer p.close()
	var wg sync.WaitGroup
	for i := range 100 {
		wg.Go(func() {
			data := bytes.Repeat([]byte{byte(i)}, i*1000)
			into := make([]byte, len(data)+1)
			head, n, err := p.client.Call(t.Context(), opEcho, []byte(fmt.Sprint(i)), data, into)
			if err != nil || string(head) != fmt.Sprint(i) || !bytes.Equal(into[:n], data) {
				t.Errorf("call %d: %q, %d bytes, %v", i, head, n, err)
			}
		})
	}
	wg.Wait()
	_, _, err := p.client.Call(t.Context(), opFail, []byte("this"), nil, nil)
	if fsapi.KindOf(err) != fsapi.NoSpace || err.Error() != "no room for this" {
		t.Errorf("a failure came as %v", err)
	}
	if _, _, err := p.client.Call(t.Context(), opEcho, make([]byte, MaxHead+1), nil, nil); fsapi.KindOf(err) != fsapi.TooBig {
		t.Errorf("a head that is too large: %v", err)
	}
}

// handlerFunc is a Handler without notices.
type handlerFunc func(ctx context.Context, c *Call) (Reply, error)

func (h handlerFunc) Call(ctx context.Context, c *Call) (Reply, error) { return h(ctx, c) }
func (handlerFunc) Notice(uint16, []byte)                              {}

// A call that is passed on holds its data until it is answered. That must not stop the answers before its own.
func TestPassWithFullPool(t *testing.T) {
	far := connect(t, nil)
	defer far.close()
	entered := make(chan struct{}, 2)
	relay := handlerFunc(func(ctx context.Context, c *Call) (Reply, error) {
		entered <- struct{}{}
		return far.client.Forward(ctx, c.Op, c.Head, c.Data, c.ForwardBuffer)
	})
	a, b := net.Pipe()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if s, _, err := Accept(b, Versions{1, 1}, NewPool(4<<20), func(*Server, []byte) (Handler, []byte, error) { return relay, nil, nil }); err == nil {
			_ = s.Serve(relay) // it ends with the client
		}
	})
	near, _, err := Connect(t.Context(), a, Versions{1, 1}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wg.Go(func() { _, _, _ = near.Call(ctx, opWait, nil, make([]byte, 1<<20), nil) }) // it ends with ctx
	<-entered
	got := make([]byte, 4)
	if _, _, err := near.Call(ctx, opData, []byte("data"), nil, got); err != nil || string(got) != "data" {
		t.Errorf("got %q: %v", got, err)
	}
}

// A server finishes a call whose connection is lost, but not one that is cancelled, so a proxy must keep the two apart.
func TestForwardKeepsCause(t *testing.T) {
	for _, cause := range []error{ErrBroken, context.Canceled} {
		ctx, end := context.WithCancelCause(t.Context())
		seen := make(chan error, 1)
		handler := handlerFunc(func(ctx context.Context, _ *Call) (Reply, error) {
			end(cause)
			<-ctx.Done()
			seen <- context.Cause(ctx)
			return Reply{}, ctx.Err()
		})
		a, b := net.Pipe()
		var serving sync.WaitGroup
		serving.Go(func() {
			if s, _, err := Accept(b, Versions{1, 1}, NewPool(4<<20), func(*Server, []byte) (Handler, []byte, error) { return handler, nil, nil }); err == nil {
				_ = s.Serve(handler) // it ends with the client
			}
		})
		c, _, err := Connect(t.Context(), a, Versions{1, 1}, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Forward(ctx, opWait, nil, nil, func(n int) []byte { return make([]byte, n) })
		if got := <-seen; !errors.Is(got, cause) || !errors.Is(err, cause) {
			t.Errorf("after %q, the server sees %q, and Forward returns %q", cause, got, err)
		}
		c.Close()
		serving.Wait()
	}
}

func TestNotices(t *testing.T) {
	var got []string // read and written by turns: a notice comes before the answer after it
	p := connect(t, func(op uint16, head []byte) { got = append(got, fmt.Sprint(op, string(head))) })
	defer p.close()
	if err := errors.Join(p.client.Notify(7, []byte("a")), p.client.Notify(8, nil), p.server.Notify(9, []byte("b"))); err != nil {
		t.Fatal(err)
	}
	if _, _, err := p.client.Call(t.Context(), opEcho, nil, nil, nil); err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(got) != "[9b]" || fmt.Sprint(p.e.notices) != "[7a 8]" {
		t.Errorf("the client got %v, the server %v", got, p.e.notices)
	}
}

func TestDeadlineAndCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, nil)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, _, err := p.client.Call(ctx, opWait, nil, nil, nil); fsapi.KindOf(err) != fsapi.TimedOut {
			t.Errorf("after the deadline: %v", err)
		}
		if err := <-p.e.ended; err == nil {
			t.Error("the server was not told of the deadline")
		}
		ctx, cancel = context.WithCancel(t.Context())
		time.AfterFunc(time.Hour, cancel) // pings keep the connection
		if _, _, err := p.client.Call(ctx, opWait, nil, nil, nil); fsapi.KindOf(err) != fsapi.Interrupted {
			t.Errorf("after cancel: %v", err)
		}
		if err := <-p.e.ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the server's call ended with %v", err)
		}
		p.close()
	})
}

// tardy is a context that ends a second after its deadline, as on a busy machine.
type tardy struct{ context.Context }

func (c tardy) Deadline() (time.Time, bool) {
	end, ok := c.Context.Deadline()
	return end.Add(-time.Second), ok
}

// A call that its deadline has ended returns with a context that says so, also if the server noticed first.
func TestServerNoticesDeadlineFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, nil)
		defer p.close()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, _, err := p.client.Call(tardy{ctx}, opWait, nil, nil, nil); fsapi.KindOf(err) != fsapi.TimedOut || ctx.Err() == nil {
			t.Errorf("the call ends with %v, and its context says %v", err, ctx.Err())
		}
	})
}

func TestLostConnection(t *testing.T) {
	p := connect(t, nil)
	errs := make(chan error)
	go func() {
		_, _, err := p.client.Call(t.Context(), opWait, nil, nil, nil)
		errs <- err
	}()
	for len(p.server.under()) == 0 {
		runtime.Gosched()
	}
	_ = p.raw.Close()
	if err := <-errs; !errors.Is(err, ErrBroken) {
		t.Errorf("a call that was under way: %v", err)
	}
	<-p.served
	<-p.client.Done()
	if _, _, err := p.client.Call(t.Context(), opEcho, nil, nil, nil); !errors.Is(err, ErrBroken) {
		t.Errorf("a call after that: %v", err)
	}
}

// under are the calls under way.
func (s *Server) under() (ids []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.calls {
		ids = append(ids, id)
	}
	return ids
}

// TestSilence freezes the server.
func TestSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		go func() {
			s, _, err := Accept(b, Versions{1, 1}, NewPool(1<<20), func(*Server, []byte) (Handler, []byte, error) { return &echo{}, nil, nil })
			if err == nil { // nobody calls Serve
				time.Sleep(time.Minute)
				s.Close()
				s.cancel(ErrBroken)
				s.workers.Close()
			}
		}()
		c, _, err := Connect(t.Context(), a, Versions{1, 1}, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if _, _, err := c.Call(t.Context(), opEcho, nil, nil, nil); !errors.Is(err, ErrBroken) {
			t.Errorf("a call of a frozen server: %v", err)
		}
		if took := time.Since(start); took > 2*IdleTimeout {
			t.Errorf("noticed after %v", took)
		}
		time.Sleep(time.Minute)
	})
}

// slowConn receives 64 KiB a second.
type slowConn struct{ net.Conn }

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), 16<<10)])
	time.Sleep(time.Duration(n) * time.Second / (64 << 10))
	return n, err
}

// TestSlowUploadIsNotSilence: the pings of the client wait behind its data.
func TestSlowUploadIsNotSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		served := make(chan error, 1)
		go func() {
			s, h, err := Accept(slowConn{b}, Versions{1, 1}, NewPool(4<<20), func(*Server, []byte) (Handler, []byte, error) { return &echo{}, nil, nil })
			if err == nil {
				err = s.Serve(h)
			}
			served <- err
		}()
		c, _, err := Connect(t.Context(), a, Versions{1, 1}, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := c.Call(t.Context(), opData, nil, make([]byte, 1<<20), nil); err != nil {
			t.Error(err)
		}
		c.Close()
		<-served
	})
}

func TestVersions(t *testing.T) {
	for _, x := range []struct {
		client Versions
		want   string
	}{{Versions{1, 4}, "the client is too old"}, {Versions{8, 9}, "the server is too old"}} {
		a, b := net.Pipe()
		go func() {
			_, _, _ = Accept(b, Versions{5, 7}, NewPool(1<<20), nil)
		}()
		_, _, err := Connect(t.Context(), a, x.client, nil, nil)
		if fsapi.KindOf(err) != fsapi.NotSupported || !bytes.Contains([]byte(err.Error()), []byte(x.want)) {
			t.Errorf("%v: %v", x.client, err)
		}
	}
}

// TestOthers talks to what is no server, and to a server what is no client.
func TestOthers(t *testing.T) {
	a, b := net.Pipe()
	go func() {
		_, _ = b.Read(make([]byte, 1000))
		_, _ = b.Write(bytes.Repeat([]byte("HTTP/1.1 400 Bad Request\r\n"), 2))
	}()
	if _, _, err := Connect(t.Context(), a, Versions{1, 1}, nil, nil); fsapi.KindOf(err) != fsapi.Invalid {
		t.Errorf("a web server: %v", err)
	}
	a, b = net.Pipe()
	go func() { _, _ = a.Write([]byte("GET / HTTP/1.1\r\nHost: strake\r\n\r\n")) }()
	if _, _, err := Accept(b, Versions{1, 1}, NewPool(1<<20), nil); err == nil {
		t.Error("a browser was taken for a client")
	}
}

func FuzzFrame(f *testing.F) {
	var b [headerLen]byte
	(&frameHeader{headLen: 3, dataLen: 5, id: 7, arg: 9, op: 11, kind: kindCall}).put(&b)
	f.Add(b[:])
	f.Fuzz(func(t *testing.T, in []byte) {
		got, err := readFrame(bytes.NewReader(in))
		if err != nil {
			return
		}
		var again [headerLen]byte
		got.put(&again)
		if !bytes.Equal(again[:], in[:headerLen]) {
			t.Errorf("%x became %x", in[:headerLen], again)
		}
	})
}

func BenchmarkCall(b *testing.B) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		s, h, err := Accept(c, Versions{1, 1}, NewPool(64<<20), func(*Server, []byte) (Handler, []byte, error) { return &echo{}, nil, nil })
		if err == nil {
			_ = s.Serve(h)
		}
	}()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	c, _, err := Connect(b.Context(), conn, Versions{1, 1}, nil, nil)
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	for _, size := range []int{0, 4 << 10, 1 << 20} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			data, into := make([]byte, size), make([]byte, size)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			for b.Loop() {
				if _, _, err := c.Call(b.Context(), opEcho, []byte("a head of some length, as calls have"), data, into); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
