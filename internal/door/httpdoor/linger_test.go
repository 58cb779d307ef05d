package httpdoor

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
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

// Over HTTP/2, only the answer to a large upload that was left unread is sent ahead of the stream's end.
func TestRefusedStreamLingers(t *testing.T) {
	for _, c := range []struct {
		length, read int64
		want         time.Duration
	}{{1 << 20, 0, streamLinger}, {1 << 20, 1 << 19, streamLinger}, {1 << 20, 1 << 20, 0}, {100, 0, 0}} {
		synctest.Test(t, func(t *testing.T) {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", bytes.NewReader(make([]byte, c.length)))
			r.ProtoMajor = 2
			start := time.Now()
			lingerOnRefusal(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				io.CopyN(io.Discard, r.Body, c.read)
				w.WriteHeader(http.StatusInsufficientStorage)
			})).ServeHTTP(w, r)
			if waited := time.Since(start); waited != c.want || w.Flushed != (c.want > 0) {
				t.Errorf("%d of %d bytes read: waited %v, flushed %t; want %v", c.read, c.length, waited, w.Flushed, c.want)
			}
		})
	}
}
