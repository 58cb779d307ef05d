package httpdoor

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/vfs"
)

// A node forwards individual requests to the leader over the cluster's TLS connections. These headers describe
// the original client. The client's own headers are all sent with forwardedPrefix, so that it cannot forge
// these two, and the leader sees exactly the headers that were signed.
const (
	clientHeader    = "Strake-Client"      // IP:PORT
	secureHeader    = "Strake-Secure"      // true or false
	versionHeader   = "Strake-Tls-Version" // Peer.TLSVersion
	forwardedPrefix = "Passed-"
)

// LeaderProxy returns a handler that forwards requests to the leader. dial must connect to the leader's
// Listener.Passed. If forwarding fails, the client's connection is aborted.
func LeaderProxy(dial func(context.Context) (net.Conn, error), log *slog.Logger) http.Handler {
	return WithSmallBodyRead(&httputil.ReverseProxy{
		Rewrite: wrapRequest,
		Transport: &http.Transport{
			DialContext:        func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
			DisableCompression: true, MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute, ExpectContinueTimeout: 5 * time.Second,
		},
		FlushInterval: -1,
		ErrorLog:      ErrorLog(log, slog.LevelDebug),
		ErrorHandler: func(_ http.ResponseWriter, r *http.Request, err error) {
			log.Debug("cannot pass a request to the leader", "method", r.Method, "err", err)
			panic(http.ErrAbortHandler)
		},
	})
}

func wrapRequest(p *httputil.ProxyRequest) {
	peer := Client(p.In)
	h := http.Header{clientHeader: {p.In.RemoteAddr}, secureHeader: {strconv.FormatBool(peer.TLS)}, versionHeader: {peer.TLSVersion}}
	for name, values := range p.In.Header {
		h[forwardedPrefix+name] = values
	}
	for _, name := range []string{"Connection", "Upgrade", "Expect"} { // which the transport acts on
		if values := p.Out.Header[name]; values != nil {
			h[name] = values
		}
	}
	p.Out.Header = h
	p.Out.URL.Scheme, p.Out.URL.Host, p.Out.URL.RawQuery = "http", "leader", p.In.URL.RawQuery
}

// unwrapRequests reverses wrapRequest, so that next sees each request as its client sent it.
func unwrapRequests(door string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, err := netip.ParseAddrPort(r.Header.Get(clientHeader))
		if err != nil { // a client without an address would count as local
			http.Error(w, "a passed request must name its client", http.StatusBadRequest)
			return
		}
		ctx := context.WithValue(r.Context(), peerKey{}, Peer{
			Address: from.Addr().Unmap().String(), TLS: r.Header.Get(secureHeader) == "true", TLSVersion: r.Header.Get(versionHeader),
		})
		own := r.WithContext(vfs.WithCaller(ctx, vfs.Caller{Door: door, Address: vfs.AddressOf(from)}))
		own.RemoteAddr, own.Header = from.String(), http.Header{}
		for name, values := range r.Header {
			if name, ok := strings.CutPrefix(name, forwardedPrefix); ok {
				own.Header[name] = values
			}
		}
		next.ServeHTTP(w, own)
	})
}

// markRemote notes that next reaches its files over the network.
func markRemote(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		exchangeOf(r.Context()).remote = true
		next.ServeHTTP(w, r)
	})
}

// WithSmallBodyRead buffers a small request body before it calls proxy. An HTTP/1 server closes the body when
// the response starts. A proxy that has not read io.EOF by then sees an error, and aborts a streaming response.
func WithSmallBodyRead(proxy http.Handler) http.Handler {
	const small = 64 << 10 // bytes
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > 0 && r.ContentLength <= small {
			body, err := ReadDocument(r, r.Body, small)
			if err != nil {
				http.Error(w, "read the request: "+err.Error(), http.StatusBadRequest)
				return
			}
			r = r.Clone(r.Context())
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		proxy.ServeHTTP(w, r)
	})
}
