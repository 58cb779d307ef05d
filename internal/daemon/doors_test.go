package daemon

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// restURL is where the REST door is on the network.
func (s *server) restURL() string {
	scheme, listen := s.restAddress()
	return scheme + "://" + listen
}

// hello is a whole door: it lists the root of the volume to whoever connects.
type hello struct{ net.Listener }

func openHello(ctx context.Context, s *server, _ *config.Config) (door, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s.store.Run(ctx, "hello", func(ctx context.Context) error {
		for {
			c, err := l.Accept()
			if err != nil {
				return nil // it was shut down
			}
			fs, name, err := s.store.Volumes.Volume("")
			a, _ := vfs.Walk(ctx, fs, fsapi.Root, "/", true)
			fmt.Fprintln(c, name, a.Ino == fsapi.RootIno, err)
			c.Close()
		}
	})
	return hello{l}, nil
}

func (h hello) Shutdown(context.Context) error { return h.Close() }
func (h hello) Announce(p *banner.Printer)     { p.Line("hello   %s", h.Addr()) }

// A new door takes no more than this: it is opened, announced and shut down as the others.
func TestNewDoor(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen = t.TempDir(), "off"
	s := newServer(slog.New(slog.DiscardHandler), nil)
	s.addDoor("", openHello)
	said, out := io.Pipe()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.run(ctx, cfg, out) }()
	at := ""
	for lines := bufio.NewScanner(said); lines.Scan() && !strings.HasPrefix(lines.Text(), "ready"); {
		if a, ok := strings.CutPrefix(lines.Text(), "hello   "); ok {
			at = a
		}
	}
	c, err := net.Dial("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if b, err := io.ReadAll(c); string(b) != "main true <nil>\n" || err != nil {
		t.Errorf("%q, %v", b, err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if c, err := net.Dial("tcp", at); err == nil {
		c.Close()
		t.Error("it is open after the end")
	}
}

// The error of a door that cannot listen says what to do about it.
func TestListenErrors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for where, want := range map[string]struct {
		kind fsapi.Kind
		text string
	}{
		l.Addr().String(): {fsapi.Busy, "another program has it: give another"},
		"192.0.2.1:0":     {fsapi.Invalid, "this machine has no such address"},
	} {
		_, err := forward.ListenTCP("nfs.listen", where, "give another")
		if fsapi.KindOf(err) != want.kind || !strings.Contains(err.Error(), want.text) || !strings.HasPrefix(err.Error(), "nfs.listen="+where) {
			t.Errorf("%s: %v; want %v with %q", where, err, want.kind, want.text)
		}
	}
}

// busy is a door whose requests take longer than all doors have.
type busy struct{ hello }

func (busy) Shutdown(context.Context) error {
	time.Sleep(2 * time.Millisecond)
	return nil
}

// last is a door that says whether it had time to shut down.
type last struct{ hello }

func (last) Shutdown(ctx context.Context) error { return ctx.Err() }

// A door that takes all the time there is leaves some to the others.
func TestShutDoors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		doors := &doorSet{slots: []*doorSlot{{door: last{}}, {door: busy{}}}} // the last is shut down first
		if err := errors.Join(doors.shut(time.Millisecond, time.Minute)...); err != nil {
			t.Error(err)
		}
	})
}
