package forward

import (
	"log/slog"
	"net/http"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
)

// A node without a leader answers health checks itself, and does not keep them waiting for an election.
func TestProbesWithoutLeader(t *testing.T) {
	c := config.Default()
	c.S3.Listen = "127.0.0.1:0"
	x := NewProxy(ProxyOptions{Config: config.NewLive(c), Log: slog.New(slog.DiscardHandler), Leader: func() ([]string, string) { return nil, "" }})
	defer x.close()
	at, err := x.open("s3")
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]int{"live": 200, "ready": 503, "cluster": 503, "cluster/read": 503, "cluster?maintenance=true": 412} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+at.String()+"/minio/health/"+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if _ = resp.Body.Close(); resp.StatusCode != want {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
}
