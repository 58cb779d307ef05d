package httpdoor_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// asked counts the reads of a file.
type asked struct {
	vfs.File
	reads int
}

func (a *asked) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	a.reads++
	return a.File.ReadAt(ctx, p, off)
}

// TestContent: clients get what is in a file, in few reads, as each may take a round to other nodes.
func TestContent(t *testing.T) {
	data := make([]byte, 5_000_001)
	_, _ = rand.Read(data)
	fs := model.New(model.Options{})
	_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "file", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(t.Context(), data, 0); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		asks string
		want []byte
	}{{"", data}, {"bytes=100-199", data[100:200]}, {"bytes=70000-4000000", data[70000:4000001]}, {"bytes=-5", data[len(data)-5:]}} {
		r, w, a := httptest.NewRequest(http.MethodGet, "/file", nil), httptest.NewRecorder(), &asked{File: f}
		if c.asks != "" {
			r.Header.Set("Range", c.asks)
		}
		content := httpdoor.NewContent(t.Context(), a, int64(len(data)))
		http.ServeContent(w, r, "file", time.Time{}, content)
		if got, err := io.ReadAll(w.Result().Body); err != nil || content.Err() != nil || !bytes.Equal(got, c.want) {
			t.Errorf("%q: %d bytes instead of %d, or others (%v, %v)", c.asks, len(got), len(c.want), err, content.Err())
		}
		if a.reads > 30 {
			t.Errorf("%q: %d reads", c.asks, a.reads)
		}
	}
}

// unreachableFrom is a file of zeros whose bytes from off on are in an outage. A read that would wait outlasts the outage.
type unreachableFrom struct {
	vfs.File
	off int64
}

func (f unreachableFrom) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if off+int64(len(p)) > f.off && vfs.CallerOf(ctx).Retries {
		return 0, fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "the drive is unreachable")
	}
	clear(p)
	return len(p), nil
}

// TestContentInOutage: a download fails for as long as it can still be answered with 503, and waits afterwards. The name of
// the file has no extension, so its start is read first, to find its type.
func TestContentInOutage(t *testing.T) {
	const size = 1 << 20
	for _, c := range []struct {
		name        string
		unreachable int64
		asks        string
		waits       bool
	}{
		{"all of it", 0, "", false},
		{"all but the start", 4096, "", false},
		{"the range", size / 2, "bytes=600000-", false},
		{"the end", size / 2, "", true},
		{"the end of the range", size / 2, "bytes=100-600000", true},
		{"several ranges", size / 2, "bytes=600000-600100,700000-800000", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, w := httptest.NewRequest(http.MethodGet, "/file", nil), httptest.NewRecorder()
			if c.asks != "" {
				r.Header.Set("Range", c.asks)
			}
			sent, err := httpdoor.NewContent(vfs.WithRetries(t.Context()), unreachableFrom{off: c.unreachable}, size).Serve(w, r, "file", time.Time{})
			if !c.waits {
				if sent || !errors.Is(err, fsapi.CodeOutage) {
					t.Errorf("sent: %v, error: %v; want the outage, and nothing sent", sent, err)
				}
			} else if length := w.Header().Get("Content-Length"); err != nil || length != strconv.Itoa(w.Body.Len()) {
				t.Errorf("%d of %s bytes: %v", w.Body.Len(), length, err)
			}
		})
	}
}
