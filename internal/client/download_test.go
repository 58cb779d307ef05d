package client_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/vfs"
)

// lostFrom is a file whose bytes from an offset on cannot be read.
type lostFrom struct {
	vfs.File
	off int64
}

func (f lostFrom) ReadAt(_ context.Context, p []byte, off int64) (int, error) {
	if off+int64(len(p)) > f.off {
		return 0, fsapi.Errorf(fsapi.IO, "the data is lost")
	}
	return len(p), nil
}

// A download fails with the server's reason, wherever in the file the lost data begins.
func TestDownloadSaysWhy(t *testing.T) {
	for _, lost := range []int64{0, 100, 40_000, 3_000_001} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/octet-stream")
			w.Header().Set("ETag", `"1"`)
			sent, err := httpdoor.NewContent(r.Context(), lostFrom{off: lost}, 5<<20).Serve(w, r, "file", time.Time{})
			if sent && err != nil {
				panic(http.ErrAbortHandler)
			}
			if err != nil {
				w.WriteHeader(http.StatusInternalServerError)
				json.NewEncoder(w).Encode(api.Error{Code: int(fsapi.KindOf(err)), Message: err.Error()})
			}
		}))
		defer server.Close()
		for _, header := range []http.Header{nil, {"Range": {"bytes=2000000-"}}} {
			resp, err := client.Dial(server.URL, "", "").Do(t.Context(), http.MethodGet, "/v1/files/file", nil, header, nil)
			if err == nil {
				_, err = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
			}
			if err == nil || !strings.Contains(err.Error(), "the data is lost") {
				t.Errorf("lost from %d, %v: %v", lost, header, err)
			}
		}
	}
}

// cutAfter ends the connection once it has sent a number of bytes of the body.
type cutAfter struct {
	http.ResponseWriter
	left int
}

func (w *cutAfter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p[:min(len(p), w.left)])
	if w.left -= n; w.left == 0 {
		w.ResponseWriter.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}
	return n, err
}

// A download outlasts changes of the leader before and during the answer, and never joins two versions.
func TestDownloadOutlastsFailovers(t *testing.T) {
	content := make([]byte, 100_000)
	rand.Read(content)
	serve := func(etag string, cut int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("ETag", etag)
			if match := r.Header.Get("If-Match"); match != "" && match != etag {
				rest.WriteError(w, fsapi.Errorf(fsapi.Precondition, "another version"))
				return
			}
			http.ServeContent(&cutAfter{w, cut}, r, "file", time.Time{}, bytes.NewReader(content))
		}
	}
	whole, part := serve(`"1"`, len(content)+1), serve(`"1"`, 30_000)
	deposed := func(w http.ResponseWriter, _ *http.Request) {
		rest.WriteError(w, fsapi.Errorf(fsapi.Fenced, "this node is no longer the leader"))
	}
	ignoresRange := func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Range")
		whole(w, r)
	}
	for _, c := range []struct {
		name, ranges string
		answers      []http.HandlerFunc
		want         []byte
		err          error
	}{
		{"before the answer", "", []http.HandlerFunc{deposed, whole}, content, nil},
		{"during the answer", "", []http.HandlerFunc{part, deposed, part, whole}, content, nil},
		{"during a range", "bytes=1000-50999", []http.HandlerFunc{part, whole}, content[1000:51000], nil},
		{"replaced meanwhile", "", []http.HandlerFunc{part, serve(`"2"`, len(content)+1)}, content[:30_000], fsapi.Conflict},
		{"no progress", "", []http.HandlerFunc{part, serve(`"1"`, 0)}, content[:30_000], io.ErrUnexpectedEOF},
		{"range ignored", "", []http.HandlerFunc{part, ignoresRange}, content[:30_000], io.ErrUnexpectedEOF},
	} {
		t.Run(c.name, func(t *testing.T) {
			var requests atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				c.answers[requests.Add(1)-1](w, r)
			}))
			defer server.Close()
			header := http.Header{}
			if c.ranges != "" {
				header.Set("Range", c.ranges)
			}
			to := client.Dial(server.URL, "", "")
			to.EnableRetries()
			resp, err := to.Do(t.Context(), http.MethodGet, "/v1/files/file", nil, header, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			got, err := io.ReadAll(resp.Body)
			if !errors.Is(err, c.err) || !bytes.Equal(got, c.want) || int(requests.Load()) != len(c.answers) {
				t.Errorf("%d bytes and error %v after %d requests; want %d and %v after %d", len(got), err, requests.Load(), len(c.want), c.err, len(c.answers))
			}
		})
	}
}
