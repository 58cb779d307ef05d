package servers

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// GCSServer is a running server that speaks the JSON API of Google Cloud
// Storage.
type GCSServer struct {
	Endpoint string // URL
}

// GCS starts fake-gcs-server in memory. It is slow, so the test is not in the fast tier.
func GCS(t testing.TB) *GCSServer {
	t.Helper()
	harness.Slow(t)
	binary := Find(t, "fake-gcs-server")
	port := freePort(t)
	s := &GCSServer{Endpoint: "http://" + net.JoinHostPort(host(), port)}
	start(t, port, binary, "-backend", "memory", "-scheme", "http", "-host", host(), "-port", port,
		"-external-url", s.Endpoint, "-log-level", "error")
	return s
}

// Bucket makes an empty bucket.
func (s *GCSServer) Bucket(t testing.TB, name string) {
	t.Helper()
	resp, err := http.Post(s.Endpoint+"/storage/v1/b?project=test", "application/json", strings.NewReader(`{"name":"`+name+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("make bucket %s: %s", name, resp.Status)
	}
}

// Like is the endpoint of a store that has what s has and differs from it by rules.
func (s *GCSServer) Like(t testing.TB, rules ...Rule) (endpoint string) {
	t.Helper()
	return like(t, s.Endpoint, http.DefaultTransport, append(rules, reportsUploadStatus()))
}

// reportsUploadStatus answers a query for the status of an unfinished upload as Google does. fake-gcs-server would complete it.
func reportsUploadStatus() Rule {
	var received sync.Map // upload ID to bytes; negative once it is complete
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		id, span := r.URL.Query().Get("upload_id"), r.Header.Get("Content-Range")
		known, _ := received.Load(id)
		n, _ := known.(int64)
		switch kind := kindOfGCS(r); {
		case kind == "part":
			received.Store(id, n+r.ContentLength)
		case kind == "complete":
			received.Store(id, int64(-1))
		case kind == "upload status" && n >= 0 && span != fmt.Sprint("bytes */", n):
			w.Header().Set("X-Guploader-Uploadid", id)
			if n > 0 {
				w.Header().Set("Range", fmt.Sprint("bytes=0-", n-1))
			}
			w.WriteHeader(http.StatusPermanentRedirect)
			return
		}
		next.ServeHTTP(w, r)
	}
}
