package httpdoor

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// streamLinger is how long an HTTP/2 stream stays open after the answer to an upload that was not read.
	streamLinger = 250 * time.Millisecond
	// maxInFlight is how many unread bytes a client is taken to have sent already: the initial window of HTTP/2.
	maxInFlight = 64 << 10
)

// lingerOnRefusal lets the client of an upload that is refused halfway read the answer. Closing a socket with unread
// data resets the connection, so a server must close in stages (RFC 9112, 9.6). net/http does, but not for requests with
// "Expect: 100-continue", which S3 clients and curl add to large uploads, or with "Connection: close".
func lingerOnRefusal(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		stream := r.ProtoMajor == 2 && r.ContentLength > maxInFlight
		closes := r.ProtoMajor == 1 && r.ContentLength != 0 && (r.Header.Get("Expect") != "" || r.Close)
		if !stream && !closes {
			next.ServeHTTP(w, r)
			return
		}
		body, watched := &watchedBody{ReadCloser: r.Body}, *r
		watched.Body = body
		next.ServeHTTP(w, &watched)
		switch {
		case closes && !body.ended.Load(): // an exceeded MaxBytesReader is the only way to ask net/http for such a close
			_, _ = io.ReadAll(http.MaxBytesReader(w, io.NopCloser(strings.NewReader("x")), 0))
		case stream && r.ContentLength-body.read.Load() > maxInFlight:
			lingerOnStream(w, r)
		}
	})
}

// lingerOnStream sends the answer ahead of the reset with which net/http ends an HTTP/2 stream whose request is
// incomplete. RFC 9113, 8.1 allows that reset, but curl 7.88 drops an answer that arrives together with it. The body is
// left unread, because reading it could send "100 Continue" after the answer.
func lingerOnStream(w http.ResponseWriter, r *http.Request) {
	if http.NewResponseController(w).Flush() != nil {
		return
	}
	select {
	case <-r.Context().Done():
	case <-time.After(streamLinger):
	}
}

// watchedBody notes how much of a body was read. A proxy may still read it after its handler has returned.
type watchedBody struct {
	io.ReadCloser
	read  atomic.Int64
	ended atomic.Bool
}

// Read implements io.Reader.
func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.read.Add(int64(n))
	if errors.Is(err, io.EOF) {
		b.ended.Store(true)
	}
	return n, err
}
