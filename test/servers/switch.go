package servers

import (
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"sync/atomic"
	"time"
)

// Switch is a proxy whose Rule can be changed while it runs. Safe for concurrent use.
type Switch struct {
	server *http.Server
	rule   atomic.Pointer[Rule]
}

// NewSwitch listens on address, and passes requests on to the HTTP server at target, unchanged until Set.
func NewSwitch(address, target string) (*Switch, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	next := &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", target },
		Transport:    &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	}
	s := &Switch{}
	s.server = &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rule := s.rule.Load(); rule != nil {
			(*rule)(w, r, next)
			return
		}
		next.ServeHTTP(w, r)
	})}
	go func() { _ = s.server.Serve(l) }() // until Close
	return s, nil
}

// Set applies rule to the requests that arrive from now on, until undo.
func (s *Switch) Set(rule Rule) (undo func()) {
	s.rule.Store(&rule)
	return func() { s.rule.Store(nil) }
}

// Close ends the proxy and its connections.
func (s *Switch) Close() error { return s.server.Close() }

// DropsConnections answers nothing, as a service that restarts.
func DropsConnections(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }

// Overloaded answers everything with 503.
func Overloaded(w http.ResponseWriter, r *http.Request, _ http.Handler) {
	_, _ = io.Copy(io.Discard, r.Body) // or the client may see a reset instead
	Refuse(w, http.StatusServiceUnavailable, "SlowDown", "Please reduce your request rate.")
}

// CappedAt refuses uploads that would take the bytes that a bucket holds, as used returns them, above limit.
func CappedAt(limit int64, used func() int64) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut && used()+r.ContentLength > limit {
			_, _ = io.Copy(io.Discard, r.Body) // or the client may see a reset instead
			Refuse(w, http.StatusForbidden, "QuotaExceeded", "The storage cap is reached.")
			return
		}
		next.ServeHTTP(w, r)
	}
}
