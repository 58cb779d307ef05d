package stream

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Conn is a connection that a Server has accepted. Safe for concurrent use.
type Conn struct {
	net.Conn
	ID uint64 // unique within the Server
	// Client and Local are the remote and local addresses. Both are invalid on a Unix socket.
	Client, Local netip.AddrPort

	mu      sync.Mutex
	stopped bool // guarded by mu
}

// Name describes the client for logs and error messages.
func (c *Conn) Name() string {
	if c.Client.IsValid() {
		return c.Client.String()
	}
	return "on this machine"
}

// SetReadTimeout sets the read deadline to d from now, or clears it if d is 0. It does nothing once Shutdown has begun,
// so that it cannot undo the deadline that stops the connection.
func (c *Conn) SetReadTimeout(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopped {
		return
	}
	t := time.Time{}
	if d > 0 {
		t = time.Now().Add(d)
	}
	_ = c.SetReadDeadline(t)
}

// Stopped reports whether Shutdown has begun. Reads then fail, but replies can still be written.
func (c *Conn) Stopped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopped
}

// stop makes all pending and future reads fail.
func (c *Conn) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = true
	_ = c.SetReadDeadline(time.Unix(1, 0))
}

// AddrOf converts a TCP or UDP address, and unmaps IPv4-mapped ones. It returns the zero value for other types.
func AddrOf(a net.Addr) netip.AddrPort {
	var ap netip.AddrPort
	switch a := a.(type) {
	case *net.TCPAddr:
		ap = a.AddrPort()
	case *net.UDPAddr:
		ap = a.AddrPort()
	default:
		return ap
	}
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
}

// isDisconnect reports whether err is an ordinary end of a connection, which is not worth logging.
func isDisconnect(err error) bool {
	var n net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, io.ErrClosedPipe) || errors.As(err, &n)
}
