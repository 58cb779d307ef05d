package rpc

import (
	"bytes"
	"io"
	"net"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Hello is a client's first frame, as read by a proxy that routes clients to servers. Nothing after it has been read,
// so the connection can still be handed on.
type Hello struct {
	conn     net.Conn
	versions []byte
	Message  []byte // for the server
}

// ReadHello reads a client's first frame. The caller still owns c, even on error.
func ReadHello(c net.Conn) (*Hello, error) {
	limit := time.AfterFunc(handshakeTimeout, func() { _ = c.Close() })
	defer limit.Stop()
	f, head, err := readFirst(c)
	if err != nil {
		return nil, err
	}
	if f.kind != kindHello || len(head) < 4 {
		return nil, fsapi.Errorf(fsapi.Invalid, "invalid RPC handshake from the client")
	}
	return &Hello{c, head[:4], head[4:]}, nil
}

// readFirst reads the first frame of a connection, which has no data.
func readFirst(c net.Conn) (f frameHeader, head []byte, err error) {
	if f, err = readFrame(c); err == nil && f.dataLen == 0 {
		head, err = readHead(c, &f)
	} else if err == nil {
		err = fsapi.Errorf(fsapi.Invalid, "the other end does not speak Strake's protocol")
	}
	return f, head, err
}

// Replay returns the connection with the hello frame unread.
func (h *Hello) Replay() net.Conn {
	return &replayConn{h.conn, io.MultiReader(bytes.NewReader(h.encode()), h.conn)}
}

type replayConn struct {
	net.Conn
	in io.Reader
}

// Read implements net.Conn.
func (c *replayConn) Read(p []byte) (int, error) { return c.in.Read(p) }

func (h *Hello) encode() []byte {
	return encodeFrame(frameHeader{kind: kindHello}, append(h.versions, h.Message...))
}

// encodeFrame returns a whole frame without data.
func encodeFrame(f frameHeader, head []byte) []byte {
	var b [headerLen]byte
	f.headLen = len(head)
	f.put(&b)
	return append(b[:], head...)
}

// Forward sends the hello, with the current Message, to server and relays the reply, passing a welcome through rewrite.
// The caller then copies bytes in both directions.
func (h *Hello) Forward(server net.Conn, rewrite func(welcome []byte) []byte) error {
	limit := time.AfterFunc(handshakeTimeout, func() { _ = server.Close() })
	defer limit.Stop()
	if _, err := server.Write(h.encode()); err != nil {
		return brokenError(err)
	}
	f, head, err := readFirst(server)
	if err != nil {
		return brokenError(err)
	}
	if f.kind == kindWelcome {
		head = rewrite(head)
	}
	if _, err := h.conn.Write(encodeFrame(f, head)); err != nil {
		return brokenError(err)
	}
	return nil
}

// Refuse sends the client an error and closes the connection.
func (h *Hello) Refuse(why error) {
	_, _ = h.conn.Write(encodeFrame(encodeFailure(0, why)))
	_ = h.conn.Close()
}
