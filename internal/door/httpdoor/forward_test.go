package httpdoor

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestPassOn: the server that answers sees the request as the client sent it, with the client's address and TLS.
func TestPassOn(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	own, passed := listen(), listen()
	leader := Serve(Listener{Listener: own, Passed: passed, Network: &Network{}}, Options{Door: "test", Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintln(w, Client(r), r.Host, r.URL.RequestURI(), r.Header["X-Forwarded-For"], r.Header["Te"], string(body))
	})})
	defer func() { _ = leader.Shutdown(t.Context()) }()
	node := LeaderProxy(func(ctx context.Context) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", passed.Addr().String())
	}, slog.New(slog.DiscardHandler))

	for scheme, want := range map[string]string{"http": "{192.0.2.1 false }", "https": "{192.0.2.1 true 1.2}"} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPut, scheme+"://nas:1/a%2Fb//c?x=1;y", strings.NewReader("text"))
		r.Header = http.Header{clientHeader: {"127.0.0.1:1"}, secureHeader: {"true"}, "X-Forwarded-For": {"10.0.0.1"}, "Te": {"gzip"}}
		w := httptest.NewRecorder()
		node.ServeHTTP(w, r)
		if want += " nas:1 /a%2Fb//c?x=1;y [10.0.0.1] [gzip] text\n"; w.Body.String() != want {
			t.Errorf("got %q, want %q", w.Body, want)
		}
	}

	// At the door's own port the headers mean nothing.
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+own.Addr().String(), nil)
	r.Header = http.Header{clientHeader: {"192.0.2.1:1"}, secureHeader: {"true"}}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, _ := io.ReadAll(resp.Body); !strings.HasPrefix(string(got), "{127.0.0.1 false }") {
		t.Errorf("got %q", got)
	}
}
