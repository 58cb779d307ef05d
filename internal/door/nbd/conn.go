package nbd

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// conn is a client connection. It runs the handshake, and then a session for the transmission phase.
type conn struct {
	*stream.Conn
	d      *Door
	ctx    context.Context // for vfs calls
	secure *tls.Config     // nil: none

	// The handshake sets these fields. They do not change during the transmission phase.
	net        net.Conn      // the connection, or TLS over it
	in         *bufio.Reader // reads from net
	noZeroes   bool
	tls        bool   // OptStartTLS has completed
	structured bool   // structured replies were negotiated
	contextOf  string // the export for which base:allocation was selected, if hasContext
	hasContext bool

	mu     sync.Mutex
	device string // name of the attached device; guarded by mu
}

// Serve runs the connection until the client disconnects or an error ends it.
func (c *conn) Serve() error {
	c.SetReadTimeout(handshakeTimeout)
	_ = c.SetWriteDeadline(time.Now().Add(handshakeTimeout))
	dev, err := c.negotiate()
	if err != nil || dev == nil {
		return err
	}
	c.SetReadTimeout(0)
	_ = c.SetWriteDeadline(time.Time{})
	c.d.o.Log.Info("nbd: device attached", "device", c.deviceName(), "client", c.Name())
	defer c.d.o.Log.Info("nbd: device detached", "device", c.deviceName(), "client", c.Name())
	err = newSession(c, dev).serve()
	clientLeft := err == nil
	if clientLeft {
		dev.attachment.noteDisconnect()
	}
	// A client that is killed closes its connection. One whose connection was reset or has timed out may still run.
	mayReturn := !clientLeft && (c.d.stopping.Load() || !errors.Is(err, io.EOF))
	if err := dev.close(mayReturn); err != nil {
		c.d.o.Log.Warn("nbd: if this client reconnects, its next flush fails", "device", c.deviceName(), "client", c.Name(), "err", err)
	}
	_ = c.net.Close() // last, so that a client that waits for it finds the device free
	return err
}

// client identifies the other end of the connection.
func (c *conn) client() disk.Client {
	if c.Client.IsValid() {
		return disk.Client{Address: vfs.AddressOf(c.Client)}
	}
	return disk.Process(peerPID(c.Conn.Conn))
}
