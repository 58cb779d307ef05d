package store

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
)

func TestRefusedStartInABucketHasAReport(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
	}))
	defer srv.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	cfg := config.Default()
	cfg.Data.Dir, cfg.Engine.Kind, cfg.Engine.URL = t.TempDir(), "bucket", "s3://family?path-style=true&endpoint="+srv.URL
	s := New(Options{Config: cfg, Log: slog.New(slog.DiscardHandler)})
	err := s.OpenMeta(t.Context(), datadir.OpenOrCreate)
	if !strings.Contains(api.ReportOf(err).Text(), "HTTP 403") {
		t.Errorf("no report with: %v", err)
	}
	if err := s.CloseLayers(); err != nil {
		t.Error(err)
	}
}
