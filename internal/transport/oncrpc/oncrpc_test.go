package oncrpc

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// The procedures of the program under test.
const (
	testProgram = 0x20000099
	echo        = 1 // answers its argument
	hold        = 2 // answers when release is closed
	refuse      = 3
)

type rig struct {
	t       *testing.T
	s       *Server
	addr    string
	release chan struct{}
	held    chan struct{}
}

func newRig(t *testing.T, change func(*Options)) *rig {
	t.Helper()
	r := &rig{t: t, release: make(chan struct{}), held: make(chan struct{}, 1000)}
	o := Options{Name: "test", Programs: []Program{{Number: testProgram, Lowest: 2, Highest: 3, Serve: r.serve}}, MaxRecord: 1 << 20, MaxConnections: 8, Log: slog.New(slog.DiscardHandler)}
	if change != nil {
		change(&o)
	}
	r.s = NewServer(o)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	r.s.Serve(l)
	r.addr = l.Addr().String()
	t.Cleanup(func() { _ = r.s.Shutdown(context.Background()) })
	return r
}

func (r *rig) serve(ctx context.Context, q *Request) rpcmsg.AcceptStat {
	switch q.Procedure {
	case echo:
		text := q.Args.Opaque(1 << 20)
		if q.Args.End() != nil {
			return rpcmsg.GarbageArgs
		}
		q.Results = xdr.AppendOpaque(q.Results, text)
	case hold:
		r.held <- struct{}{}
		select {
		case <-r.release:
		case <-ctx.Done():
			return rpcmsg.SystemErr
		}
	case refuse:
		return q.Refuse(rpcmsg.AuthTooWeak)
	default:
		return rpcmsg.ProcUnavail
	}
	return rpcmsg.Success
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func call(proc uint32) rpcmsg.Call {
	return rpcmsg.Call{Program: testProgram, Version: 3, Procedure: proc}
}

func TestCall(t *testing.T) {
	r := newRig(t, nil)
	u, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	r.s.ServePacket(u)
	for network, addr := range map[string]string{"tcp": r.addr, "udp": u.LocalAddr().String()} {
		t.Run(network, func(t *testing.T) {
			ask := func(c rpcmsg.Call, text string) (string, error) {
				res, err := Call(t.Context(), network, addr, c, xdr.AppendOpaque(nil, text))
				return res.String(1 << 20), err
			}
			if got, err := ask(call(echo), "hello"); got != "hello" || err != nil {
				t.Errorf("%q, %v", got, err)
			}
			if _, err := ask(call(0), ""); err != nil {
				t.Errorf("NULL: %v", err)
			}
			other, old := call(echo), call(echo)
			other.Program, old.Version = 1, 1
			for want, c := range map[string]rpcmsg.Call{"no such program": other, "not this version": old, "no such procedure": call(9), "refuses": call(refuse)} {
				if _, err := ask(c, ""); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want %q", err, want)
				}
			}
		})
	}
}

// A call that takes long keeps no other from being answered on the same connection, and a
// record may come in pieces.
func TestPipeline(t *testing.T) {
	r := newRig(t, nil)
	c, err := net.Dial("tcp", r.addr)
	must(t, err)
	defer c.Close()
	send := func(xid, proc uint32, args []byte, pieces int) {
		t.Helper()
		m := call(proc)
		m.XID = xid
		b := append(m.Append(nil), args...)
		for ; pieces > 1; pieces-- {
			_, err := c.Write(append(xdr.AppendUint32(nil, 5), b[:5]...))
			must(t, err)
			b = b[5:]
		}
		_, err := c.Write(append(xdr.AppendUint32(nil, 1<<31|uint32(len(b))), b...))
		must(t, err)
	}
	answer := func() (uint32, string) {
		t.Helper()
		n, last, err := rpcmsg.ReadMark(c)
		must(t, err)
		b := make([]byte, n)
		_, err = io.ReadFull(c, b)
		must(t, err)
		xid, d, err := rpcmsg.ParseReply(b)
		if err != nil || !last {
			t.Fatal(err)
		}
		return xid, d.String(1 << 20)
	}
	send(1, hold, nil, 1)
	big := strings.Repeat("x", 300<<10)
	send(2, echo, xdr.AppendOpaque(nil, big), 4)
	if xid, text := answer(); xid != 2 || text != big {
		t.Errorf("the first answer is to call %d, of %d bytes", xid, len(text))
	}
	close(r.release)
	if xid, _ := answer(); xid != 1 {
		t.Errorf("the second answer is to call %d", xid)
	}
}

// A client that calls for more than is answered waits, and others do not.
func TestBounded(t *testing.T) {
	r := newRig(t, nil)
	c, err := net.Dial("tcp", r.addr)
	must(t, err)
	defer c.Close()
	m := call(hold)
	b := m.Append(nil)
	b = append(xdr.AppendUint32(nil, 1<<31|uint32(len(b))), b...)
	for range 2 * maxInFlight {
		_, err := c.Write(b)
		must(t, err)
	}
	for range maxInFlight {
		<-r.held
	}
	if _, err := Call(t.Context(), "tcp", r.addr, call(echo), xdr.AppendOpaque(nil, "x")); err != nil {
		t.Errorf("another client: %v", err)
	}
	if n := len(r.held); n > 0 {
		t.Errorf("%d more calls run than may", n)
	}
	close(r.release)
	for range maxInFlight {
		<-r.held
	}
}

func TestCutOff(t *testing.T) {
	r := newRig(t, nil)
	for name, b := range map[string][]byte{
		"too large":    {0xff, 0xff, 0xff, 0xff},
		"endless":      {0, 0, 0, 0},
		"no call":      {0x80, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 1},
		"nothing":      {0x80, 0, 0, 0},
		"half a call":  {0x80, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 0},
		"http request": []byte("GET / HTTP/1.1\r\n\r\n"),
	} {
		t.Run(name, func(t *testing.T) {
			c, err := net.Dial("tcp", r.addr)
			must(t, err)
			defer c.Close()
			_, err = c.Write(b)
			must(t, err)
			must(t, c.SetReadDeadline(time.Now().Add(time.Minute)))
			var late net.Error
			if n, err := c.Read(make([]byte, 1)); n > 0 || errors.As(err, &late) && late.Timeout() {
				t.Errorf("got %d bytes, %v", n, err)
			}
		})
	}
}

// The client that was idle for longest makes room for a new one.
func TestConnections(t *testing.T) {
	r := newRig(t, func(o *Options) { o.MaxConnections = 2 })
	var clients []net.Conn
	for range 3 {
		c, err := net.Dial("tcp", r.addr)
		must(t, err)
		defer c.Close()
		m := call(0)
		b := m.Append(nil)
		_, err = c.Write(append(xdr.AppendUint32(nil, 1<<31|uint32(len(b))), b...))
		must(t, err)
		n, _, err := rpcmsg.ReadMark(c)
		must(t, err)
		_, err = io.ReadFull(c, make([]byte, n))
		must(t, err)
		r.idle()
		clients = append(clients, c)
	}
	must(t, clients[0].SetReadDeadline(time.Now().Add(time.Minute)))
	if _, err := clients[0].Read(make([]byte, 1)); !errors.Is(err, io.EOF) && !strings.Contains(err.Error(), "reset") {
		t.Errorf("the idle connection: %v", err)
	}
}

// idle waits until no call is under way: a reply is sent before its call has ended.
func (r *rig) idle() {
	for busy := true; busy; {
		busy = false
		for _, c := range r.s.net.All() {
			busy = busy || !c.limiter.idle()
		}
		runtime.Gosched()
	}
}

func TestShutdown(t *testing.T) {
	r := newRig(t, nil)
	ended := make(chan error, 1)
	go func() {
		_, err := Call(t.Context(), "tcp", r.addr, call(hold), nil)
		ended <- err
	}()
	<-r.held
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := r.s.Shutdown(ctx); !errors.Is(err, fsapi.TimedOut) {
		t.Errorf("with a call under way: %v", err)
	}
	if err := <-ended; err == nil {
		t.Error("a call that was cut off succeeded")
	}
}

// A peer sees from where it is called.
func TestCaller(t *testing.T) {
	from := make(chan netip.AddrPort, 1)
	r := newRig(t, func(o *Options) {
		o.Programs = []Program{{Number: testProgram, Lowest: 3, Highest: 3, Serve: func(_ context.Context, q *Request) rpcmsg.AcceptStat {
			from <- q.Client
			return rpcmsg.Success
		}}}
	})
	u, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	r.s.ServePacket(u)
	local := netip.MustParseAddr("127.0.0.2")
	for network, addr := range map[string]string{"tcp": r.addr, "udp": u.LocalAddr().String()} {
		for _, c := range []Caller{{}, {Local: local}, {Reserved: true}, {Local: local, Reserved: true}} {
			_, err := c.Call(t.Context(), network, addr, call(echo), nil)
			must(t, err)
			got := <-from
			if c.Local.IsValid() && got.Addr() != c.Local {
				t.Errorf("%s: called from %v, want %v", network, got, c.Local)
			}
			if reserved := got.Port() < 1024; reserved && !c.Reserved || !reserved && c.Reserved && os.Geteuid() == 0 {
				t.Errorf("%s: %+v called from port %d", network, c, got.Port())
			}
		}
	}
}
