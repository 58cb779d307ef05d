package gcs_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/object/gcs"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestRateLimits asks again where a limit of rate was exceeded, in whatever way that is told.
func TestRateLimits(t *testing.T) {
	for status, reason := range map[int]string{429: "rateLimitExceeded", 403: "userRateLimitExceeded"} {
		var asked atomic.Int64
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if asked.Add(1) == 1 {
				w.WriteHeader(status)
				fmt.Fprintf(w, `{"error":{"errors":[{"domain":"usageLimits","reason":%q}],"code":%d}}`, reason, status)
				return
			}
			fmt.Fprint(w, `{"name":"x","size":"1","generation":"1"}`)
		}))
		s, err := gcs.Open(t.Context(), gcs.Options{Bucket: "bucket", Endpoint: srv.URL, Options: provider.Options{Retry: backoff.Policy{Attempts: 2}}})
		if err != nil {
			t.Fatal(err)
		}
		if o, err := s.Stat(t.Context(), "x"); err != nil || o.Size != 1 {
			t.Errorf("%d %s: %+v, %v", status, reason, o, err)
		}
		s.Close()
		srv.Close()
	}
}

// TestErrorsAreLines tells people what Google said.
func TestErrorsAreLines(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"error":{"code":403,"message":"x@example does not have storage.objects.get access.","errors":[{"domain":"global","reason":"forbidden"}]}}`)
	}))
	defer srv.Close()
	s, err := gcs.Open(t.Context(), gcs.Options{Bucket: "bucket", Endpoint: srv.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	_, err = s.Stat(t.Context(), "x")
	if want := "gs://bucket: stat x: Forbidden: x@example does not have storage.objects.get access."; err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}

// TestRetryAfter leaves a service alone until the moment that it names, by its own clock.
func TestRetryAfter(t *testing.T) {
	var asked atomic.Int64
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if asked.Add(1) == 1 {
			now := time.Date(2040, 1, 2, 3, 4, 5, 0, time.UTC)
			w.Header().Set("Date", now.Format(http.TimeFormat))
			w.Header().Set("Retry-After", now.Add(time.Second).Format(http.TimeFormat))
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, `{"name":"x","size":"1","generation":"1"}`)
	}))
	defer srv.Close()
	s, err := gcs.Open(t.Context(), gcs.Options{Bucket: "bucket", Endpoint: srv.URL, Options: provider.Options{Retry: backoff.Policy{Attempts: 2}}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	begin := time.Now()
	if _, err := s.Stat(t.Context(), "x"); err != nil || time.Since(begin) < time.Second {
		t.Errorf("after %v: %v", time.Since(begin), err)
	}
}

// An outage of the token service says nothing about the credentials. No request gets past that service.
func TestTokenService(t *testing.T) {
	t.Setenv("STORAGE_EMULATOR_HOST", "")
	for status, want := range map[int]fsapi.Failure{500: fsapi.FailureUnavailable, 429: fsapi.FailureUnavailable, 400: fsapi.FailureRefused} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		file := filepath.Join(t.TempDir(), "credentials")
		os.WriteFile(file, fmt.Appendf(nil, `{"type":"authorized_user","refresh_token":"x","token_uri":%q}`, srv.URL), 0o600)
		s, err := gcs.Open(t.Context(), gcs.Options{Bucket: "bucket", CredentialsFile: file, Options: provider.Options{Retry: backoff.Policy{Attempts: 1}}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Stat(t.Context(), "x"); fsapi.FailureOf(err) != want {
			t.Errorf("%d: %v, want %v", status, err, want)
		}
		s.Close()
		srv.Close()
	}
}
