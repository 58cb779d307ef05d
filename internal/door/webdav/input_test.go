package webdav

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// What is refused has the protocol's own error, and changes nothing.
func TestBadInput(t *testing.T) {
	r := newRig(t)
	r.want(201, "MKCOL", "/d", "")
	r.want(201, "PUT", "/d/f", "x")
	before := r.tree()
	deep := strings.Repeat("<a>", 200) + strings.Repeat("</a>", 200)
	for _, c := range []struct {
		status             int
		method, path, body string
		headers            string
	}{
		{400, "PROPFIND", "/d", "<", "Depth: 0"},
		{400, "PROPFIND", "/d", "<a/>", "Depth: 0"},
		{400, "PROPFIND", "/d", "", "Depth: 2"},
		{400, "PROPFIND", "/d", propfind("<q:a/>"), "Depth: 0"},
		{400, "PROPFIND", "/d", propfind(`<q:a xmlns:q=""/>`), "Depth: 0"},
		{400, "PROPFIND", "/d", propfind(deep), "Depth: 0"},
		{400, "PROPFIND", "/d", propfind(strings.Repeat("<x:a/>", 1001)), "Depth: 0"},
		{400, "PROPFIND", "/d", propfind(strings.Repeat(`<x:a xmlns:y="z"/>`, 1000)), "Depth: 0"},
		{400, "PROPFIND", "/d", `<!DOCTYPE a [<!ENTITY e "x">]>` + propfind("<x:a/>"), "Depth: 0"},
		{400, "PROPPATCH", "/d/f", set(`<x:a>&e;</x:a>`), ""},
		{413, "PROPPATCH", "/d/f", set(`<x:a>` + strings.Repeat("x", maxBody) + `</x:a>`), ""},
		{400, "PROPPATCH", "/d/f", "", ""},
		{400, "LOCK", "/d/f", "<lockinfo/>", ""},
		{400, "LOCK", "/d/f", lockinfo("exclusive"), "Depth: 1"},
		{400, "LOCK", "/d/f", lockinfo("exclusive"), "Timeout: soon"},
		{400, "LOCK", "/d/f", "", ""},
		{409, "LOCK", "/none/f", lockinfo("exclusive"), ""},
		{400, "UNLOCK", "/d/f", "", ""},
		{409, "PUT", "/none/f", "x", ""},
		{409, "PUT", "/d/f/g", "x", ""},
		{405, "PUT", "/d", "x", ""},
		{405, "PUT", "/d/new/", "x", ""},
		{400, "PUT", "/d/f", "x", "Content-Range: bytes 0-0/1"},
		{415, "PUT", "/d/f", "x", "Content-Encoding: gzip"},
		{400, "PUT", "/d/f", "x", "If: <"},
		{412, "PUT", "/d/f", "x", "If-None-Match: *"},
		{412, "PUT", "/d/new", "x", "If-Match: *"},
		{400, "PUT", "/d/f", "x", "If-Match: x"},
		{412, "DELETE", "/d/f", "", `If-Match: "other"`},
		{412, "MOVE", "/d/f", "", "If-Match: \"other\"\nDestination: BASE/e"},
		{412, "PROPPATCH", "/d/f", set("<x:a/>"), `If-None-Match: *`},
		{400, "PUT", "/d/" + strings.Repeat("n", 256), "x", ""},
		{400, "PUT", "/../f", "x", ""},
		{400, "PUT", "/d/%2e%2e/%2E%2e/f", "x", ""},
		{400, "PUT", "/d/a%2Fb", "x", ""},
		{400, "PUT", "/d/a%00", "x", ""},
		{403, "PUT", "/.strake/f", "x", ""},
		{403, "PUT", "/.strake", "x", ""},
		{403, "MKCOL", "/.strake", "", ""},
		{415, "MKCOL", "/d/new", "<a/>", ""},
		{405, "MKCOL", "/d", "", ""},
		{409, "MKCOL", "/none/new", "", ""},
		{400, "DELETE", "/d", "", "Depth: 0"},
		{403, "DELETE", "/", "", ""},
		{403, "DELETE", "/@other", "", ""},
		{404, "DELETE", "/d/f/", "", ""},
		{400, "MOVE", "/d/f", "", ""},
		{502, "MOVE", "/d/f", "", "Destination: http://elsewhere/f"},
		{403, "MOVE", "/d/f", "", "Destination: BASE/d/f"},
		{403, "MOVE", "/d", "", "Destination: BASE/d/e"},
		{403, "MOVE", "/d/f", "", "Destination: BASE/d"},
		{403, "COPY", "/d", "", "Destination: BASE/"},
		{400, "COPY", "/d", "", "Destination: BASE/e\nDepth: 1"},
		{400, "MOVE", "/d", "", "Destination: BASE/../e"},
		{409, "MOVE", "/d", "", "Destination: BASE/none/e"},
		{405, "GET", "/d", "", ""},
		{405, "POST", "/d/f", "x", ""},
		{416, "GET", "/d/f", "", "Range: bytes=5-"},
	} {
		var headers []string
		if c.headers != "" {
			headers = strings.Split(c.headers, "\n")
		}
		r.want(c.status, c.method, c.path, c.body, headers...)
	}
	if after := r.tree(); after != before {
		t.Errorf("the volume was\n%sand is\n%s", before, after)
	}
}

// tree is every file of the volume with its state, apart from times of reading.
func (r *rig) tree() string {
	r.t.Helper()
	var b strings.Builder
	var walk func(dir fsapi.Ino, path string) error
	walk = func(dir fsapi.Ino, path string) error {
		return httpdoor.EachEntry(r.t.Context(), r.fs, cred, dir, func(e *fsapi.Dirent) error {
			fmt.Fprintln(&b, path+e.Name, e.Ino, e.Attr.Size, e.Attr.Mtime)
			if e.Type != fsapi.TypeDirectory {
				return nil
			}
			return walk(e.Ino, path+e.Name+"/")
		})
	}
	if err := walk(fsapi.RootIno, "/"); err != nil {
		r.t.Fatal(err)
	}
	return b.String()
}

// An upload that breaks off changes nothing, and leaves nothing.
func TestBrokenUpload(t *testing.T) {
	r := newRig(t)
	r.want(201, "PUT", "/f", "old")
	before := r.tree()
	part := strings.Repeat("x", 600_000)
	for _, head := range []string{
		"Content-Length: 1000000\r\n\r\n" + part,
		"Content-Length: 5\r\n\r\nx",
		"Transfer-Encoding: chunked\r\n\r\n927c0\r\n" + part + "\r\n5\r\nx",
		"Transfer-Encoding: chunked\r\nX-Expected-Entity-Length: 600001\r\n\r\n927c0\r\n" + part + "\r\n0\r\n\r\n",
	} {
		u, err := url.Parse(r.base)
		if err != nil {
			t.Fatal(err)
		}
		c, err := net.Dial("tcp", u.Host)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, "PUT /f HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer w\r\n"+head); err != nil {
			t.Fatal(err)
		}
		if err := c.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err == nil && resp.StatusCode < 400 {
			t.Errorf("it was taken with %d", resp.StatusCode)
		}
		c.Close()
	}
	if after := r.tree(); after != before {
		t.Errorf("the volume was\n%sand is\n%s", before, after)
	}
}

// Finder sends files in chunks and says their length in a header of its own.
func TestChunkedUpload(t *testing.T) {
	r := newRig(t)
	for _, n := range []int{0, 5, 600_000} {
		req, err := http.NewRequest(http.MethodPut, r.base+"/f", io.MultiReader(strings.NewReader(strings.Repeat("x", n))))
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("root", "root-secret")
		req.Header.Set("X-Expected-Entity-Length", fmt.Sprint(n))
		req.ContentLength = -1
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		a, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/f", true)
		if resp.StatusCode > 204 || err != nil || a.Size != int64(n) {
			t.Errorf("%d bytes: %d, %d, %v", n, resp.StatusCode, a.Size, err)
		}
	}
}

func TestEveryKindHasAStatus(t *testing.T) {
	own := map[fsapi.Kind]bool{fsapi.Other: true, fsapi.Corrupt: true, fsapi.IO: true}
	for k := range fsapi.Kind(fsapi.KindCount) {
		if s := status(k); s < 400 || (s == http.StatusInternalServerError) != own[k] {
			t.Errorf("%v has the status %d", k, s)
		}
	}
}
