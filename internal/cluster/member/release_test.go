package member

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/test/harness"
)

// formerNode is node n2 as releases up to 0.17.0 appear on the wire: its handshakes name no release.
type formerNode struct {
	id      *Identity
	address string
	release atomic.Value // string, which its greeting reports; "": it has no such service
}

func newFormerNode(t *testing.T, h *home) *formerNode {
	m, err := Join(t.Context(), h.joining("n2", h.invite()))
	must(t, err)
	conf := m.serverTLS()
	conf.NextProtos = []string{forwardProtocol}
	l, err := tls.Listen("tcp", "127.0.0.1:0", conf)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	n := &formerNode{id: m.Identity, address: l.Addr().String()}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go n.serve(c.(*tls.Conn))
		}
	}()
	return n
}

func (n *formerNode) serve(c *tls.Conn) {
	defer c.Close()
	if c.Handshake() != nil {
		return
	}
	if c.ConnectionState().NegotiatedProtocol == forwardProtocol {
		if readJSONLine(c, new(any)) == nil {
			fmt.Fprintln(c, "{}")
		}
		return
	}
	s, h, err := rpc.Accept(c, versions, rpc.NewPool(1<<20), func(_ *rpc.Server, text []byte) (rpc.Handler, []byte, error) {
		if strings.Contains(string(text), `"locate"`) && n.release.Load() == "" {
			return nil, nil, fsapi.Errorf(fsapi.NotSupported, "there is no such service")
		}
		return n, []byte(`{"now":1}`), nil
	})
	if err == nil {
		_ = s.Serve(h)
	}
}

func (n *formerNode) Call(context.Context, *rpc.Call) (rpc.Reply, error) {
	return rpc.Reply{Head: fmt.Appendf(nil, `{"name":"n2","version":%q}`, n.release.Load())}, nil
}

func (n *formerNode) Notice(uint16, []byte) {}

// connect opens a service of the leader. The connection lasts until the test ends.
func (n *formerNode) connect(t *testing.T, h *home) (*rpc.Client, error) {
	c, err := tls.Dial("tcp", h.address, n.id.clientTLS(0))
	must(t, err)
	t.Cleanup(func() { c.Close() })
	cl, _, err := rpc.Connect(t.Context(), c, versions, []byte(`{"service":"members","now":1}`), nil)
	return cl, err
}

// forward brings a client to the leader.
func (n *formerNode) forward(h *home) error {
	conf := n.id.clientTLS(0)
	conf.NextProtos = []string{forwardProtocol}
	c, err := tls.Dial("tcp", h.address, conf)
	if err != nil {
		return err
	}
	defer c.Close()
	fmt.Fprintln(c, `{"door":"rest"}`)
	var reply forwardReply
	if err := readJSONLine(c, &reply); err != nil || reply.Kind == 0 {
		return err
	}
	return &fsapi.Error{Kind: reply.Kind, Msg: reply.Error}
}

// A node before OldestRelease is refused on every kind of connection, whichever end opens it, until it is upgraded.
func TestOldNodeIsRefused(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	n := newFormerNode(t, h)
	var recorded atomic.Value
	recorded.Store(n.address)
	h.server.o.Addresses = func(Caller) []string { return []string{recorded.Load().(string)} }
	h.server.o.AcceptForwarded = func(Caller, *ForwardedClient) (func(net.Conn), error) { return func(c net.Conn) { c.Close() }, nil }
	ways := map[string]func() error{
		"a call to it": func() error {
			_, err := call(ctx, h.table.Identity(), n.address, "drives", 2)
			return err
		},
		"a client for it": func() error {
			c, err := h.table.Identity().Forward(ctx, []string{n.address}, 2, ForwardedClient{Door: "rest"})
			if err == nil {
				c.Close()
			}
			return err
		},
		"a call from it": func() error {
			_, err := n.connect(t, h)
			return err
		},
		"a client from it": func() error { return n.forward(h) },
	}
	const rest = ": rolling upgrades work from v0.17.0 on. Upgrade every node to v0.17.0 first, or stop all nodes, upgrade them, and start them again"
	for _, c := range []struct{ release, want string }{
		{"", "node at " + n.address + " runs an old release of Strake"},
		{"v0.9.0", "node n2 runs Strake v0.9.0"},
		{"v0.16.0 e51748e61234", "node n2 runs Strake v0.16.0 e51748e61234"},
		{"v0.17.0 297131881234", ""},
		{"v1.0.0", ""},
	} {
		n.release.Store(c.release)
		want := c.want + ", which cannot be in one cluster with " + ownRelease() + rest
		for way, try := range ways {
			err := try()
			if c.want != "" && strings.HasSuffix(way, "from it") { // a caller is admitted while its release is not known yet
				harness.Until(t, "a refusal", func() bool { err = try(); return fsapi.KindOf(err) == fsapi.NoDevice })
			}
			switch {
			case c.want == "" && err != nil:
				t.Errorf("%q, %s: %v", c.release, way, err)
			case c.want != "" && (fsapi.KindOf(err) != fsapi.NoDevice || !strings.HasSuffix(fmt.Sprint(err), want)):
				t.Errorf("%q, %s: got %v, want %s", c.release, way, err, want)
			}
		}
	}

	// A node that has moved can be asked for its release only after it has reported its address.
	n.release.Store("v0.16.0")
	recorded.Store("")
	moved, err := n.connect(t, h)
	must(t, err)
	recorded.Store(n.address)
	harness.Until(t, "the old node is disconnected", func() bool { return chans.IsClosed(moved.Done()) })
}

func TestOldMachineCannotJoin(t *testing.T) {
	h := newHome(t)
	var req joinRequest
	must(t, json.Unmarshal([]byte(`{"name":"n2","level":6}`), &req)) // as 0.9.0 sends it
	_, err := h.table.acceptJoin(t.Context(), &req, "key", nil)
	if old, ok := errors.AsType[*TooOldError](err); !ok || old.Node != "n2" || fsapi.KindOf(err) != fsapi.Invalid {
		t.Errorf("got %v", err)
	}
}
