package pod

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// hangTime is how long a server may take to say that it lives. It is less than the timeout of the chart's probe.
const hangTime = 20 * time.Second

// Probes answers kubelet. /readyz is the server's own. /healthz fails only if a server that was ready no longer answers:
// a restart would not help one that waits for its invite or a majority, or recovers its store.
func (p *Pod) Probes() http.Handler {
	var wasReady atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := p.ask(r.Context(), "/readyz"); err != nil {
			http.Error(w, "not ready: 'strake status' in the pod says why", http.StatusServiceUnavailable)
			return
		}
		wasReady.Store(true)
	})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), hangTime)
		defer cancel()
		if wasReady.Load() && p.ask(ctx, "/healthz") != nil && ctx.Err() != nil {
			http.Error(w, "the server does not answer", http.StatusServiceUnavailable)
		}
	})
	return mux
}

func (p *Pod) ask(ctx context.Context, path string) error {
	resp, err := p.o.Server.Do(ctx, http.MethodGet, path, nil, nil, nil)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
