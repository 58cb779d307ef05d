//go:build linux

package roam

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/strakefs/strake/internal/vfs"
)

func connect(t *testing.T) (client, server net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if client, err = net.Dial("tcp", l.Addr().String()); err == nil {
		server, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	return client, server
}

// TestYield: a connection goes on beside one at another node. Once its client has closed it, it changes nothing any more.
func TestYield(t *testing.T) {
	var table Table
	client, server := connect(t)
	g := table.Join("disk", server, func(context.Context) error { return nil })
	defer g.Leave()
	yield := func(subject string, want bool) {
		t.Helper()
		if shared, err := table.Yield(t.Context(), vfs.Arrival{OrderingKey: subject, MultiConn: true}); shared != want || err != nil {
			t.Fatalf("%s is shared: %v, %v", subject, shared, err)
		}
	}
	yield("another disk", false)
	yield("disk", true)
	if err := g.Begin(); err != nil {
		t.Fatal(err)
	}
	g.End()
	_ = client.Close()
	_, _ = io.Copy(io.Discard, server) // until its end has arrived
	yield("disk", false)
	if err := g.Begin(); !errors.Is(err, ErrFenced) {
		t.Errorf("a change after the client has left: %v", err)
	}
}
