package s3

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Timing of health checks.
const (
	probeTimeout  = 5 * time.Second
	probeCacheTTL = time.Second // probes are unauthenticated, and some contact every node
)

// probeResult is the last result of one probe.
type probeResult struct {
	mu     sync.Mutex // held during a check
	at     time.Time  // guarded by mu
	passed bool       // guarded by mu
}

// prober runs health checks and briefly caches their results. Safe for concurrent use.
type prober struct{ ready, read, write, maintenance probeResult }

// passes reports whether probe p succeeds. Concurrent callers share one check.
func (h *prober) passes(ctx context.Context, o *Options, p httpdoor.Probe) bool {
	last := map[httpdoor.Probe]*probeResult{
		httpdoor.ProbeReady: &h.ready, httpdoor.ProbeRead: &h.read, httpdoor.ProbeWrite: &h.write, httpdoor.ProbeMaintenance: &h.maintenance,
	}[p]
	if last == nil || o.Health == nil {
		return false
	}
	last.mu.Lock()
	defer last.mu.Unlock()
	if time.Since(last.at) < probeCacheTTL {
		return last.passed
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout) // others wait for the result
	defer cancel()
	err := o.Health(ctx, p)
	if err != nil && (last.passed || last.at.IsZero()) {
		o.Log.Info("s3: a health check fails", "check", string(p), "why", err)
	}
	last.at, last.passed = time.Now(), err == nil
	return last.passed
}
