package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Upgrade opens a new connection and switches it to another protocol (RFC 9110, 7.8). The caller closes it.
func (c *Client) Upgrade(ctx context.Context, path, protocol string) (net.Conn, error) {
	if c.err != nil {
		return nil, c.err
	}
	u, err := url.Parse(c.base)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "make request")
	}
	conn, err := c.connect(ctx, u)
	if err != nil {
		return nil, c.transportError(err)
	}
	return c.upgrade(ctx, conn, path, protocol)
}

type volumeKey struct{}

// ForVolume returns a context in which Upgrade names the volume of a mount, so that any node can connect it to the
// volume's metadata group.
func ForVolume(ctx context.Context, volume string) context.Context {
	return context.WithValue(ctx, volumeKey{}, volume)
}

// UpgradeOn is like Upgrade, but takes ownership of an existing connection, and sends no credential.
func UpgradeOn(ctx context.Context, conn net.Conn, path, protocol string) (net.Conn, error) {
	return (&Client{base: "http://server", name: "the leader"}).upgrade(ctx, conn, path, protocol)
}

func (c *Client) upgrade(ctx context.Context, conn net.Conn, path, protocol string) (net.Conn, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+path, nil)
	if err != nil {
		_ = conn.Close()
		return nil, fsapi.Wrap(fsapi.Invalid, err, "make request")
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	if volume, _ := ctx.Value(volumeKey{}).(string); volume != "" {
		req.Header.Set(api.VolumeHeader, url.PathEscape(volume))
	}
	c.authorize(req)
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	in := bufio.NewReader(conn)
	var resp *http.Response
	if err = req.Write(conn); err == nil {
		resp, err = http.ReadResponse(in, req) //nolint:bodyclose // it ends with the connection
	}
	if err != nil {
		_ = conn.Close()
		return nil, c.transportError(err)
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		c.pin.record(resp.Header)
		return &upgradedConn{conn, in, resp.Header.Get("Via") != "", resp.Header.Get(api.StoreHeader)}, nil
	}
	defer func() { _ = conn.Close() }()
	if isREST(resp.Header) && (resp.StatusCode == http.StatusNotFound || resp.StatusCode == http.StatusMethodNotAllowed) {
		return nil, fsapi.Errorf(fsapi.NotSupported, "the server at %s is too old for this: update it", c.name)
	}
	if resp.StatusCode < 400 {
		return nil, fsapi.Errorf(fsapi.NotSupported, "%s answered %s: is there a proxy between this machine and the server?", c.name, resp.Status)
	}
	return nil, c.responseError(resp)
}

// tcpKeepAlive detects a dead server on an idle connection after 11 s.
var tcpKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3}

// connectBase is connect for c.base.
func (c *Client) connectBase(ctx context.Context) (net.Conn, error) {
	u, err := url.Parse(c.base)
	if err != nil {
		return nil, err
	}
	return c.connect(ctx, u)
}

// connect opens a connection to the server, outside the pool of c.http.
func (c *Client) connect(ctx context.Context, u *url.URL) (net.Conn, error) {
	t, _ := c.http.Transport.(*http.Transport)
	if t != nil && t != tcpTransport && t.DialContext != nil { // the socket in the data directory, several nodes, or Through
		return t.DialContext(ctx, "", "")
	}
	port := cmp.Or(u.Port(), schemePorts[u.Scheme])
	conn, err := DialTCP(ctx, net.JoinHostPort(u.Hostname(), port))
	if err != nil || u.Scheme != "https" {
		return conn, err
	}
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if t != nil && t.TLSClientConfig != nil {
		secure = t.TLSClientConfig.Clone()
	}
	secure.ServerName, secure.NextProtos = u.Hostname(), []string{"http/1.1"}
	s := tls.Client(conn, secure)
	if err := s.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return s, nil
}

// upgradedConn reads through the buffer of the HTTP response, which may already hold bytes of the new protocol.
type upgradedConn struct {
	net.Conn
	in    *bufio.Reader
	via   bool
	store string
}

// StoreOf returns the id of the store that has accepted a connection from Upgrade, as in api.StoreHeader. It returns ""
// for any other connection, and for nil.
func StoreOf(c net.Conn) string {
	if u, ok := c.(*upgradedConn); ok {
		return u.store
	}
	return ""
}

// Detour reports whether a connection from Upgrade is proxied through another node.
func Detour(c net.Conn) bool {
	u, ok := c.(*upgradedConn)
	return ok && u.via
}

// Read implements net.Conn.
func (u *upgradedConn) Read(p []byte) (int, error) { return u.in.Read(p) }
