package member

import (
	"crypto/tls"
	"io"
	"net"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestVisit: a member brings a client to a door of the home, which sees the client's addresses, and no TLS.
// Nobody else can.
func TestVisit(t *testing.T) {
	h := newHome(t)
	var from Caller
	h.server.o.AcceptForwarded = func(c Caller, v *ForwardedClient) (func(net.Conn), error) {
		if from = c; v.Door != "echo" {
			return nil, fsapi.Errorf(fsapi.NotExist, "no door %s", v.Door)
		}
		return func(c net.Conn) {
			go func() {
				defer c.Close()
				if _, ok := c.(interface{ ConnectionState() tls.ConnectionState }); ok {
					t.Error("it is TLS")
				}
				_, _ = io.WriteString(c, c.RemoteAddr().String()+" at "+c.LocalAddr().String()+": ")
				_, _ = io.Copy(c, c)
			}()
		}, nil
	}
	h.server.o.AllowedForwarders = MembersOnly
	m, err := Join(t.Context(), h.joining("n2", h.invite()))
	must(t, err)

	visit := ForwardedClient{Door: "echo", ClientAddress: "10.0.0.9:700", LocalAddress: "10.0.0.2:2049"}
	c, err := m.Forward(t.Context(), []string{"127.0.0.1:1", h.address}, 0, visit)
	must(t, err)
	defer c.Close()
	_, err = io.WriteString(c, "hello")
	must(t, err)
	must(t, c.(interface{ CloseWrite() error }).CloseWrite())
	if got, err := io.ReadAll(c); string(got) != "10.0.0.9:700 at 10.0.0.2:2049: hello" || err != nil || from.NodeID != m.NodeID {
		t.Errorf("%q from %+v: %v", got, from, err)
	}

	if _, err := m.Forward(t.Context(), []string{h.address}, 0, ForwardedClient{Door: "none"}); fsapi.KindOf(err) != fsapi.NotExist || err.Error() != "no door none" {
		t.Errorf("a door that is not there: %v", err)
	}
	must(t, h.table.Remove(t.Context(), m.NodeID))
	if _, err := m.Forward(t.Context(), []string{h.address}, 0, visit); fsapi.KindOf(err) != fsapi.Unauthorized {
		t.Errorf("a removed node: %v", err)
	}
	stranger := newHome(t)
	if _, err := stranger.table.Identity().Forward(t.Context(), []string{h.address}, 0, visit); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("a node of another cluster: %v", err)
	}
}
