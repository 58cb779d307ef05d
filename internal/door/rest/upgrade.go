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
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Upgrade makes an endpoint whose connection goes on in another protocol (RFC 9110, 7.8). fn gets the connection,
// which it owns, and must return soon.
func Upgrade(path string, role Role, summary, protocol string, fn func(ctx context.Context, conn net.Conn) error) Endpoint {
	return raw[noQuery, struct{}](http.MethodGet, path, role, summary, exchange{headers: []string{"Upgrade"}, statuses: []int{http.StatusSwitchingProtocols}},
		func(w http.ResponseWriter, r *http.Request, _ noQuery) error {
			if !strings.EqualFold(r.Header.Get("Upgrade"), protocol) || r.ProtoMajor != 1 {
				w.Header().Set("Upgrade", protocol)
				return &statusError{http.StatusUpgradeRequired, fsapi.Errorf(fsapi.Invalid, "this is for strake mount --server: it wants HTTP/1.1 with Upgrade: %s", protocol)}
			}
			conn, buf, err := http.NewResponseController(w).Hijack()
			if err != nil {
				return fsapi.Wrap(fsapi.NotSupported, err, "take over the connection")
			}
			_ = conn.SetDeadline(time.Time{}) // the server's
			more := ""
			if brought(conn) {
				more = "Via: 1.1 strake\r\n"
			}
			if id := w.Header().Get(api.StoreHeader); id != "" {
				more += api.StoreHeader + ": " + id + "\r\n"
			}
			if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n%s\r\n", protocol, more); err != nil {
				_ = conn.Close()
				return nil //nolint:nilerr // nobody is there to hear of it
			}
			return fn(r.Context(), &taken{conn, buf.Reader})
		})
}

// Brought is a connection of a client who has come to another machine first.
type Brought interface{ Brought() }

// brought reports whether a connection is of that kind: the client may rather come directly.
func brought(c net.Conn) bool {
	_, ok := httpdoor.Accepted(c).(Brought)
	return ok
}

// taken is a connection of which a reader has read ahead.
type taken struct {
	net.Conn
	in *bufio.Reader
}

// Read implements net.Conn.
func (t *taken) Read(p []byte) (int, error) { return t.in.Read(p) }
