package httpdoor

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"
)

// stagedListener notes whether a server has half-closed one of its connections.
type stagedListener struct {
	net.Listener
	halfClosed atomic.Bool
}

func (l *stagedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return stagedConn{c.(*net.TCPConn), l}, nil
}

type stagedConn struct {
	*net.TCPConn
	l *stagedListener
}

func (c stagedConn) CloseWrite() error {
	c.l.halfClosed.Store(true)
	return c.TCPConn.CloseWrite()
}

// A complete upload keeps its connection. That of a refused one is closed in stages: a reset could overtake the answer.
func TestRefusedUploadIsClosedInStages(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &stagedListener{Listener: tcp}
	s := Serve(l, Options{Protocol: "a test", Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.CopyN(io.Discard, r.Body, 4)
		status, _ := strconv.Atoi(r.URL.Path[1:])
		w.WriteHeader(status)
	})})
	defer s.Shutdown(t.Context())
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	in := bufio.NewReader(c)
	put := func(length, status int) {
		fmt.Fprintf(c, "PUT /%d HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\ndata", status, length)
		for _, want := range []int{http.StatusContinue, status} {
			resp, err := http.ReadResponse(in, nil)
			if err != nil || resp.StatusCode != want {
				t.Fatalf("got %v, %v; want status %d", resp, err, want)
			}
			resp.Body.Close()
		}
	}
	put(4, http.StatusCreated)
	put(2<<20, http.StatusInsufficientStorage)
	if _, err := io.ReadAll(in); err != nil || !l.halfClosed.Load() {
		t.Errorf("the connection ended with %v; half-closed first: %t", err, l.halfClosed.Load())
	}
}
