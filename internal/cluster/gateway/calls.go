package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// maxCall bounds the body of a node's call, in bytes.
const maxCall = 16 << 20

// Serve answers the calls of nodes on the listener of Gate, until the server is shut down.
func (l *Leases) Serve(gate net.Listener, log *slog.Logger) *httpdoor.Server {
	mux := http.NewServeMux()
	mux.Handle("POST "+renewPath, jsonHandler(l.renew))
	mux.Handle("POST "+auditPath, jsonHandler(func(_ context.Context, events []audit.Event) (api.Empty, error) {
		l.o.Audit.Append(events...)
		return api.Empty{}, nil
	}))
	mux.Handle("POST "+lockedPath, jsonHandler(func(_ context.Context, q lockQuery) (lockAnswer, error) {
		paths := make([]string, len(q.Paths))
		for i, p := range q.Paths {
			paths[i] = string(p)
		}
		return lockAnswer{Href: l.o.Locked(string(q.Volume), paths)}, nil
	}))
	return httpdoor.Serve(gate, httpdoor.Options{Protocol: "the calls of nodes", Handler: mux, Log: httpdoor.ErrorLog(log, slog.LevelDebug)})
}

// jsonHandler adapts fn to an HTTP handler. It is the leader's end of call.
func jsonHandler[Request, Reply any](fn func(context.Context, Request) (Reply, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q Request
		var a Reply
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxCall))
		if err == nil {
			err = fsapi.Wrap(fsapi.Invalid, json.Unmarshal(body, &q), "decode the call of a node")
		}
		if err == nil {
			a, err = fn(r.Context(), q)
		}
		if err != nil {
			http.Error(w, err.Error(), httpdoor.Status(fsapi.KindOf(err)))
			return
		}
		_ = json.NewEncoder(w).Encode(a) // the node asks again
	})
}

// errRefused means that the leader does not allow this node to serve clients.
var errRefused = errors.New("the leader refuses")

// leaderClient makes the calls of a node. Safe for concurrent use.
type leaderClient struct{ transport *http.Transport }

func newLeaderClient(dial func(ctx context.Context, gate string) (net.Conn, error)) leaderClient {
	return leaderClient{&http.Transport{
		DisableCompression: true, MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx, Gate) },
	}}
}

// call makes one attempt at a call.
func call[Reply, Request any](ctx context.Context, c leaderClient, path string, q Request) (a Reply, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return a, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://leader"+path, bytes.NewReader(body))
	if err != nil {
		return a, err
	}
	resp, err := c.transport.RoundTrip(r)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		return a, err
	}
	switch resp.StatusCode {
	case http.StatusOK:
		return a, json.Unmarshal(body, &a)
	case http.StatusUnauthorized:
		return a, fmt.Errorf("%w: %s", errRefused, bytes.TrimSpace(body))
	}
	return a, fmt.Errorf("the leader answers: %s", bytes.TrimSpace(body))
}
