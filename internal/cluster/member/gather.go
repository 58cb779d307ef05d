package member

import (
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
)

// Sizes of writes, in bytes.
const (
	recordBytes = 16 << 10 // of plain text in a full TLS record
	gatherBytes = 64 << 10 // of plain text in a system call
)

// gatheringClient is a TLS client that sends several records in one system call. crypto/tls makes a call for each
// record, which dominates the cost of sending log entries and segments. Safe for concurrent use.
type gatheringClient struct {
	*tls.Conn
	socket *corkedSocket

	writing sync.Mutex
}

func newGatheringClient(raw net.Conn, conf *tls.Config) *gatheringClient {
	s := &corkedSocket{Conn: raw}
	return &gatheringClient{Conn: tls.Client(s, conf), socket: s}
}

// Write implements net.Conn. It buffers all records of a part but the last, whose write flushes the buffer. It
// therefore blocks only inside tls.Conn.Write, where Close interrupts it at once.
func (c *gatheringClient) Write(p []byte) (n int, err error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	for n < len(p) && err == nil {
		part := p[n:min(len(p), n+gatherBytes)]
		held := (len(part) - 1) / recordBytes * recordBytes
		if held > 0 {
			c.socket.hold.Store(true)
			_, err = c.Conn.Write(part[:held])
			c.socket.hold.Store(false)
		}
		if err == nil {
			_, err = c.Conn.Write(part[held:])
		}
		if err == nil {
			n += len(part)
		}
	}
	return n, err
}

// corkedSocket buffers writes while hold is set, like TCP_CORK, and sends them with the first write after that. It
// needs no lock, because tls.Conn serializes its writes.
type corkedSocket struct {
	net.Conn
	hold atomic.Bool
	held []byte
}

// Write implements net.Conn.
func (s *corkedSocket) Write(p []byte) (int, error) {
	hold := s.hold.Load()
	if !hold && len(s.held) == 0 {
		return s.Conn.Write(p)
	}
	if s.held = append(s.held, p...); hold {
		return len(p), nil
	}
	_, err := s.Conn.Write(s.held)
	if s.held = s.held[:0]; err != nil {
		return 0, err
	}
	return len(p), nil
}
