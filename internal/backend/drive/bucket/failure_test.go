package bucket_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/s3"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestFailures(t *testing.T) {
	reply := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			io.WriteString(w, body)
		}
	}
	truncate := func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Content-Range", "bytes 0-5/6")
		reply(http.StatusPartialContent, "int")(w, r)
	}
	for name, c := range map[string]struct {
		handler http.HandlerFunc
		want    fsapi.Failure
	}{
		"busy":      {reply(503, "<Error><Code>SlowDown</Code></Error>"), fsapi.FailureUnavailable},
		"proxy":     {reply(404, "404 page not found"), fsapi.FailureUnavailable},
		"no bucket": {reply(404, "<Error><Code>NoSuchBucket</Code></Error>"), fsapi.FailureUnavailable},
		"truncated": {truncate, fsapi.FailureUnavailable},
		"cap":       {reply(403, "<Error><Code>AccessDenied</Code></Error>"), fsapi.FailureRefused},
	} {
		t.Run(name, func(t *testing.T) {
			srv := httptest.NewServer(c.handler)
			defer srv.Close()
			failing, err := s3.Open(t.Context(), s3.Options{
				Endpoint: srv.URL, Bucket: "bucket", Region: "us-east-1", PathStyle: true, AccessKey: "key", SecretKey: "secret",
				Options: provider.Options{Retry: backoff.Policy{Attempts: 1}},
			})
			must(t, err)
			defer failing.Close()
			healthy := store(t, mem.New(mem.Options{}))
			s := &struct{ object.Store }{healthy}
			d := made(t, bucket.Options{Store: s})
			defer d.Close()
			drivetest.Fails(t, d, c.want, func() func() {
				s.Store = failing
				return func() { s.Store = healthy }
			})
		})
	}
}
