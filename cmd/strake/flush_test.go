package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/client"
)

// The copier may record the last copy between the first flush and the first query of the backlog.
func TestFlushCopiesFlushesAfterLastCopy(t *testing.T) {
	var copied, flushed atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/admin/wal":
			copied.Store(true)
		case "/v1/admin/flush":
			flushed.Store(copied.Load())
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, "{}") // no mounts, and no backlog
	}))
	defer server.Close()
	g := &globals{ctx: t.Context(), out: &printer{w: io.Discard}, cachedClient: client.Dial(server.URL, "", "")}
	if err := (&flushCmd{Copies: true}).Run(g); err != nil {
		t.Fatal(err)
	}
	if !flushed.Load() {
		t.Error("the metadata was not flushed after the last copy")
	}
}
