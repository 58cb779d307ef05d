//go:build linux

package disk

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/test/harness"
)

// TestNoLossStaysHidden is a model of guests that the server cannot tell apart: a and b share this process, and t has a new
// tunnel for each connection. A flush succeeds only if the guest's write is there, or the guest has seen an error. It fails
// only on a connection's first try, after a crash that no release has followed.
func TestNoLossStaysHidden(t *testing.T) {
	harness.Slow(t)
	stories := map[string]string{
		"lost reply":     "a:write crash a:deaf a:flush a:flush release a:flush",
		"new tunnel":     "t:write crash t:flush release t:flush",
		"shared address": "a:write crash b:write b:flush b:flush b:leave a:flush",
	}
	steps := []string{"crash", "crash", "release"}
	for _, name := range []string{"a", "b", "t"} {
		for _, verb := range []string{"write", "write", "flush", "flush", "deaf", "break", "leave"} {
			steps = append(steps, name+":"+verb)
		}
	}
	for seed := range harness.Size(1, 20) {
		rng := rand.New(rand.NewPCG(uint64(seed), 1))
		for range harness.Size(40, 80) {
			stories[fmt.Sprint("seed ", seed)] += steps[rng.IntN(len(steps))] + " "
		}
	}
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			w := newLossWorld(t)
			for step := range strings.FieldsSeq(story) {
				t.Log(step)
				w.do(step)
			}
		})
	}
}

// guest is a client that reconnects when it next needs its disk.
type guest struct {
	offset  uint64 // of its block
	tunnel  bool
	conn    *peer  // nil: not connected
	mayFail bool   // the next flush on conn
	expects []byte // in its block; nil: nothing, since it is new or has seen an error
}

type lossWorld struct {
	*testing.T
	data    string
	server  *exec.Cmd
	guests  map[string]*guest
	writes  uint64
	crashed bool // since the last release
}

func newLossWorld(t *testing.T) *lossWorld {
	w := &lossWorld{T: t, guests: map[string]*guest{"a": {}, "b": {offset: blockSize}, "t": {offset: 2 * blockSize, tunnel: true}}}
	var err error
	w.data, err = os.MkdirTemp("", "disk") // a socket's path is bounded
	w.ok(err)
	t.Cleanup(func() { os.RemoveAll(w.data) })
	w.server = serve(t, w.data)
	t.Cleanup(w.kill)
	_, err = client.Invoke(t.Context(), client.Dial("", "", w.data), apiv1.CreateDevice, api.DeviceChange{Name: "disk", Size: diskSize})
	w.ok(err)
	return w
}

func (w *lossWorld) ok(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *lossWorld) kill() { _, _ = w.server.Process.Kill(), w.server.Wait() }

func (w *lossWorld) do(step string) {
	switch step {
	case "crash":
		w.kill()
		for _, g := range w.guests {
			g.hangUp()
		}
		w.server, w.crashed = serve(w.T, w.data), true
	case "release": // as the manual says, with the guests stopped
		for _, g := range w.guests {
			g.hangUp()
			g.expects = nil
		}
		release(w.T, w.data)
		if w.crashed = false; w.isReported() {
			w.Fatal("the status still asks for a release")
		}
	default:
		name, verb, _ := strings.Cut(step, ":")
		w.act(w.guests[name], verb)
	}
}

func (w *lossWorld) act(g *guest, verb string) {
	if g.conn == nil {
		g.conn, g.mayFail = new(w.connect(g)), w.crashed
	}
	flush := nbd.Request{Command: nbd.CmdFlush}
	switch verb {
	case "write":
		w.writes++
		g.expects = fill(w.writes)
		w.ok(g.conn.do(nbd.Request{Command: nbd.CmdWrite, Offset: g.offset, Length: blockSize}, g.expects))
	case "flush":
		got := make([]byte, blockSize)
		w.ok(g.conn.do(nbd.Request{Command: nbd.CmdRead, Offset: g.offset, Length: blockSize}, got))
		switch err := g.conn.do(flush, nil); {
		case err == nil && g.expects != nil && !bytes.Equal(got, g.expects):
			w.Fatal("the flush succeeds, and the write is lost")
		case err == nil:
		case !g.mayFail:
			w.Fatalf("the flush fails needlessly: %v", err)
		case !w.isReported():
			w.Fatal("the status does not say how to end the errors")
		default:
			g.expects = nil
		}
		g.mayFail = false
	case "deaf": // a break takes the replies of two flushes
		_, _ = g.conn.do(flush, nil), g.conn.do(flush, nil)
		g.hangUp()
	case "break":
		g.hangUp()
	case "leave":
		_ = g.conn.do(nbd.Request{Command: nbd.CmdDisc}, nil) // it has no reply
		g.hangUp()
		g.expects = nil
	}
}

func (w *lossWorld) isReported() bool {
	s, err := client.Call[api.Status](w.Context(), client.Dial("", "", w.data), "GET", "/v1/status", nil)
	w.ok(err)
	return strings.Contains(fmt.Sprint(s.Advice), "strake nbd release disk")
}

// hangUp closes the connection without CmdDisc, and waits until the server has done so too.
func (g *guest) hangUp() {
	if g.conn != nil {
		g.conn.Conn.(*net.UnixConn).CloseWrite()
		io.Copy(io.Discard, g.conn)
		g.conn = nil
	}
}

func (w *lossWorld) connect(g *guest) peer {
	if !g.tunnel {
		return dial(w.T, w.data)
	}
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	w.ok(err)
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	tunnel := exec.Command(os.Args[0], "-test.run=^TestTunnel$")
	tunnel.Env, tunnel.Stdin = []string{tunnelEnv + "=" + socket(w.data)}, f
	w.ok(tunnel.Run())
	c, err := net.FileConn(f)
	w.ok(err)
	return attach(w.T, c)
}

const tunnelEnv = "DISK_TEST_TUNNEL"

// TestTunnel is the process that the server sees in place of a guest. It connects the socket that is its standard input.
func TestTunnel(t *testing.T) {
	if to := os.Getenv(tunnelEnv); to != "" {
		if err := syscall.Connect(0, &syscall.SockaddrUnix{Name: to}); err != nil {
			t.Fatal(err)
		}
	}
}
