package webdav

import (
	"io"
	"net/http"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Who looks while a tree is replaced sees the old one or the new one, whole.
func TestTreesAreReplacedAtOnce(t *testing.T) {
	r := newRig(t)
	for _, d := range []string{"/old", "/new"} {
		r.want(201, "MKCOL", d, "")
		r.want(201, "PUT", d+"/f", d)
	}
	r.want(201, "COPY", "/old", "", "Destination: BASE/d")
	stop, ended := make(chan struct{}), make(chan string, 1)
	go func() {
		for {
			req, err := http.NewRequest(http.MethodGet, r.base+"/d/f", nil)
			if err != nil {
				ended <- err.Error()
				return
			}
			req.Header.Set("Authorization", "Bearer r")
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				ended <- err.Error()
				return
			}
			b, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if s := string(b); err != nil || s != "/old" && s != "/new" {
				ended <- s
				return
			}
			select {
			case <-stop:
				ended <- ""
				return
			default:
			}
		}
	}()
	for range 50 {
		r.want(204, "COPY", "/new", "", "Destination: BASE/d")
		r.want(201, "COPY", "/old", "", "Destination: BASE/next")
		r.want(204, "MOVE", "/next", "", "Destination: BASE/d")
	}
	close(stop)
	if saw := <-ended; saw != "" {
		t.Errorf("somebody saw %q", saw)
	}
	contains(t, r.tree(), "/d/f ", "/new/f ", "/old/f ")
	if got := r.want(207, "PROPFIND", "/", "", "Depth: 1"); len(mustParse(t, got).elements()) != 4 {
		t.Errorf("something is left: %s", got)
	}
}

func mustParse(t *testing.T, text string) *element {
	t.Helper()
	x, err := parseXML([]byte(text))
	if err != nil {
		t.Fatal(err, text)
	}
	return x
}

func TestKindsOfTrees(t *testing.T) {
	r := newRig(t)
	r.want(201, "MKCOL", "/d", "")
	r.want(201, "PUT", "/d/f", "x")
	r.want(201, "PUT", "/f", "y")
	for name, target := range map[string]string{"link": "f", "away": "/f", "dir": "."} {
		d, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/d", true)
		if err == nil {
			_, err = r.fs.Mknod(t.Context(), fsapi.Root, d.Ino, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: target})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	r.want(201, "COPY", "/d", "", "Destination: BASE/flat", "Depth: 0")
	r.want(404, "GET", "/flat/f", "")
	r.want(204, "COPY", "/d/", "", "Destination: BASE/flat/")
	if got := r.want(200, "GET", "/flat/dir/dir/link", "") + r.want(200, "GET", "/flat/away", ""); got != "xy" {
		t.Errorf("links lead to %q", got)
	}
	r.want(201, "COPY", "/d/away", "", "Destination: BASE/copy") // what it points to
	r.want(204, "PUT", "/d/away", "through")
	if got := r.want(200, "GET", "/f", "") + r.want(200, "GET", "/copy", ""); got != "throughy" {
		t.Errorf("the files hold %q", got)
	}
	r.want(204, "DELETE", "/d/away", "") // and not what it points to
	r.want(204, "MOVE", "/f", "", "Destination: BASE/d")
	r.want(204, "MOVE", "/flat", "", "Destination: BASE/d")
	r.want(200, "GET", "/d/f", "")
	r.want(404, "GET", "/f", "")

	d, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/d/f", true)
	if err == nil {
		_, err = r.fs.Link(t.Context(), fsapi.Root, d.Ino, fsapi.RootIno, "second")
	}
	if err != nil {
		t.Fatal(err)
	}
	r.want(204, "MOVE", "/second", "", "Destination: BASE/d/f") // two names of one file
	r.want(404, "GET", "/second", "")
	r.want(200, "GET", "/d/f", "")
}

// What cannot be deleted is not replaced either.
func TestRefusedReplacement(t *testing.T) {
	r := newRig(t)
	r.policy(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"},
		{"Effect":"Deny","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::b/old/kept"}]}`)
	r.want(201, "MKCOL", "/b", "")
	r.chown("/b", 1000, 0o755)
	ann := r.as("ann")
	for _, d := range []string{"/b/old", "/b/new", "/b/theirs"} {
		ann.want(201, "MKCOL", d, "")
		ann.want(201, "PUT", d+"/f", "x")
	}
	ann.want(201, "PUT", "/b/old/kept", "x")
	r.chown("/b/theirs", 0, 0o755)
	before := r.tree()
	for _, m := range []string{"COPY", "MOVE"} {
		ann.want(403, m, "/b/new", "", "Destination: BASE/b/old")
		ann.want(403, m, "/b/new", "", "Destination: BASE/b/theirs")
	}
	if after := r.tree(); after != before {
		t.Errorf("the volume was\n%sand is\n%s", before, after)
	}
}

// Clients see a symlink as a second copy of its target. Moving one over the other must not leave only the link.
func TestMoveKeepsTheTargetOfASymlink(t *testing.T) {
	r := newRig(t)
	r.want(201, "MKCOL", "/d", "")
	r.want(201, "PUT", "/d/f", "only copy")
	for name, target := range map[string]string{"file": "/d/f", "dir": "/d", "loop": "loop"} {
		link := vfs.NewNode{Type: fsapi.TypeSymlink, Target: target}
		if _, err := r.fs.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, name, link); err != nil {
			t.Fatal(err)
		}
	}
	r.want(403, "MOVE", "/file", "", "Destination: BASE/d/f")
	r.want(403, "MOVE", "/file", "", "Destination: BASE/d")
	r.want(403, "MOVE", "/dir", "", "Destination: BASE/d")
	r.want(201, "PUT", "/other", "x")
	r.want(204, "MOVE", "/loop", "", "Destination: BASE/other")
	r.want(204, "MOVE", "/file", "", "Destination: BASE/other")
	if got := r.want(200, "GET", "/other", ""); got != "only copy" {
		t.Errorf("the moved link leads to %q", got)
	}
}
