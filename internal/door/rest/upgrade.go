package rest

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Upgrade returns an endpoint that switches the connection to another protocol (RFC 9110, 7.8). fn takes ownership of
// the connection and must not block.
func Upgrade(route apiv1.Route, role Role, protocol string, fn func(ctx context.Context, conn net.Conn) error) Endpoint {
	spec := httpSpec{headers: []string{"Upgrade"}, statuses: []int{http.StatusSwitchingProtocols}}
	return httpEndpoint(apiv1.HTTP[api.Empty, struct{}]{Route: route}, role, spec,
		func(w http.ResponseWriter, r *http.Request, _ api.Empty) error {
			if !strings.EqualFold(r.Header.Get("Upgrade"), protocol) || r.ProtoMajor != 1 {
				w.Header().Set("Upgrade", protocol)
				return &statusError{http.StatusUpgradeRequired, fsapi.Errorf(fsapi.Invalid,
					"this is for strake mount --server: it wants HTTP/1.1 with Upgrade: %s", protocol)}
			}
			conn, buf, err := http.NewResponseController(w).Hijack()
			if err != nil {
				return fsapi.Wrap(fsapi.NotSupported, err, "take over the connection")
			}
			_ = conn.SetDeadline(time.Time{}) // clears the HTTP server's deadline
			extraHeaders := ""
			if isForwarded(conn) || isDetour(r) {
				extraHeaders = "Via: 1.1 strake\r\n"
			}
			if id := w.Header().Get(api.StoreHeader); id != "" {
				extraHeaders += api.StoreHeader + ": " + id + "\r\n"
			}
			const response = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n%s\r\n"
			if _, err := fmt.Fprintf(conn, response, protocol, extraHeaders); err != nil {
				_ = conn.Close()
				return nil // the client has disconnected
			}
			return fn(r.Context(), &hijackedConn{conn, buf.Reader})
		})
}

// WithStoreID returns a copy of e that sends the result of id, unless it is "", as api.StoreHeader. It is for a door
// that does not know Options.StoreID when it opens.
func (e Endpoint) WithStoreID(id func(context.Context) string) Endpoint {
	serve := e.serve
	e.serve = func(w http.ResponseWriter, r *http.Request) error {
		if store := id(r.Context()); store != "" {
			w.Header().Set(api.StoreHeader, store)
		}
		return serve(w, r)
	}
	return e
}

// ForwardedConn marks a connection that another node has forwarded.
type ForwardedConn interface{ Forwarded() }

// isForwarded reports whether c is a ForwardedConn. Its client may then prefer to reconnect directly.
func isForwarded(c net.Conn) bool {
	_, ok := httpdoor.Accepted(c).(ForwardedConn)
	return ok
}

// hijackedConn reads through the HTTP server's buffer, which may hold bytes already.
type hijackedConn struct {
	net.Conn
	in *bufio.Reader
}

// Read implements net.Conn.
func (c *hijackedConn) Read(p []byte) (int, error) { return c.in.Read(p) }
