package share

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// one is a server's only volume.
type one struct{ fs vfs.FS }

func (o one) Volume(string) (vfs.FS, string, error) { return o.fs, "main", nil }

func linkTo(t *testing.T, fs vfs.FS, path string) Link {
	t.Helper()
	ino, err := Bind(t.Context(), fs, path)
	if err != nil {
		t.Fatal(err)
	}
	return Link{ID: "1", Volume: "main", Path: path, Expires: time.Now().Add(time.Hour), Credential: access.Fixed(access.Grant{Role: access.RoleRead, Dir: ino})}
}

func doorOf(fs vfs.FS, links map[string]Link) *Door {
	return New(Options{
		Log: slog.New(slog.DiscardHandler), Access: access.New(one{fs}, "main"),
		Find: func(_ context.Context, secret string) (Link, error) {
			l, ok := links[secret]
			if !ok {
				return l, fsapi.Errorf(fsapi.NotExist, "none")
			}
			return l, nil
		},
	})
}

// A link stays with what it was made for, whatever takes its path.
func TestLinkIsBoundToItsInode(t *testing.T) {
	fs := model.New(model.Options{})
	do := func(ops ...vfs.Op) {
		t.Helper()
		if _, err := fs.Batch(t.Context(), fsapi.Root, ops); err != nil {
			t.Fatal(err)
		}
	}
	put := func(path, text string) vfs.Op {
		return vfs.Op{Kind: vfs.OpPut, Path: path, Data: []byte(text), Parents: true}
	}
	do(put("/ann/trip/photos/x", "shared"), put("/bob/photos/x", "private"), put("/b/replaced", "old"), put("/b/versioned", "old"))
	d := doorOf(fs, map[string]Link{"dir": linkTo(t, fs, "/ann/trip/photos"), "replaced": linkTo(t, fs, "/b/replaced"), "versioned": linkTo(t, fs, "/b/versioned")})
	do(vfs.Op{Kind: vfs.OpRename, Path: "/ann/trip", To: "/ann/old"}, vfs.Op{Kind: vfs.OpSymlink, Path: "/ann/trip", Target: "../bob"},
		put("/b/new", "new"), vfs.Op{Kind: vfs.OpRename, Path: "/b/new", To: "/b/replaced"},
		vfs.Op{Kind: vfs.OpRename, Path: "/b/versioned", To: "/b/.s3~versions/versioned/1", Parents: true}, put("/b/versioned", "new"))
	for path, want := range map[string]string{"dir/x": "shared", "replaced": "", "versioned": ""} {
		w := httptest.NewRecorder()
		d.ServeHTTP(w, httptest.NewRequest(http.MethodGet, Prefix+path, nil))
		if want == "" && w.Code != http.StatusNotFound || want != "" && w.Body.String() != want {
			t.Errorf("%s: %d %q, want %q", path, w.Code, w.Body, want)
		}
	}
	for _, path := range []string{"/ann/trip/photos", "/ann/trip"} {
		if _, err := Bind(t.Context(), fs, path); !errors.Is(err, fsapi.NotExist) {
			t.Errorf("%s is bound through a symlink: %v", path, err)
		}
	}
}

// A link shows what it is of, as text and not as markup, and nothing else.
func TestShare(t *testing.T) {
	fs := model.New(model.Options{})
	const evil = `<img src=x onerror=alert(1)>`
	ops := []vfs.Op{
		{Kind: vfs.OpPut, Path: "/secret.txt", Data: []byte("secret")},
		{Kind: vfs.OpMkdir, Path: "/photos/2026", Parents: true},
		{Kind: vfs.OpPut, Path: "/photos/2026/a b?#.jpg", Data: []byte("jpg")},
		{Kind: vfs.OpPut, Path: "/photos/" + evil, Data: []byte("evil")},
		{Kind: vfs.OpPut, Path: "/photos/page.html", Data: []byte("<script>")},
		{Kind: vfs.OpPut, Path: "/gone", Data: []byte("secret")},
		{Kind: vfs.OpPut, Path: "/photos/.s3~versions/old/1", Data: []byte("secret"), Parents: true},
		{Kind: vfs.OpPut, Path: "/photos/.strake-put-half", Data: []byte("secret")},
		{Kind: vfs.OpSymlink, Path: "/photos/out", Target: "/secret.txt"},
		{Kind: vfs.OpSymlink, Path: "/photos/up", Target: ".."},
	}
	if _, err := fs.Batch(t.Context(), fsapi.Root, ops); err != nil {
		t.Fatal(err)
	}
	links := map[string]Link{"dir": linkTo(t, fs, "/photos"), "file": linkTo(t, fs, "/secret.txt"), "gone": linkTo(t, fs, "/gone")}
	if err := fs.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, "gone"); err != nil {
		t.Fatal(err)
	}
	d := doorOf(fs, links)
	s := httptest.NewServer(d)
	defer s.Close()
	get := func(path string) (*http.Response, string) {
		t.Helper()
		resp, err := http.Get(s.URL + Prefix + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp, string(b)
	}
	if _, body := get("file"); body != "secret" {
		t.Errorf("the file reads %q", body)
	}
	_, list := get("dir")
	if strings.Contains(list, evil) || !strings.Contains(list, "&lt;img src=x") {
		t.Errorf("names are markup: %s", list)
	}
	if strings.Contains(list, `"./out"`) || strings.Contains(list, `"./up`) {
		t.Error("symlinks are shown")
	}
	if strings.Contains(list, "s3~") || strings.Contains(list, "put-half") {
		t.Error("old versions or unfinished uploads are shown")
	}
	if _, body := get("dir/2026/a%20b%3F%23.jpg"); body != "jpg" {
		t.Errorf("a file below reads %q", body)
	}
	if resp, _ := get("dir/page.html"); !strings.HasPrefix(resp.Header.Get("Content-Disposition"), "attachment") || resp.Header.Get("Content-Security-Policy") != "sandbox" {
		t.Errorf("a user's page is shown: %v", resp.Header)
	}
	for _, path := range []string{"none", "", "gone", "dir/out", "dir/up/secret.txt", "dir/%2e%2e/secret.txt", "dir/..%2fsecret.txt", "dir/2026/%2e/x", "file/x", "dir/.s3~versions/old/1", "dir/.s3~versions/", "dir/.strake-put-half"} {
		if resp, body := get(path); resp.StatusCode != http.StatusNotFound || strings.Contains(body, "secret") {
			t.Errorf("%q: %s %s", path, resp.Status, body)
		}
	}

	_, body := get("dir?zip")
	z, err := zip.NewReader(bytes.NewReader([]byte(body)), int64(len(body)))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, f := range z.File {
		names = append(names, f.Name)
	}
	slices.Sort(names)
	want := []string{"photos/", "photos/2026/", "photos/2026/a b?#.jpg", "photos/" + evil, "photos/page.html", httpdoor.ZipNotes}
	slices.Sort(want)
	if !slices.Equal(names, want) {
		t.Errorf("the zip file has %q, want %q", names, want)
	}
	if resp, err := http.Post(s.URL+Prefix+"file", "text/plain", strings.NewReader("x")); err != nil || resp.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("a link lets people write: %v %v", resp, err)
	}
}

// The address of a link is a secret, whatever is asked of it.
func TestNoSecretInAuditLog(t *testing.T) {
	fs := model.New(model.Options{})
	d := doorOf(fs, map[string]Link{"secret": linkTo(t, fs, "/")})
	for _, method := range []string{"GET", "HEAD", "POST", "DELETE", "PROPFIND"} {
		for _, path := range []string{"secret", "secret/", "secret/a", "secrets"} {
			var noted audit.Event
			h := (*audit.Log)(nil).Handler("rest", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				d.ServeHTTP(w, r)
				audit.Note(r.Context(), func(e *audit.Event) { noted = *e })
			}))
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, Prefix+path, nil))
			if strings.Contains(noted.Resource+noted.Action, "secret") {
				t.Errorf("%s %s: the audit log has %q %q", method, path, noted.Action, noted.Resource)
			}
		}
	}
}
