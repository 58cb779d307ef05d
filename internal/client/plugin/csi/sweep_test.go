package csi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The sweep removes abandoned operations, and keeps recent ones and snapshots that are not the driver's.
func TestSweep(t *testing.T) {
	now := time.Now()
	old := now.Add(-abandonedAfter - time.Hour)
	var gone []string
	mux := http.NewServeMux()
	answer := func(pattern string, v any) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(v) })
	}
	answer("GET /v1/admin/volumes", api.Volumes{Volumes: []api.Volume{{Name: "v"}}})
	answer("GET /v1/ls/csi/new", api.Listing{Entries: []api.Meta{{Name: "old"}, {Name: "new"}}})
	answer("GET /v1/meta/csi/new/old", api.Meta{Btime: old})
	answer("GET /v1/meta/csi/new/new", api.Meta{Btime: now})
	answer("GET /v1/admin/snapshots", api.Snapshots{Snapshots: []api.Snapshot{
		{Name: "csi-snapshot-s", Created: old}, {Name: "csi-snapshot-t", Created: now}, {Name: "monday", Created: old},
	}})
	mux.HandleFunc("GET /v1/files/csi/snapshots/s/snapshot.json", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_ = json.NewEncoder(w).Encode(api.Error{Code: int(fsapi.NotExist), Message: "not there"})
	})
	answer("POST /v1/admin/policy", api.Policy{})
	mux.HandleFunc("POST /v1/admin/snapshots/delete", func(w http.ResponseWriter, r *http.Request) {
		var req api.SnapshotReq
		_ = json.NewDecoder(r.Body).Decode(&req)
		gone = append(gone, req.Name)
		_ = json.NewEncoder(w).Encode(api.Empty{})
	})
	mux.HandleFunc("DELETE /v1/files/", func(_ http.ResponseWriter, r *http.Request) {
		gone = append(gone, strings.TrimPrefix(r.URL.Path, "/v1/files"))
	})
	s := httptest.NewServer(mux)
	defer s.Close()
	c := &controller{volumes: &volumes{server{client.Dial(s.URL, "", "")}, "v"}, runner: newRunner(t.Context())}
	if err := c.sweep(t.Context(), now.Add(-abandonedAfter)); err != nil {
		t.Fatal(err)
	}
	slices.Sort(gone)
	want := []string{"/csi/new/.old.part", "/csi/new/old", "/csi/snapshots/s", "csi-snapshot-s", "csi-volume-old"}
	if !slices.Equal(gone, want) {
		t.Errorf("gone are %q, want %q", gone, want)
	}
}
