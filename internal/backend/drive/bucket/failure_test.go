package bucket_test

import (
	"context"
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

// missesOnce answers the next read with NotExist, as a versioned Ceph bucket may while the object is replaced.
type missesOnce struct {
	object.Store
	miss bool
}

func (s *missesOnce) Get(ctx context.Context, key string, off int64, p []byte) (int, object.Object, error) {
	if s.miss {
		s.miss = false
		return 0, object.Object{}, fsapi.Errorf(fsapi.NotExist, "get %s: Not Found", key)
	}
	return s.Store.Get(ctx, key, off, p)
}

func TestReadSurvivesOneFalseNotFound(t *testing.T) {
	s := &missesOnce{Store: store(t, mem.New(mem.Options{}))}
	d := made(t, bucket.Options{Store: s})
	defer d.Close()
	must(t, d.Replace(t.Context(), "meta/keyring", []byte("keys")))
	s.miss = true
	got := make([]byte, 4)
	if _, err := d.ReadAt(t.Context(), "meta/keyring", 0, got); err != nil || string(got) != "keys" || s.miss {
		t.Errorf("read %q, %v", got, err)
	}
}
