package httpdoor

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
)

// lingerOnRefusal lets the client of an upload that is refused halfway read the answer. Closing a socket with unread
// data resets the connection, so a server must close in stages (RFC 9112, 9.6). net/http does, but not for requests with
// "Expect: 100-continue", which S3 clients and curl add to large uploads, or with "Connection: close".
func lingerOnRefusal(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 1 || r.ContentLength == 0 || r.Header.Get("Expect") == "" && !r.Close {
			next.ServeHTTP(w, r)
			return
		}
		body, watched := &watchedBody{ReadCloser: r.Body}, *r
		watched.Body = body
		next.ServeHTTP(w, &watched)
		if !body.ended.Load() { // an exceeded MaxBytesReader is the only way to ask net/http for such a close
			_, _ = io.ReadAll(http.MaxBytesReader(w, io.NopCloser(strings.NewReader("x")), 0))
		}
	})
}

// watchedBody notes whether a body was read to its end. A proxy may still read it after its handler has returned.
type watchedBody struct {
	io.ReadCloser
	ended atomic.Bool
}

// Read implements io.Reader.
func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		b.ended.Store(true)
	}
	return n, err
}
