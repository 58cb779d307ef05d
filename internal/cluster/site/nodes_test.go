package site

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// TestStrangerAtAVotersAddress: behind NAT, an unrelated server may have the address of a voter. It must not count as the source.
func TestStrangerAtAVotersAddress(t *testing.T) {
	var calls atomic.Int32
	stranger := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer stranger.Close()
	tunnel := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(api.Cluster{Nodes: []api.ClusterNode{{Name: "n1", HTTP: stranger.URL}}})
	}))
	defer tunnel.Close()
	access := sourceAccess{Server: tunnel.URL, Volume: "main"}
	s := access.dial("token")
	s.learnVoters(t.Context())
	first := calls.Load()
	s.learnVoters(t.Context())
	if len(s.addresses()) != 1 || first == 0 || calls.Load() != first {
		t.Errorf("addresses %v, after %d and %d calls", s.addresses(), first, calls.Load())
	}
}
