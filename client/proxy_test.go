package client_test

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
)

// proxy relays connections to the shared server, and can cut them.
type proxy struct {
	address string
	mu      sync.Mutex
	conns   []net.Conn
}

// newProxy cuts each connection after so many bytes to the server, or from it.
func newProxy(t *testing.T, up, down int64) *proxy {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	p := &proxy{address: l.Addr().String()}
	t.Cleanup(func() { l.Close(); p.cut() })
	relay := func(to, from net.Conn, limit int64) {
		io.CopyN(to, from, limit)
		to.Close()
		from.Close()
	}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", strings.TrimPrefix(shared.URL("rest"), "http://"))
			if err != nil {
				in.Close()
				continue
			}
			p.mu.Lock()
			p.conns = append(p.conns, in)
			p.mu.Unlock()
			go relay(out, in, up)
			go relay(in, out, down)
		}
	}()
	return p
}

const unlimited = 1 << 60

// cut ends the open connections.
func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		c.Close()
	}
}
