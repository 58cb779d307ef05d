package pod

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// livenessTimeout limits the server's health check. It is shorter than the timeout of the chart's probe.
const livenessTimeout = 20 * time.Second

// Probes returns the handler for kubelet's probes. /readyz reflects the server's readiness. /healthz fails only
// if a server that was once ready hangs, because a restart would not help one that is waiting for an invite or
// a quorum, or recovering its store.
func (p *Pod) Probes() http.Handler {
	var wasReady atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := p.checkServer(r.Context(), "/readyz"); err != nil {
			http.Error(w, "not ready: 'strake status' in the pod says why", http.StatusServiceUnavailable)
			return
		}
		wasReady.Store(true)
	})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), livenessTimeout)
		defer cancel()
		if wasReady.Load() && p.checkServer(ctx, "/healthz") != nil && ctx.Err() != nil {
			http.Error(w, "the server does not answer", http.StatusServiceUnavailable)
		}
	})
	return mux
}

func (p *Pod) checkServer(ctx context.Context, path string) error {
	resp, err := p.o.Server.Do(ctx, http.MethodGet, path, nil, nil, nil)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
