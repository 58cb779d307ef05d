package client_test

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/fstest"

	"github.com/strakefs/strake/client"
)

func TestFS(t *testing.T) {
	v := newVolume(t)
	var b client.Batch
	b.Put("hello.txt", []byte("hello\n"))
	b.Put("empty", nil)
	b.Put("dir/a b%?#+ü", []byte("odd"))
	b.Put("dir/sub/deep", []byte("deep"))
	b.MkdirAll("nothing")
	b.Symlink("../hello.txt", "dir/link")
	must(t, v.Apply(v.ctx, &b))
	files := []string{"hello.txt", "empty", "dir/a b%?#+ü", "dir/sub/deep", "dir/link", "nothing"}
	must(t, fstest.TestFS(v.FS(v.ctx), files...))

	must(t, errOf(v.CreateSnapshot(v.ctx, "s")))
	must(t, v.RemoveAll(v.ctx, "dir"))
	must(t, fstest.TestFS(v.SnapshotFS(v.ctx, "s"), files...))
	if target, err := fs.ReadLink(v.SnapshotFS(v.ctx, "s"), "dir/link"); target != "../hello.txt" {
		t.Errorf("the link leads to %q, %v", target, err)
	}
}

// In a link's target, ".." is the parent of the directory that really holds the link.
func TestLinkBehindLink(t *testing.T) {
	v := newVolume(t)
	var b client.Batch
	b.Put("f", []byte("the wrong file"))
	b.Put("a/f", []byte("right"))
	b.MkdirAll("a/b")
	b.Symlink("../f", "a/b/up")
	b.Symlink("a/b", "short")
	must(t, v.Apply(v.ctx, &b))
	must(t, errOf(v.CreateSnapshot(v.ctx, "s")))
	if info, err := v.Stat(v.ctx, "short/up"); err != nil || info.Size() != 5 || info.Name() != "up" {
		t.Errorf("got %v, %v", info, err)
	}
	v.write("a/f", "changed")
	if info, err := fs.Stat(v.SnapshotFS(v.ctx, "s"), "short/up"); err != nil || info.Size() != 5 {
		t.Errorf("in the snapshot: got %v, %v", info, err)
	}
}

func TestFileServer(t *testing.T) {
	v := newVolume(t)
	v.write("d/digits", "0123456789")
	for _, c := range []struct {
		path, part string
		status     int
		body       string // "": any
	}{
		{"/d/digits", "", http.StatusOK, "0123456789"},
		{"/d/digits", "bytes=3-5", http.StatusPartialContent, "345"},
		{"/d/", "", http.StatusOK, ""},
		{"/d/none", "", http.StatusNotFound, ""},
		{"/d/digits/below", "", http.StatusNotFound, ""},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, c.path, nil)
		r.Header.Set("Range", c.part)
		http.FileServerFS(v.FS(v.ctx)).ServeHTTP(w, r)
		if w.Code != c.status || c.body != "" && w.Body.String() != c.body {
			t.Errorf("GET %s %s: %d %q", c.path, c.part, w.Code, w.Body)
		}
	}
}
