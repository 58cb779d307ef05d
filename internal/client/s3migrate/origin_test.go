package s3migrate

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/strakefs/strake/test/servers"
)

// An old listing would end a migration without the latest objects, and an old 404 would pass for a deletion.
func TestCachedAnswers(t *testing.T) {
	source := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch w.Header().Set("X-Amz-Request-Id", "1"); r.URL.Path {
		case "/box":
			fmt.Fprint(w, "<ListBucketResult/>")
		case "/box/missing":
			servers.Refuse(w, http.StatusNotFound, "NoSuchKey", "")
		}
	})
	for _, obeys := range []bool{true, false} {
		cache := servers.Cache(obeys)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { cache(w, r, source) }))
		defer server.Close()
		e, err := newEndpoint("the source", Server{URL: server.URL, AccessKey: "key", SecretKey: "secret"}, nil, 1)
		if err != nil {
			t.Fatal(err)
		}
		b := &sourceBucket{server: e, name: "box"}
		for _, cached := range []bool{false, !obeys} {
			_, missing := b.peek(t.Context(), "missing", "")
			for _, err := range []error{b.probe(t.Context()), missing} {
				if (err != nil) != cached || transient(err) != cached {
					t.Errorf("obeys %v, cached %v: %v", obeys, cached, err)
				}
			}
			if _, err := b.peek(t.Context(), "object", ""); err != nil { // its ETag tells whether it is current
				t.Error(err)
			}
		}
	}
}
