package httpdoor

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/fstest"
)

func TestClientBehindProxies(t *testing.T) {
	proxies := []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32"), netip.MustParsePrefix("10.0.0.0/24")}
	for _, c := range []struct {
		name, peer, list, proto string
		want                    Peer
		private                 bool
	}{
		{"no proxy", "192.0.2.1:9", "127.0.0.1", "https", Peer{Address: "192.0.2.1"}, false},
		{"proxy with TLS", "10.0.0.2:9", "192.0.2.1", "https", Peer{Address: "192.0.2.1", TLS: true}, true},
		{"local proxy without TLS", "127.0.0.1:9", "192.0.2.1", "http", Peer{Address: "192.0.2.1"}, false},
		{"proxy that names no scheme", "127.0.0.1:9", "192.0.2.1", "", Peer{Address: "192.0.2.1"}, false},
		{"the client's own entries", "127.0.0.1:9", "127.0.0.1, 192.0.2.1", "https, http", Peer{Address: "192.0.2.1"}, false},
		{"two proxies", "127.0.0.1:9", "198.51.100.1, [2001:db8::1]:77, 10.0.0.2", "https, http", Peer{Address: "2001:db8::1", TLS: true}, true},
		{"no address", "127.0.0.1:9", "unknown", "", Peer{Address: "0.0.0.0"}, false},
		{"the proxy's machine itself", "[::ffff:127.0.0.1]:9", "", "", Peer{Address: "127.0.0.1"}, true},
	} {
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), proxiesKey{}, proxies), http.MethodGet, "/", nil)
		r.RemoteAddr = c.peer
		r.Header.Set("X-Forwarded-For", c.list)
		r.Header.Set("X-Forwarded-Proto", c.proto)
		(&Network{}).handler("test", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			at := netip.MustParseAddrPort(r.RemoteAddr).Addr().String()
			if got := Client(r); got != c.want || Private(r) != c.private || at != c.want.Address || Conditions(r)["aws:sourceip"][0] != at {
				t.Errorf("%s: %+v at %s, private %v; want %+v, %v", c.name, got, at, Private(r), c.want, c.private)
			}
		})).ServeHTTP(httptest.NewRecorder(), r)
	}
}

func TestKnownHost(t *testing.T) {
	names := NewNames(fstest.MapFS{
		"hosts":       {Data: []byte("127.0.1.1 nas.example.org nas # this.example\n0.0.0.0 blocked.example\n")},
		"resolv.conf": {Data: []byte("search office.example.\n")},
	}, "NAS", []string{"files.example.com"})
	n := &Network{IsOwn: func(name string) bool { return names.Has(name, []string{"node2"}) }}
	for host, want := range map[string]bool{
		"192.0.2.1:7420": true, "[2001:db8::1]:7420": true, "[::1]": true, "localhost:7420": true, "strake": true, "nas.local": true,
		"NAS.example.org.:7420": true, "nas.office.example": true, "files.example.com": true, "node2.lan": true,
		"other.example": false, "nas.other.example": false, "blocked.example": false, "this.example": false, "127.0.0.1.other.example": false,
	} {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Host = host
		n.handler("test", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if KnownHost(r) != want {
				t.Errorf("%s is known: %v", host, !want)
			}
		})).ServeHTTP(httptest.NewRecorder(), r)
	}
}

func TestActiveTypes(t *testing.T) {
	for kind, want := range map[string]bool{
		"text/html": true, " TEXT/HTML ; charset=utf-8": true, "image/svg+xml": true, "application/xml": true, "text/xsl": true,
		"text/plain, text/html": true, "multipart/x-mixed-replace; boundary=a": true, "": true, "*/*": true,
		"text/plain; charset=utf-8": false, "application/pdf": false, "image/png": false,
	} {
		if Active(kind) != want {
			t.Errorf("%q is active: %v", kind, !want)
		}
	}
}
