package stream

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

func TestShareOfDescriptors(t *testing.T) {
	for openFiles, want := range map[int]int{1024: 256, 20_000: 8976, 524_288: 261_120} {
		if got := newBudget(openFiles).most; got != want {
			t.Errorf("%d open files allow %d connections, want %d", openFiles, got, want)
		}
	}
}

// limitedPort is a listener within a budget.
type limitedPort struct {
	net.Listener
	t *testing.T
}

func newLimitedPort(t *testing.T, b *budget, log *slog.Logger) limitedPort {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l = b.limit(l, log)
	t.Cleanup(func() { l.Close() })
	return limitedPort{l, t}
}

// connect dials, and delivers the server's end once it is accepted, or nil if the listener closes first.
func (p limitedPort) connect() <-chan *net.TCPConn {
	c, err := net.Dial("tcp", p.Addr().String())
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { c.Close() })
	accepted := make(chan *net.TCPConn, 1)
	go func() {
		c, err := p.Accept()
		raw, ok := c.(*net.TCPConn)
		if !ok && !errors.Is(err, net.ErrClosed) {
			p.t.Errorf("accepted %T, %v", c, err)
		}
		accepted <- raw
	}()
	return accepted
}

func TestListenersShareTheBudget(t *testing.T) {
	var logged strings.Builder
	log, b := slog.New(slog.NewTextHandler(&logged, nil)), newBudget(12) // 3 connections
	b.minIdle = 0
	web, nfs := newLimitedPort(t, b, log), newLimitedPort(t, b, log)
	for range 200 {
		(<-web.connect()).Close()
	}
	busy, older, newer := <-web.connect(), <-web.connect(), <-web.connect()
	if logged.Len() > 0 {
		t.Fatalf("closed connections count: %s", &logged)
	}

	for _, c := range []net.Conn{busy, older} {
		b.trackIdle(c, http.StateIdle)
	}
	time.Sleep(time.Microsecond) // a clock may be that coarse
	b.trackIdle(newer, http.StateIdle)
	b.trackIdle(busy, http.StateActive)
	<-nfs.connect()
	if IsClosed(busy) || !IsClosed(older) || IsClosed(newer) {
		t.Fatalf("closed: busy %v, idle longest %v, idle %v", IsClosed(busy), IsClosed(older), IsClosed(newer))
	}

	b.trackIdle(newer, http.StateActive)
	waits := func() <-chan *net.TCPConn {
		accepted := nfs.connect()
		harness.Until(t, "the client waits", func() bool { return len(b.turn) == 1 })
		return accepted
	}
	next := waits()
	busy.Close()
	if <-next == nil {
		t.Fatal("a closed connection made no room")
	}
	next = waits()
	nfs.Close()
	if <-next != nil {
		t.Error("a connection was accepted beyond the budget")
	}
	if n := strings.Count(logged.String(), "ulimit -n"); n != 1 {
		t.Errorf("%d warnings: %s", n, &logged)
	}
}

func TestConnectionBetweenRequestsIsSpared(t *testing.T) {
	b := newBudget(4)
	b.minIdle = time.Hour
	c := <-newLimitedPort(t, b, nil).connect()
	defer c.Close()
	if b.trackIdle(c, http.StateIdle); b.sweep() != nil {
		t.Error("a connection that has just become idle would be closed")
	}
}
