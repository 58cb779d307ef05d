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

// TestProxyOnOneVoterWarns: a replica that was given a TLS proxy does not send its token to the voters' plain addresses, and says so.
func TestProxyOnOneVoterWarns(t *testing.T) {
	cluster := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(api.Cluster{Nodes: []api.ClusterNode{
			{Name: "n1", Voter: true, HTTP: "http://" + r.Host},
			{Name: "n2", Voter: true, HTTP: "http://" + r.Host},
			{Name: "n3", Voter: true, Role: "witness"},
			{Name: "n4"},
		}})
	}))
	defer cluster.Close()
	for from, want := range map[string]bool{"https://a.invalid": true, "https://a.invalid,https://b.invalid": false} {
		access := sourceAccess{Server: cluster.URL, Volume: "main"}
		s := access.dial("token")
		s.access.Server = from // it is not dialled
		if got := s.unreachedWarning(s.learnVoters(t.Context())); (got != "") != want {
			t.Errorf("--from %s: warning %q", from, got)
		}
	}
}
