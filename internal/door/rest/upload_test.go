package rest

import (
	"context"
	"crypto/md5" // what Content-MD5 has
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A PUT with Content-Range writes that part, or nothing (RFC 9110, 14.5).
func TestPutOfAPart(t *testing.T) {
	r := newRig(t)
	r.want(201, "PUT", "/v1/files/f", "abcd")
	for _, c := range []struct {
		status      int
		part, body  string
		after       string
		description string
	}{
		{200, "bytes 4-6/10", "efg", "abcdefg", "it goes on"},
		{200, "bytes 5-9/10", "FGHIJ", "abcdeFGHIJ", "it overlaps"},
		{200, "bytes 0-1/*", "AB", "ABcdeFGHIJ", "it is in the middle"},
		{416, "bytes 12-13/14", "xy", "ABcdeFGHIJ", "it leaves a gap"},
		{409, "bytes 0-1/3", "xy", "ABcdeFGHIJ", "the file is longer than the whole"},
		{400, "bytes 4-9/10", "short", "ABcdeFGHIJ", "the body is shorter"},
		{400, "bytes 4-3/10", "", "ABcdeFGHIJ", "it ends before it begins"},
		{400, "bytes */10", "x", "ABcdeFGHIJ", "it has no place"},
		{400, "lines 1-1/2", "x", "ABcdeFGHIJ", "it has another unit"},
		{400, "bytes 0-9/5", "0123456789", "ABcdeFGHIJ", "it is beyond the whole"},
	} {
		resp, body := r.do("PUT", "/v1/files/f", strings.NewReader(c.body), "Content-Range: "+c.part)
		if resp.StatusCode != c.status || c.status == 400 && !strings.Contains(body, "PATCH") {
			t.Errorf("%s: status %d, want %d: %s", c.description, resp.StatusCode, c.status, body)
		}
		if got := r.want(200, "GET", "/v1/files/f", ""); got != c.after {
			t.Errorf("%s: the file is %q, want %q", c.description, got, c.after)
		}
	}
	resp, _ := r.do("PUT", "/v1/files/f", strings.NewReader("z"), "Content-Range: bytes 30-30/31")
	if got := resp.Header.Get("Content-Range"); got != "bytes */10" {
		t.Errorf("after a gap Content-Range is %q", got)
	}
	r.want(416, "PUT", "/v1/files/new", "z", "Content-Range: bytes 3-3/4")
	r.want(404, "GET", "/v1/files/new", "")
	r.want(201, "PUT", "/v1/files/new", "abc", "Content-Range: bytes 0-2/4")
	r.want(200, "PATCH", "/v1/files/new", "d", "Content-Range: bytes 3-3/4")
	if got := r.want(200, "GET", "/v1/files/new", ""); got != "abcd" {
		t.Errorf("after PATCH with Content-Range: %q", got)
	}
	r.want(400, "PATCH", "/v1/files/new?offset=1", "d", "Content-Range: bytes 3-3/4")
}

// curl -C - -T sends all of a file, with a Content-Range that says so: it replaces one that
// is longer.
func TestPutOfAllParts(t *testing.T) {
	r := newRig(t)
	for part, body := range map[string]io.Reader{
		"bytes 0-2/3":    strings.NewReader("new"),
		"bytes 0--1/0":   strings.NewReader(""),
		"bytes 0--2/-1":  io.MultiReader(strings.NewReader("from a pipe")), // of unknown length
		"bytes 0-11/12 ": strings.NewReader("twelve bytes"),
	} {
		r.do("PUT", "/v1/files/f", strings.NewReader("something that is longer"))
		resp, text := r.do("PUT", "/v1/files/f", body, "Content-Range: "+part)
		want := map[string]string{"bytes 0-2/3": "new", "bytes 0--2/-1": "from a pipe", "bytes 0-11/12 ": "twelve bytes"}[part]
		if got := r.want(200, "GET", "/v1/files/f", ""); resp.StatusCode != http.StatusOK || got != want {
			t.Errorf("%s: status %d %s, the file is %q, want %q", part, resp.StatusCode, text, got, want)
		}
	}
}

// Every request that writes honours the conditions of RFC 9110, 13.1, in the order of
// 13.2.2.
func TestConditionsOfWrites(t *testing.T) {
	r := newRig(t)
	const old = "Sunday, 06-Nov-94 08:49:37 GMT"
	later := time.Now().Add(time.Hour).UTC()
	for _, c := range []struct {
		holds   bool
		headers []string // TAG is the file's tag
	}{
		{true, []string{"If-Match: TAG"}},
		{true, []string{`If-Match: "a,b", TAG`}},
		{true, []string{"If-Match: *"}},
		{false, []string{`If-Match: "1-1", "2-2"`}},
		{false, []string{"If-Match: W/TAG"}}, // the strong comparison
		{true, []string{`If-None-Match: "1-1", "2-2"`}},
		{false, []string{`If-None-Match: "1-1", TAG`}},
		{false, []string{"If-None-Match: W/TAG"}}, // the weak one
		{false, []string{"If-None-Match: *"}},
		{false, []string{"If-Unmodified-Since: " + old}},
		{false, []string{"If-Unmodified-Since: Sun Nov  6 08:49:37 1994"}},
		{false, []string{"If-Unmodified-Since: Sun, 06 Nov 1994 08:49:37 GMT"}},
		{true, []string{"If-Unmodified-Since: " + later.Format(http.TimeFormat)}},
		{true, []string{"If-Unmodified-Since: " + later.Format(time.ANSIC)}},
		{true, []string{"If-Unmodified-Since: yesterday"}},                      // no date: ignored
		{true, []string{"If-Match: TAG", "If-Unmodified-Since: " + old}},        // ignored beside If-Match
		{true, []string{"If-Modified-Since: " + later.Format(http.TimeFormat)}}, // for GET only
		{false, []string{"If-Match: TAG", "If-None-Match: TAG"}},
	} {
		for _, do := range []struct {
			method, path, body string
			done               int
		}{
			{"PUT", "/v1/files/f", "new", 200},
			{"PUT", "/v1/files/f", strings.Repeat("n", smallPutBytes+1), 200},
			{"PATCH", "/v1/files/f?offset=1", "new", 200},
			{"PUT", "/v1/xattr/f?name=user.a", "new", 204},
			{"DELETE", "/v1/files/f", "", 204},
		} {
			r.do("PUT", "/v1/files/f", strings.NewReader("old"))
			resp, _ := r.do("HEAD", "/v1/files/f", nil)
			var headers []string
			for _, h := range c.headers {
				headers = append(headers, strings.ReplaceAll(h, "TAG", resp.Header.Get("ETag")))
			}
			want := 412
			if c.holds {
				want = do.done
			}
			got, body := r.do(do.method, do.path, strings.NewReader(do.body), headers...)
			if got.StatusCode != want {
				t.Errorf("%s %s of %d bytes with %q: status %d, want %d: %s", do.method, do.path, len(do.body), c.headers, got.StatusCode, want, body)
			}
			if c.holds {
				continue
			}
			if now := r.want(200, "GET", "/v1/files/f", ""); now != "old" {
				t.Errorf("%s %s with %q was refused, and the file is %.9q", do.method, do.path, c.headers, now)
			}
		}
	}
	r.want(400, "PUT", "/v1/files/f", "x", "If-Match: 1-1")
	r.want(412, "PATCH", "/v1/files/f", "x", `If-Match: "1-1"`)
	r.want(412, "PUT", "/v1/files/none", "x", "If-Match: *")
	r.want(201, "PUT", "/v1/files/none", "x", `If-None-Match: "1-1"`)
}

// Of many who write what they have read exactly one wins each time: nothing is lost
// between the check of a condition and the write.
func TestConditionalWritesLoseNothing(t *testing.T) {
	r := newRig(t)
	for _, method := range []string{"PUT", "PATCH"} {
		r.do("PUT", "/v1/files/count", strings.NewReader("000"))
		const writers, each = 4, 8
		var all sync.WaitGroup
		for range writers {
			all.Go(func() {
				for done := 0; done < each; {
					resp, was := r.do("GET", "/v1/files/count", nil)
					var n int
					fmt.Sscanf(was, "%d", &n)
					resp, body := r.do(method, "/v1/files/count", strings.NewReader(fmt.Sprintf("%03d", n+1)), "If-Match: "+resp.Header.Get("ETag"))
					switch resp.StatusCode {
					case http.StatusOK:
						done++
					case http.StatusPreconditionFailed:
					default:
						t.Errorf("%s: %d %s", method, resp.StatusCode, body)
						return
					}
				}
			})
		}
		all.Wait()
		if got := r.want(200, "GET", "/v1/files/count", ""); got != "032" {
			t.Errorf("%s: %s of 32 increments are there", method, got)
		}
	}
}

// A chunked body that breaks off must not take the place of the file, nor a part of it
// that was sent with a condition.
func TestChunkedBodyBreaksOff(t *testing.T) {
	r := newRig(t)
	r.want(201, "PUT", "/v1/files/f", "old")
	for _, head := range []string{"PUT /v1/files/f HTTP/1.1\r\nContent-Range: bytes 3-9999/10000", "PUT /v1/files/f HTTP/1.1", "PUT /v1/files/g HTTP/1.1", "PATCH /v1/files/f HTTP/1.1\r\nIf-Match: *"} {
		for _, sent := range []int{10, 3 << 20} {
			c, err := net.Dial("tcp", strings.TrimPrefix(r.base, "http://"))
			if err != nil {
				t.Fatal(err)
			}
			fmt.Fprintf(c, "%s\r\nHost: x\r\nAuthorization: Bearer w\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", head, sent, strings.Repeat("n", sent))
			c.(*net.TCPConn).CloseWrite()
			io.Copy(io.Discard, c)
			c.Close()
		}
	}
	if got := r.want(200, "GET", "/v1/files/f", ""); got != "old" {
		t.Errorf("the file became %d bytes", len(got))
	}
	var l api.Listing
	json.Unmarshal([]byte(r.want(200, "GET", "/v1/ls/", "")), &l)
	if len(l.Entries) != 1 {
		t.Errorf("the directory holds %v, want only f", l.Entries)
	}
}

// A body that is not what the request says of it changes nothing.
func TestDigests(t *testing.T) {
	r := newRig(t)
	for _, size := range []int{0, 10, smallPutBytes + 1} {
		body := strings.Repeat("n", size)
		md, sha := md5.Sum([]byte(body)), sha256.Sum256([]byte(body))
		for header, status := range map[string]int{
			"Content-MD5: " + base64.StdEncoding.EncodeToString(md[:]):                                              200,
			"Content-Digest: sha-256=:" + base64.StdEncoding.EncodeToString(sha[:]) + ":":                           200,
			"Repr-Digest: unheardof=:eA==:, sha-256=:" + base64.StdEncoding.EncodeToString(sha[:]) + ":":            200,
			"Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==":                                                                 400,
			"Content-MD5: 7215ee9c7d9dc229d2921a40e899ec5f":                                                         400, // not in base64
			"Content-Digest: sha-256=:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=:":                                400,
			"Repr-Digest: sha-512=:" + base64.StdEncoding.EncodeToString(make([]byte, 64)) + ":":                    400,
			"Content-Digest: sha-256=:" + base64.StdEncoding.EncodeToString(sha[:]) + ":, sha-512=:" + "AAAA" + ":": 400,
		} {
			r.do("PUT", "/v1/files/f", strings.NewReader("old"))
			want := "old"
			if status == 200 {
				want = body
			}
			resp, text := r.do("PUT", "/v1/files/f", strings.NewReader(body), header)
			if got := r.want(200, "GET", "/v1/files/f", ""); resp.StatusCode != status || got != want {
				t.Errorf("%d bytes with %s: status %d %s, the file is %.9q", size, header, resp.StatusCode, text, got)
			}
		}
	}
	r.want(200, "PUT", "/v1/files/f", "old")
	r.want(400, "PATCH", "/v1/files/f", "x", "Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==")
	r.want(400, "PATCH", "/v1/files/f", strings.Repeat("x", smallPutBytes), "Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==")
	if got := r.want(200, "GET", "/v1/files/f", ""); got != "old" {
		t.Errorf("a refused PATCH left %.9q", got)
	}
	for _, size := range []int{3, smallPutBytes, smallPutBytes + 1, 2 * smallPutBytes} {
		body := strings.Repeat("p", size)
		sum := md5.Sum([]byte(body))
		r.want(200, "PATCH", "/v1/files/f", body, "Content-MD5: "+base64.StdEncoding.EncodeToString(sum[:]))
		if got := r.want(200, "GET", "/v1/files/f", ""); got != body {
			t.Errorf("a PATCH of %d bytes left %d: %.9q", size, len(got), got)
		}
		r.want(400, "PATCH", "/v1/files/f", body, "Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==")
	}
}

// A large PATCH is verified before it is written, and still changes the file in place.
func TestLargePatchIsVerifiedFirst(t *testing.T) {
	r := newRig(t)
	r.want(201, "PUT", "/v1/files/d/f", "old")
	_, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpLink, Path: "/d/f", To: "/d/hard"}, {Kind: vfs.OpSymlink, Path: "/soft", Target: "d/f"}})
	if err != nil {
		t.Fatal(err)
	}
	want := "old"
	for i, name := range []string{"d/f", "d/hard", "soft"} {
		body := strings.Repeat(fmt.Sprint(i), 5*smallPutBytes)
		sum := md5.Sum([]byte(body))
		r.want(400, "PATCH", "/v1/files/"+name+"?offset=1", body, "Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==")
		if got := r.want(200, "GET", "/v1/files/d/f", ""); got != want {
			t.Fatalf("a refused PATCH of %s left %d bytes: %.9q", name, len(got), got)
		}
		r.want(200, "PATCH", "/v1/files/"+name+"?offset=1", body, "Content-MD5: "+base64.StdEncoding.EncodeToString(sum[:]))
		if want = "o" + body; r.want(200, "GET", "/v1/files/d/f", "") != want || r.want(200, "GET", "/v1/files/d/hard", "") != want {
			t.Fatalf("a PATCH of %s has not changed both names", name)
		}
	}
	if list := r.want(200, "GET", "/v1/ls/d", ""); strings.Contains(list, fsapi.TempPrefix) {
		t.Errorf("a temporary file is left: %s", list)
	}
}

// What would be stored as something else than is meant is refused.
func TestUploadsThatAreNotFiles(t *testing.T) {
	r := newRig(t)
	r.want(415, "PUT", "/v1/files/f", "x", "Content-Encoding: gzip")
	r.want(201, "PUT", "/v1/files/f", "x", "Content-Encoding: identity")
	r.want(415, "PATCH", "/v1/files/f", "x", "Content-Encoding: gzip")
	r.want(415, "PUT", "/v1/files/f", "--b\r\n\r\nx\r\n--b--", "Content-Type: multipart/form-data; boundary=b")
	r.want(400, "PUT", "/v1/files/album/", "x")
	r.want(404, "GET", "/v1/meta/album", "")
	resp, _ := r.do("POST", "/v1/files/f", strings.NewReader("x"))
	if allow := resp.Header.Get("Allow"); resp.StatusCode != http.StatusMethodNotAllowed || allow != "GET, HEAD, PUT, PATCH, DELETE" {
		t.Errorf("POST: status %d, Allow %q", resp.StatusCode, allow)
	}
	r.want(404, "POST", "/v2/files/f", "x")
}

// A file with two names stays one when it is patched with a condition.
func TestConditionalPatchKeepsLinks(t *testing.T) {
	r := newRig(t)
	r.want(201, "PUT", "/v1/files/f", "old")
	ctx := context.Background()
	a, err := vfs.Walk(ctx, r.fs, fsapi.Root, "f", true)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.fs.Link(ctx, fsapi.Root, a.Ino, fsapi.RootIno, "g"); err != nil {
		t.Fatal(err)
	}
	r.want(200, "PATCH", "/v1/files/f", "new", "If-Match: *")
	if got := r.want(200, "GET", "/v1/files/g", ""); got != "new" {
		t.Errorf("its other name has %q", got)
	}
}

// An interrupted PUT stores nothing, so its remainder must not be joined to the file that it was to replace.
func TestResumeOfInterruptedPut(t *testing.T) {
	r := newRig(t)
	for i, framing := range []string{"Content-Length: 6", "Transfer-Encoding: chunked"} {
		file := fmt.Sprint("/v1/files/f", i)
		r.want(201, "PUT", file, "old")
		c, err := net.Dial("tcp", strings.TrimPrefix(r.base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(c, "PUT %s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer w\r\n%s\r\nExpect: 100-continue\r\n\r\n", file, framing)
		const proceed = "HTTP/1.1 100"
		got, err := io.ReadAll(io.LimitReader(c, int64(len(proceed))))
		_ = c.Close()
		if string(got) != proceed {
			t.Fatalf("the server does not ask for the body: %q, %v", got, err)
		}
		r = r.restart()
		for _, from := range []int{2, 3, 4} { // within the old content, at its end, and beyond it
			r.want(409, "PUT", file, "ABCDEF"[from:], fmt.Sprintf("Content-Range: bytes %d-5/6", from))
		}
		if got := r.want(200, "GET", file, ""); got != "old" {
			t.Errorf("after the refusals the file is %q", got)
		}
		r.want(200, "PUT", file, "ABCD", "Content-Range: bytes 0-3/6")
		r.want(200, "PUT", file, "EF", "Content-Range: bytes 4-5/6")
		if got := r.want(200, "GET", file, ""); got != "ABCDEF" {
			t.Errorf("after an upload in parts the file is %q", got)
		}
	}
}
