package monitoring

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// A server requests the heartbeat URL again and again, says if that fails, and never prints the URL's secret.
func TestHeartbeat(t *testing.T) {
	s := start(t)
	var beats atomic.Int32
	var gone atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if gone.Load() || r.URL.Path != "/ping/secret" {
			http.NotFound(w, r)
			return
		}
		beats.Add(1)
	}))
	defer service.Close()
	strake := func(args ...string) (string, error) {
		out, err := exec.Command(s.bin, append(args, "--data", s.path("meta/data"))...).CombinedOutput()
		if strings.Contains(string(out), "/secret") {
			t.Errorf("%v prints the secret: %s", args, out)
		}
		return string(out), err
	}
	if out, err := strake("config", "set", "notify.heartbeat="+service.URL+"/ping/secret", "notify.heartbeat_interval=5s"); err != nil {
		t.Fatal(out)
	}
	harness.Eventually(t, "two heartbeats arrive", func() error {
		if beats.Load() < 2 {
			return errors.New("they have not")
		}
		return nil
	})
	gone.Store(true)
	if out, err := strake("notice", "test"); err == nil || !strings.Contains(out, "heartbeat") || !strings.Contains(out, "404") {
		t.Errorf("the test does not find the wrong URL: %s", out)
	}
	if out, _ := strake("config", "show"); !strings.Contains(out, "heartbeat") {
		t.Errorf("the setting is not shown: %s", out)
	}
}
