package forward

import (
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Gate is a door's net.Listener. It yields the clients of its own listener and those handed to Pass. Safe for
// concurrent use.
type Gate struct {
	listener net.Listener  // nil if the proxy owns the port
	addr     net.Addr      // the local address that Addr reports
	conns    chan net.Conn // unbuffered
	failed   chan error    // errors from listener.Accept
	once     sync.Once
	closed   chan struct{}
}

// NewGate returns a gate that accepts from l. Closing the gate closes l.
func NewGate(l net.Listener) *Gate {
	g := NewForwardedGate(l.Addr())
	g.listener = l
	go func() { // until Close
		for {
			c, err := l.Accept()
			if err == nil {
				if !g.Pass(c) {
					_ = c.Close()
				}
				continue
			}
			select {
			case g.failed <- err:
			case <-g.closed:
				return
			}
		}
	}()
	return g
}

// NewForwardedGate returns a gate without a listener, which reports the address at.
func NewForwardedGate(at net.Addr) *Gate {
	return &Gate{addr: at, conns: make(chan net.Conn), failed: make(chan error), closed: make(chan struct{})}
}

// Pass hands a connection to the door, and blocks until the door accepts it or closes. If it returns false, as
// it always does for a nil Gate, the caller still owns c.
func (g *Gate) Pass(c net.Conn) bool {
	if g == nil {
		return false
	}
	select {
	case g.conns <- c:
		return true
	case <-g.closed:
		return false
	}
}

// Accept implements net.Listener.
func (g *Gate) Accept() (net.Conn, error) {
	select {
	case c := <-g.conns:
		return c, nil
	case err := <-g.failed:
		return nil, err
	case <-g.closed:
		return nil, &net.OpError{Op: "accept", Net: g.addr.Network(), Addr: g.addr, Err: net.ErrClosed}
	}
}

// Addr implements net.Listener.
func (g *Gate) Addr() net.Addr { return g.addr }

// Close implements net.Listener.
func (g *Gate) Close() (err error) {
	g.once.Do(func() {
		close(g.closed)
		if g.listener != nil {
			err = g.listener.Close()
		}
	})
	return err
}

// Gates holds the gates of one server, by configuration section. The zero value is for a server without a
// Proxy. Safe for concurrent use.
type Gates struct {
	// Log is told when the clients of the gates' own ports reach their limit. It may be nil.
	Log *slog.Logger

	proxy  *Proxy // owns the ports; nil: the gates open their own
	hosted bool   // the gates belong to a Host, not to the server of one leader term

	m sync.Map // *Gate by section

	once   sync.Once
	bodies *httpdoor.Budget // of all HTTP doors; set by once
}

// Add registers g for a section, replacing any earlier gate, and returns it. A nil g unregisters the section.
func (gs *Gates) Add(section string, g *Gate) *Gate {
	gs.m.Store(section, g)
	return g
}

// get returns the gate of a door; nil if there is none.
func (gs *Gates) get(section string) *Gate {
	v, _ := gs.m.Load(section)
	g, _ := v.(*Gate)
	return g
}

// Has reports whether the door of a section listens.
func (gs *Gates) Has(section string) bool {
	g := gs.get(section)
	if g == nil {
		return false
	}
	return !chans.IsClosed(g.closed)
}

// HasPort reports whether clients reach an open door at its address. That is false while the Proxy cannot open the
// port, which may then belong to another program.
func (gs *Gates) HasPort(section string) bool {
	if gs.proxy == nil {
		return true
	}
	gs.proxy.mu.Lock()
	defer gs.proxy.mu.Unlock()
	_, open := gs.proxy.ports[section]
	return open
}

// Listen opens the port of a door as its section of c says; nil if the door is off. hosts returns the
// names of the cluster's nodes, which HTTP doors accept in the Host header.
func (gs *Gates) Listen(section string, c *config.Config, hosts func() []string) (net.Listener, error) {
	g, err := gs.open(section, c)
	gs.Add(section, g)
	if g == nil || err != nil {
		return nil, err
	}
	if !isHTTP(section) {
		return g, nil
	}
	gs.once.Do(func() {
		gs.bodies = httpdoor.NewBudget(int(c.NodeBuffer(bodyBudget, 8<<20)), int(c.NodeBuffer(transferBudget, 4<<20)))
	})
	l := httpdoor.Listener{Listener: g, Network: newNetwork(c, hosts, gs.bodies)}
	if gs.proxy != nil && !gs.hosted {
		l.Passed = gs.Add(NodeGate+section, NewForwardedGate(g.Addr()))
	}
	return l, nil
}

// open returns a gate for the port of a door; nil if the door is off.
func (gs *Gates) open(section string, c *config.Config) (*Gate, error) {
	if gs.proxy != nil {
		at, err := gs.proxy.doorAddress(section)
		if at == nil || err != nil {
			return nil, err
		}
		return NewForwardedGate(at), nil
	}
	l, err := listen(section, c, gs.Log)
	if l == nil || err != nil {
		return nil, err
	}
	return NewGate(l), nil
}

// bodyBudget is the memory for the XML and JSON bodies of all doors together, in bytes.
const bodyBudget = 32 << 20

// transferBudget is the memory for the upload and download buffers of all doors together, in bytes.
const transferBudget = 128 << 20

// newNetwork returns the trusted proxies, accepted host names and memory budget for an HTTP door.
func newNetwork(c *config.Config, nodes func() []string, bodies *httpdoor.Budget) *httpdoor.Network {
	hostname, _ := os.Hostname() // on an error, the configured names still apply
	names := httpdoor.NewNames(os.DirFS("/etc"), hostname, slices.Concat(c.HTTP.Hosts, c.TLS.Names, c.TLS.Domains))
	return &httpdoor.Network{
		Proxies: config.Networks(c.HTTP.TrustedProxies), Bodies: bodies,
		IsOwn: func(name string) bool { return names.Has(name, nodes()) },
	}
}

func isHTTP(section string) bool { return section == "rest" || section == "s3" || section == "webdav" }
