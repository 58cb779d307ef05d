package gcs

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestOutagesAreToldFromAbsenceAndRefusal(t *testing.T) {
	for _, c := range []struct {
		ofToken bool // the token service gives the answer
		status  int
		body    string
		want    fsapi.Failure
	}{
		{false, 404, `{"error":{"message":"No such object: bucket/x"}}`, fsapi.FailureAbsent},
		{false, 404, `{"error":{"message":"The specified bucket does not exist."}}`, fsapi.FailureUnavailable},
		{true, 503, "", fsapi.FailureUnavailable},
		{true, 429, "", fsapi.FailureUnavailable},
		{true, 400, `{"error":"invalid_grant"}`, fsapi.FailureRefused},
	} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, c.body, c.status) }))
		b := &bucket{client: srv.Client()}
		if c.ofToken {
			b.tokens = tokensFrom(t, srv.URL)
		}
		if err := b.call(t.Context(), http.MethodGet, srv.URL, nil, nil); fsapi.FailureOf(err) != c.want {
			t.Errorf("%+v: %v: %v", c, fsapi.FailureOf(err), err)
		}
		srv.Close()
	}
}

func tokensFrom(t *testing.T, service string) *provider.Credentials[*oauth2.Token] {
	file := filepath.Join(t.TempDir(), "credentials")
	os.WriteFile(file, fmt.Appendf(nil, `{"type":"authorized_user","refresh_token":"x","token_uri":%q}`, service), 0o600)
	return Options{CredentialsFile: file}.tokens(http.DefaultTransport)
}

// The service calls a token expired that has an hour left by this machine's clock.
func TestExpiredToken(t *testing.T) {
	var valid, ahead atomic.Int64
	var refuses atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Date", time.Now().Add(time.Duration(ahead.Load())).UTC().Format(http.TimeFormat))
		switch {
		case r.URL.Path == "/token" && (refuses.Load() || ahead.Load() != 0):
			http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
		case r.URL.Path == "/token":
			fmt.Fprintf(w, `{"access_token":"%d","expires_in":3600}`, valid.Load())
		case r.Header.Get("Authorization") != fmt.Sprint("Bearer ", valid.Load()):
			http.Error(w, `{"error":{"errors":[{"reason":"authError"}]}}`, http.StatusUnauthorized)
		default:
			fmt.Fprint(w, `{"name":"x","size":"1","generation":"1"}`)
		}
	}))
	defer srv.Close()
	b := &bucket{client: provider.NewClient(provider.NewTransport(), verify), host: srv.URL, tokens: tokensFrom(t, srv.URL+"/token")}
	s, _ := provider.New(b, provider.Options{Retry: backoff.Policy{Attempts: 2}})
	defer s.Close()
	for _, step := range []struct {
		ahead   time.Duration
		refuses bool
	}{{ahead: time.Hour}, {ahead: -time.Hour}, {}, {}, {refuses: true}, {}} {
		valid.Add(1)
		ahead.Store(int64(step.ahead))
		refuses.Store(step.refuses)
		_, err := s.Stat(t.Context(), "x")
		if down := step.refuses || step.ahead != 0; down && fsapi.FailureOf(err) != fsapi.FailureUnavailable || !down && err != nil {
			t.Errorf("step %d, %+v: %v", valid.Load(), step, err)
		}
	}
}
