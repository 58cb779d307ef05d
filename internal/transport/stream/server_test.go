package stream

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// echo answers each line, and takes as long for one that begins with h as hold is open.
type echo struct {
	*Conn
	hold chan struct{}
	held chan struct{}
}

func (e *echo) Serve() error {
	for in := bufio.NewReader(e); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			return err
		}
		if line[0] == 'h' {
			e.held <- struct{}{}
			<-e.hold
		}
		if _, err := io.WriteString(e, line); err != nil {
			return err
		}
	}
}

type rig struct {
	*testing.T
	*Server[*echo]
	hold, held chan struct{}
}

func newRig(t *testing.T, spare func([]*echo) *Conn) *rig {
	return &rig{
		t, New(Options[*echo]{Name: "echo", MaxConns: 2, Evict: spare, Log: slog.New(slog.DiscardHandler)}),
		make(chan struct{}), make(chan struct{}, 10),
	}
}

// listen serves at a socket, and returns how to connect to it.
func (r *rig) listen() func() net.Conn {
	r.Helper()
	l, err := net.Listen("unix", filepath.Join(r.TempDir(), "s"))
	if err != nil {
		r.Fatal(err)
	}
	r.Serve(l, func(c *Conn) *echo { return &echo{c, r.hold, r.held} })
	return func() net.Conn {
		c, err := net.Dial("unix", l.Addr().String())
		if err != nil {
			r.Fatal(err)
		}
		r.Cleanup(func() { c.Close() })
		return c
	}
}

// says sends a line, and reports whether it comes back.
func says(c net.Conn, line string) bool {
	_, _ = io.WriteString(c, line+"\n")
	got, err := bufio.NewReader(c).ReadString('\n')
	return err == nil && got == line+"\n"
}

// A listener has its own connections: those of one cannot keep out those of another.
func TestMost(t *testing.T) {
	r := newRig(t, nil)
	dial, other := r.listen(), r.listen()
	for range 2 {
		if !says(dial(), "x") {
			t.Error("a connection that there may be is refused")
		}
	}
	if says(dial(), "x") {
		t.Error("there is a connection too many")
	}
	if !says(other(), "x") {
		t.Error("another listener's connection is refused")
	}
}

func TestSpare(t *testing.T) {
	r := newRig(t, func(all []*echo) *Conn {
		oldest := all[0].Conn
		for _, e := range all {
			if e.ID < oldest.ID {
				oldest = e.Conn
			}
		}
		return oldest
	})
	dial := r.listen()
	first, second := dial(), dial()
	if !says(first, "x") || !says(second, "x") || !says(dial(), "x") {
		t.Fatal("a new connection is refused")
	}
	if says(first, "x") || !says(second, "x") {
		t.Error("another connection ended than should")
	}
}

// What was read before the end is answered.
func TestShutdown(t *testing.T) {
	r := newRig(t, nil)
	c, idle := r.listen()(), r.listen()()
	if !says(idle, "x") { // it is accepted now
		t.Fatal("a connection is refused")
	}
	answered := make(chan bool)
	go func() { answered <- says(c, "hold") }()
	<-r.held
	ended := make(chan error)
	go func() { ended <- r.Shutdown(context.Background()) }()
	if n, err := idle.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("a connection that is idle: %d bytes, %v", n, err)
	}
	close(r.hold)
	if !<-answered {
		t.Error("a request under way got no answer")
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "late"))
	if err != nil {
		t.Fatal(err)
	}
	r.Serve(l, nil)
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after the end somebody listens: %v", err)
	}
}

func TestCutOff(t *testing.T) {
	r := newRig(t, nil)
	c := r.listen()()
	go says(c, "hold")
	<-r.held
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	go func() { // as a request does that hears of the end
		<-r.Context().Done()
		close(r.hold)
	}()
	if err := r.Shutdown(ctx); !errors.Is(err, fsapi.TimedOut) {
		t.Errorf("got %v", err)
	}
}
