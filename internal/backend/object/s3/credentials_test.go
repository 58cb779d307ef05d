package s3_test

import (
	"fmt"
	"net/http"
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

// The service calls a token expired that has an hour left by this machine's clock.
func TestExpiredToken(t *testing.T) {
	srv, keys := servers.S3(t), filepath.Join(t.TempDir(), "keys")
	srv.Bucket(t, "bucket")
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_PROFILE"} {
		t.Setenv(name, "")
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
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
	o.Endpoint = srv.Like(t, servers.When(func(r *http.Request) bool {
		defer r.Header.Del("X-Amz-Security-Token")
		return r.Header.Get("X-Amz-Security-Token") != fmt.Sprint(valid.Load())
	}, servers.Answer(400, "ExpiredToken", "The provided token has expired.")))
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
