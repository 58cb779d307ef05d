package httpdoor

import (
	"net"
	"net/http"
	"strings"
)

// Probe identifies one of the S3 door's MinIO-compatible health checks.
type Probe string

// The probes.
const (
	NoProbe          Probe = ""
	ProbeLive        Probe = "live"         // the process answers
	ProbeReady       Probe = "ready"        // this node can serve clients
	ProbeRead        Probe = "cluster/read" // all data can be read
	ProbeWrite       Probe = "cluster"      // all data can be read, and writes are accepted
	ProbeMaintenance Probe = "maintenance"  // the cluster would stay healthy without this node
)

// ProbePath begins the path of every probe.
const ProbePath = "/minio/health/"

// ProbeOf returns the probe that r asks for, or NoProbe. Signed requests, and virtual-hosted requests to a
// subdomain of domains, address S3 objects and are never probes.
func ProbeOf(r *http.Request, domains ...[]string) Probe {
	name, ok := strings.CutPrefix(r.URL.Path, ProbePath)
	if !ok || r.Method != http.MethodGet && r.Method != http.MethodHead || r.Header.Get("Authorization") != "" {
		return NoProbe
	}
	query := r.URL.Query()
	if query.Has("X-Amz-Signature") || query.Has("Signature") || isBelow(r.Host, domains) {
		return NoProbe
	}
	switch p := Probe(name); {
	case p == ProbeLive || p == ProbeReady:
		return p
	case p != ProbeRead && p != ProbeWrite:
		return NoProbe
	case query.Get("maintenance") == "true":
		return ProbeMaintenance
	default:
		return p
	}
}

func isBelow(host string, domains [][]string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	for _, list := range domains {
		for _, d := range list {
			if strings.HasSuffix(strings.ToLower(host), "."+strings.ToLower(d)) {
				return true
			}
		}
	}
	return false
}

// Status returns the HTTP status for the probe's result. ProbeLive always passes.
func (p Probe) Status(passed bool) int {
	switch {
	case passed || p == ProbeLive:
		return http.StatusOK
	case p == ProbeMaintenance:
		return http.StatusPreconditionFailed
	}
	return http.StatusServiceUnavailable
}

// Answer sends the probe's result. It gives no cause, because probes are unauthenticated.
func (p Probe) Answer(w http.ResponseWriter, passed bool) {
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(p.Status(passed))
}
