package member

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// forwardProtocol is the ALPN name (RFC 7301) of a connection between nodes that carries a forwarded client instead of
// RPC. After one line of JSON each way, it carries the client's bytes unchanged.
const forwardProtocol = "strake-visit-1"

// ForwardedClient describes a client connection that one node proxies to a door of another.
type ForwardedClient struct {
	Door          string `json:"door"`   // the door's section in the configuration
	ClientAddress string `json:"client"` // HOST:PORT
	LocalAddress  string `json:"at"`     // HOST:PORT that the client connected to

	// Security is the TLS that the node's configuration demands at this door, as in config.Security.
	Security uint8 `json:"security,omitempty"`
	// UsesStoreCA is set if the node's door is configured to use a certificate from the store's own CA.
	UsesStoreCA bool `json:"own_tls,omitempty"`
	// Proxies are the node's trusted proxies, if the client is one of them.
	Proxies []netip.Prefix `json:"proxies,omitempty"`
}

// DoorHost is a node that serves clients itself, including those forwarded by nodes without keys.
type DoorHost struct {
	NodeID  NodeID   `json:"number"`
	Address string   `json:"address"`
	Doors   []string `json:"doors"` // as ForwardedClient.Door
}

// forwardTimeout limits the handshake with one address.
const forwardTimeout = 2 * time.Second

// maxForwardHeader limits a line of the handshake, in bytes.
const maxForwardHeader = 4 << 10

// forwardRequest is the first line of a forwarded connection.
type forwardRequest struct {
	ForwardedClient
	Release string   `json:"release,omitempty"` // as in hello
	History *History `json:"history,omitempty"` // that the forwarding node follows
}

// forwardReply accepts or refuses a ForwardedClient.
type forwardReply struct {
	Kind    fsapi.Kind `json:"kind,omitempty"` // of the refusal; 0: there is none
	Error   string     `json:"error,omitempty"`
	Release string     `json:"release,omitempty"` // as in hello
}

// Forward opens a connection for a client to a door of node n, or of the leader if n is 0, trying addresses in order.
// It returns the node's refusal, or fsapi.NoDevice if the node is unreachable or too old.
func (i *Identity) Forward(ctx context.Context, addresses []string, n NodeID, v ForwardedClient) (net.Conn, error) {
	text, err := json.Marshal(forwardRequest{v, ownRelease(), i.history()})
	if err != nil {
		return nil, err
	}
	errs := make([]error, 0, len(addresses))
	for _, at := range addresses {
		ctx, cancel := context.WithTimeout(ctx, forwardTimeout) // another may answer
		c, err := i.forwardTo(ctx, at, n, append(text, '\n'))
		cancel()
		if err == nil || fsapi.KindOf(err) != fsapi.NoDevice {
			return c, err
		}
		errs = append(errs, err)
	}
	return nil, fsapi.Errorf(fsapi.NoDevice, "the node cannot be reached: %w", errors.Join(errs...))
}

func (i *Identity) forwardTo(ctx context.Context, address string, n NodeID, text []byte) (net.Conn, error) {
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, explainDialError(address, err)
	}
	conf := i.clientTLS(n)
	conf.NextProtos = []string{forwardProtocol}
	c := tls.Client(raw, conf)
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, explainDialError(address, err)
	}
	var reply forwardReply
	if _, err = c.Write(text); err == nil {
		err = readJSONLine(c, &reply)
	}
	if err != nil {
		err = explainDialError(address, err)
	} else {
		err = i.checkServer(ctx, address, reply.Release)
	}
	if err == nil && reply.Kind != 0 {
		err = &fsapi.Error{Kind: reply.Kind, Msg: reply.Error}
	}
	if err == nil {
		return c, nil
	}
	_ = raw.Close()
	return nil, err
}

// readJSONLine reads a line of JSON, and not a byte more.
func readJSONLine(r io.Reader, v any) error {
	var line bytes.Buffer
	for b := make([]byte, 1); line.Len() < maxForwardHeader; line.WriteByte(b[0]) {
		if _, err := io.ReadFull(r, b); err != nil {
			return err
		}
		if b[0] == '\n' {
			return json.Unmarshal(line.Bytes(), v)
		}
	}
	return fsapi.Errorf(fsapi.Invalid, "a line of more than %d bytes", maxForwardHeader)
}

// serveForwarded hands a forwarded client to its door, and returns when the door closes the connection.
func (sc *serverConn) serveForwarded(c *tls.Conn) error {
	_ = c.SetDeadline(time.Now().Add(handshakeTimeout))
	var v forwardRequest
	if err := readJSONLine(c, &v); err != nil {
		return err
	}
	enter, err := sc.authorizeForward(c.ConnectionState(), &v)
	reply := forwardReply{Release: ownRelease()}
	if err != nil {
		reply.Kind, reply.Error = max(fsapi.KindOf(err), 1), err.Error()
	}
	text, jerr := json.Marshal(reply)
	if jerr != nil {
		return jerr
	}
	if _, werr := c.Write(append(text, '\n')); werr != nil || err != nil {
		return errors.Join(err, werr)
	}
	_ = c.SetDeadline(time.Time{})
	in := &forwardedConn{Conn: c, closed: make(chan struct{}), client: parseTCPAddr(v.ClientAddress), local: parseTCPAddr(v.LocalAddress), proxies: v.Proxies}
	enter(in)
	<-in.closed
	return nil
}

// authorizeForward checks that the peer may forward clients, and returns the door's entry point.
func (sc *serverConn) authorizeForward(state tls.ConnectionState, v *forwardRequest) (enter func(net.Conn), err error) {
	s := sc.s
	peer, err := s.identify(state, false)
	if err != nil {
		return nil, err
	}
	peer.Address, _, _ = net.SplitHostPort(sc.raw.RemoteAddr().String())
	opts := s.leader.Load()
	if opts == nil {
		opts = &s.o
	}
	if opts.AcceptForwarded == nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "this node is not the leader")
	}
	if err := opts.Identity.CheckHistory(v.History); err != nil {
		return nil, err
	}
	sc.caller.Store(&peer)
	sc.servedBy.Store(opts)
	if err := opts.authorize(&Service{AllowedCallers: opts.AllowedForwarders}, peer); err != nil {
		return nil, err
	}
	if err := sc.checkCaller(opts, peer, v.Release); err != nil {
		return nil, err
	}
	if opts != &s.o && s.leader.Load() != opts {
		return nil, fsapi.Errorf(fsapi.NoDevice, "this node is no longer the leader")
	}
	return opts.AcceptForwarded(peer, &v.ForwardedClient)
}

// forwardedConn presents a forwarded client to a door, with the addresses of the original connection. It hides the TLS
// between the nodes, because the client's own connection may be unencrypted.
type forwardedConn struct {
	net.Conn
	client, local net.Addr
	proxies       []netip.Prefix
	once          sync.Once
	closed        chan struct{}
}

// RemoteAddr implements net.Conn.
func (c *forwardedConn) RemoteAddr() net.Addr { return c.client }

// LocalAddr implements net.Conn.
func (c *forwardedConn) LocalAddr() net.Addr { return c.local }

// Forwarded marks the connection as forwarded.
func (c *forwardedConn) Forwarded() {}

// Proxies returns ForwardedClient.Proxies.
func (c *forwardedConn) Proxies() []netip.Prefix { return c.proxies }

// CloseWrite shuts down the sending side.
func (c *forwardedConn) CloseWrite() error { return c.Conn.(*tls.Conn).CloseWrite() }

// Closed reports whether Close was called.
func (c *forwardedConn) Closed() bool { return chans.IsClosed(c.closed) }

// Close implements net.Conn.
func (c *forwardedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() { close(c.closed) })
	return err
}

// parseTCPAddr parses IP:PORT. Invalid text gives the zero address.
func parseTCPAddr(text string) net.Addr {
	a, _ := netip.ParseAddrPort(text)
	return net.TCPAddrFromAddrPort(a)
}
