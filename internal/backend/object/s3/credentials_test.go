package s3_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/servers"
)

// calls returns a call for each form that a refusal takes. The object x must exist.
func calls(t *testing.T, s object.Store) map[string]func() error {
	return map[string]func() error{
		"put":    func() error { return write(t.Context(), s, "x", random(10)) },
		"get":    func() error { _, _, err := s.Get(t.Context(), "x", 0, make([]byte, 1)); return err },
		"stat":   func() error { _, err := s.Stat(t.Context(), "x"); return err },
		"list":   func() error { return s.List(t.Context(), "", "", func(object.Object) error { return nil }) },
		"delete": func() error { return s.Delete(t.Context(), "y", "z") },
	}
}

// withoutCredentials hides those of the machine.
func withoutCredentials(t *testing.T) {
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_PROFILE", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"} {
		t.Setenv(name, "")
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
}

// acceptsToken is a service for which all session tokens but one have expired.
func acceptsToken(valid *atomic.Int64) servers.Rule {
	return servers.When(func(r *http.Request) bool {
		defer r.Header.Del("X-Amz-Security-Token")
		return r.Header.Get("X-Amz-Security-Token") != fmt.Sprint(valid.Load())
	}, servers.Answer(400, "ExpiredToken", "The provided token has expired."))
}

// The service calls a token expired that has an hour left by this machine's clock.
func TestExpiredToken(t *testing.T) {
	srv, keys := servers.S3(t), filepath.Join(t.TempDir(), "keys")
	srv.Bucket(t, "bucket")
	withoutCredentials(t)
	t.Setenv("AWS_CONFIG_FILE", keys+".config")
	os.WriteFile(keys+".config", []byte("[default]\ncredential_process = cat "+keys+"\n"), 0o600)
	var valid atomic.Int64
	rotate := func() {
		os.WriteFile(keys, fmt.Appendf(nil, `{"Version":1,"AccessKeyId":"a","SecretAccessKey":"b","SessionToken":"%d","Expiration":%q}`,
			valid.Add(1), time.Now().Add(time.Hour).Format(time.RFC3339)), 0o600)
	}
	rotate()
	o := options(srv, "bucket")
	o.AccessKey, o.Retry = "", backoff.Policy{Attempts: 1}
	o.Endpoint = srv.Like(t, acceptsToken(&valid))
	s := opened(t, o)
	defer s.Close()
	put(t, s, "x")
	for name, call := range calls(t, s) {
		rotate()
		if err := call(); err != nil {
			t.Errorf("%s with a new token at hand: %v", name, err)
		}
		valid.Add(1)
		for _, cause := range []string{"have expired", "cannot renew"} {
			if err := call(); fsapi.FailureOf(err) != fsapi.FailureUnavailable || !strings.Contains(err.Error(), cause) {
				t.Errorf("%s: got %v, want an outage with %q", name, err, cause)
			}
			os.WriteFile(keys, nil, 0o600)
		}
		rotate()
		put(t, s, "x")
	}
}

// The SDK takes any JSON from a container's endpoint for credentials, and those without an expiry for permanent ones.
func TestAnswerWithoutCredentials(t *testing.T) {
	srv := servers.S3(t)
	srv.Bucket(t, "bucket")
	var token atomic.Int64 // 0: a proxy answers
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if token.Load() == 0 {
			fmt.Fprint(w, "{}")
			return
		}
		fmt.Fprintf(w, `{"AccessKeyId":"a","SecretAccessKey":"b","Token":"%d","Expiration":%q}`, token.Load(), time.Now().Add(time.Hour).Format(time.RFC3339))
	}))
	defer endpoint.Close()
	withoutCredentials(t)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", endpoint.URL)
	o := options(srv, "bucket")
	o.AccessKey, o.Retry = "", backoff.Policy{Attempts: 1}
	o.Endpoint = srv.Like(t,
		servers.When(func(r *http.Request) bool { return !strings.Contains(r.Header.Get("Authorization"), "Credential=a/") },
			servers.Answer(400, "AuthorizationHeaderMalformed", "a non-empty Access Key (AKID) must be provided in the credential")),
		acceptsToken(&token))
	token.Store(1)
	s := opened(t, o)
	defer s.Close()
	token.Store(0)
	if err := write(t.Context(), s, "x", nil); fsapi.FailureOf(err) != fsapi.FailureUnavailable || !strings.Contains(err.Error(), "cannot renew") {
		t.Errorf("without new credentials: %v", err)
	}
	token.Store(2)
	put(t, s, "x")
}

// Only the difference between the clocks counts, so the steps stand for corrections on either side.
func TestCorrectedClock(t *testing.T) {
	var ahead atomic.Int64
	s := like(t, servers.S3(t), "bucket", func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		servers.Ahead(time.Duration(ahead.Load()))(w, r, next)
	})
	put(t, s, "x")
	for name, call := range calls(t, s) {
		for _, by := range []time.Duration{time.Hour, 0, -time.Hour, time.Hour, -time.Hour, 0} {
			ahead.Store(int64(by))
			if err := call(); err != nil || s.Requests().Retries != 0 {
				t.Errorf("%s at %v: %v after %d retries", name, by, err, s.Requests().Retries)
			}
		}
	}
}
