//go:build linux

package rsync

import (
	"io"
	"net"
	"sync"
	"testing"
)

// progress measures a run by its traffic.
type progress struct {
	bytes   int // in both directions
	replies int // reads from the server
}

// proxy stands between the copier and the server, to stop a run at a chosen point of its progress.
type proxy struct {
	url string

	mu      sync.Mutex
	idle    sync.Cond
	open    int // connections that the server has not closed
	seen    progress
	stop    func(progress) bool // nil: never
	stopped chan struct{}       // closed once stop has returned true
	blocked bool
}

func newProxy(t *testing.T, server string) *proxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	p := &proxy{url: "http://" + listener.Addr().String()}
	p.idle.L = &p.mu
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go p.serve(client, server)
		}
	}()
	return p
}

// begin starts to count. Once stop holds nothing more is forwarded, and the result is closed.
func (p *proxy) begin(stop func(progress) bool) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen, p.stop, p.stopped, p.blocked = progress{}, stop, make(chan struct{}), false
	return p.stopped
}

// end waits until the server has finished all requests of a copier that has exited.
func (p *proxy) end() progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.blocked = true
	for p.open > 0 {
		p.idle.Wait()
	}
	return p.seen
}

func (p *proxy) addConnections(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open += n
	p.idle.Broadcast()
}

func (p *proxy) serve(client net.Conn, address string) {
	defer client.Close()
	p.addConnections(1)
	defer p.addConnections(-1)
	server, err := net.Dial("tcp", address)
	if err != nil {
		return // the copier reports it
	}
	defer server.Close()
	go func() {
		p.forward(server, client, 0)
		server.(*net.TCPConn).CloseWrite()
	}()
	p.forward(client, server, 1)
}

// forward reads to the end of from, also when the other side is gone.
func (p *proxy) forward(to io.Writer, from io.Reader, replies int) {
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 && p.admit(n, replies) {
			to.Write(buf[:n])
		}
		if err != nil {
			return
		}
	}
}

func (p *proxy) admit(bytes, replies int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen = progress{p.seen.bytes + bytes, p.seen.replies + replies}
	if !p.blocked && p.stop != nil && p.stop(p.seen) {
		p.blocked = true
		close(p.stopped)
	}
	return !p.blocked
}
