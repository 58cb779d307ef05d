package httpdoor

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
)

// redirectListener sits below TLS, and redirects browsers that speak plain HTTP to https:// on the same port.
// Bookmarks and open pages thus survive a change of tls.mode.
type redirectListener struct{ net.Listener }

// Accept implements net.Listener.
func (l redirectListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &redirectConn{Conn: c}, nil
}

// redirectConn detects plain HTTP in the first bytes of a connection.
type redirectConn struct {
	net.Conn
	begun bool // only Read uses it
}

// maxRedirected bounds the request that is read for a redirection, in bytes.
const maxRedirected = 32 << 10

// Read implements net.Conn. It answers a plain request for / itself, and reports io.EOF then. Other plain
// requests get the error of net/http: their senders should learn that they have sent credentials in the clear.
func (c *redirectConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	first := !c.begun
	c.begun = true
	if !first || !bytes.HasPrefix(p[:n], []byte("GET / HTTP/1.1\r\n")) {
		return n, err
	}
	r, err := http.ReadRequest(bufio.NewReader(io.MultiReader(bytes.NewReader(p[:n]), io.LimitReader(c.Conn, maxRedirected))))
	if err == nil && r.Host != "" {
		host := r.Host
		if _, _, err := net.SplitHostPort(host); err != nil {
			host += ":80"
		}
		// The redirect is temporary, as TLS may be turned off again. A write error means that the client has
		// left.
		_, _ = fmt.Fprintf(c.Conn, "HTTP/1.1 307 Temporary Redirect\r\nLocation: https://%s/\r\n"+
			"Cache-Control: no-store\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", host)
	}
	return 0, io.EOF
}

// Accepted strips the TLS and redirect wrappers from c, and returns the connection that the listener accepted.
func Accepted(c net.Conn) net.Conn {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	if r, ok := c.(*redirectConn); ok {
		c = r.Conn
	}
	return c
}
