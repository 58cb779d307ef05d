package drives_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/test/servers"
)

// TestTrialFindsLaterFailures tries services on which small writes work, but large ones or a recovery would not.
func TestTrialFindsLaterFailures(t *testing.T) {
	srv := servers.S3(t)
	srv.Bucket(t, "bucket")
	for want, rule := range map[string]servers.Rule{
		"may not make a multipart upload": servers.When(servers.Completes, servers.Answer(403, "AccessDenied", "no")),
		"its listing lacks": servers.Listing(func(_ *http.Request, text string) string {
			return regexp.MustCompile("(?s)<Contents>.*</Contents>").ReplaceAllString(text, "")
		}),
	} {
		err := drives.TryBucket(t.Context(), "s3://bucket?path-style=true&endpoint="+srv.Like(t, rule), api.BucketKeys{AccessKey: srv.AccessKey, SecretKey: srv.SecretKey})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestReportHasNoSecrets(t *testing.T) {
	keys := api.BucketKeys{AccessKey: "AKIA0PRIVATE", SecretKey: "secret/PRIVATE"}
	for code, want := range map[string]string{"AccessDenied": "HTTP 403 AccessDenied", keys.AccessKey: "HTTP 403"} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("ETag", `"1"`)
			w.Header().Set("X-Amz-Request-Id", "1")
			if r.Method == http.MethodGet {
				servers.Refuse(w, 403, code, "account 123456789012 sent "+r.Header.Get("Authorization")+" for "+keys.SecretKey)
			}
		}))
		err := drives.TryBucket(t.Context(), "s3://family/photos?path-style=true&endpoint="+srv.URL, keys)
		srv.Close()
		report := api.ReportOf(err).Text()
		if !regexp.MustCompile(`write +ok\n +read +failed: .*`+want+`$`).MatchString(report) || regexp.MustCompile(`PRIVATE|Signature|123456789012|family|photos|127\.0`).MatchString(report) {
			t.Errorf("the report is:\n%s", report)
		}
		if regexp.MustCompile(`PRIVATE|[0-9a-f]{64}`).MatchString(err.Error()) {
			t.Errorf("the error has credentials: %v", err)
		}
	}
}

func TestHungBucketIsExplained(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer srv.Close()
	o := provider.Options{Timeout: time.Millisecond, Retry: backoff.Policy{Attempts: 1}}
	s, err := drives.OpenBucket(t.Context(), "s3://family?path-style=true&endpoint="+srv.URL, &api.BucketKeys{AccessKey: "a", SecretKey: "b"}, o)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := s.Stat(t.Context(), "x"); !strings.HasSuffix(fmt.Sprint(watch.Cause(err)), "no answer within 1ms") {
		t.Error(err)
	}
}

func TestColdClassIsForLargeSegments(t *testing.T) {
	var sent atomic.Value
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		sent.Store(fmt.Sprint(r.Header, string(body)))
		w.WriteHeader(http.StatusForbidden)
	}))
	defer srv.Close()
	keys := &api.BucketKeys{AccessKey: "account", SecretKey: "c2VjcmV0"}
	for _, p := range []struct {
		url, class string
		keys       *api.BucketKeys
	}{{"s3://bucket/p?path-style=true&", "GLACIER_IR", keys}, {"gs://bucket/p?", "NEARLINE", nil}, {"az://bucket/p?", "Cool", keys}} {
		s, err := drives.OpenBucket(t.Context(), p.url+"class="+p.class+"&endpoint="+srv.URL, p.keys, provider.Options{Retry: backoff.Policy{Attempts: 1}})
		if err != nil {
			t.Fatal(err)
		}
		for key, size := range map[string]int{"seg/cold": 1 << 20, "shd/cold": 1 << 20, "seg/small": 100 << 10, "meta/checkpoint": 1 << 20, ".strake/owner": 100} {
			object.PutBytes(t.Context(), s, key, make([]byte, size), object.Condition{})
			if got := strings.Contains(sent.Load().(string), p.class); got != strings.HasSuffix(key, "cold") {
				t.Errorf("%s has the class %s: %v", key, p.class, got)
			}
		}
		s.Close()
	}
}
