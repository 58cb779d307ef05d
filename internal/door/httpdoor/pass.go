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

// A node passes single requests to the leader, inside the cluster's own TLS. These headers carry what the leader
// could not see for itself. All headers of the client travel under passedPrefix: so none can pose as one of
// these, and the leader sees exactly those that were signed.
const (
	clientHeader = "Strake-Client" // IP:PORT
	secureHeader = "Strake-Secure" // true or false
	passedPrefix = "Passed-"
)

// PassOn returns a handler that has another server answer, on connections to its Listener.Passed. If that
// fails, the client's connection is cut.
func PassOn(dial func(context.Context) (net.Conn, error), log *slog.Logger) http.Handler {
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
	h := http.Header{clientHeader: {p.In.RemoteAddr}, secureHeader: {strconv.FormatBool(Client(p.In).TLS)}}
	for name, values := range p.In.Header {
		h[passedPrefix+name] = values
	}
	for _, name := range []string{"Connection", "Upgrade", "Expect"} { // which the transport acts on
		if values := p.Out.Header[name]; values != nil {
			h[name] = values
		}
	}
	p.Out.Header = h
	p.Out.URL.Scheme, p.Out.URL.Host, p.Out.URL.RawQuery = "http", "leader", p.In.URL.RawQuery
}

// unwrapRequests gives next the requests of PassOn as their clients sent them.
func unwrapRequests(door string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, err := netip.ParseAddrPort(r.Header.Get(clientHeader))
		if err != nil { // a client without an address would count as local
			http.Error(w, "a passed request must name its client", http.StatusBadRequest)
			return
		}
		ctx := context.WithValue(r.Context(), peerKey{}, Peer{Address: from.Addr().Unmap().String(), TLS: r.Header.Get(secureHeader) == "true"})
		own := r.WithContext(vfs.WithCaller(ctx, vfs.Caller{Door: door, Address: vfs.AddressOf(from)}))
		own.RemoteAddr, own.Header = from.String(), http.Header{}
		for name, values := range r.Header {
			if name, ok := strings.CutPrefix(name, passedPrefix); ok {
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

// WithSmallBodyRead reads a small request body before a proxy gets it. An HTTP/1 server closes the body when
// the answer begins. If the proxy has not seen its end by then, it takes that for an error, and cuts off an
// answer that streams.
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
