package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// BatchAll implements vfs.GroupCommitter.
func (fs hookedFS) BatchAll(ctx context.Context, calls []*vfs.BatchCall) {
	fs.r.fs.BatchAll(ctx, calls)
}

// answers makes a request with pairs of headers, and fails the test unless it gets a status.
func (r *rig) answers(status int, method, path string, body []byte, headers ...string) http.Header {
	r.Helper()
	q, err := http.NewRequestWithContext(r.Context(), method, r.url+path, bytes.NewReader(body))
	r.ok(err)
	for i := 0; i < len(headers); i += 2 {
		q.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(q)
	r.ok(err)
	text, err := io.ReadAll(resp.Body)
	r.ok(errors.Join(err, resp.Body.Close()))
	if resp.StatusCode != status {
		r.Fatalf("%s %s: %s, want %d: %.300s", method, path, resp.Status, status, text)
	}
	return resp.Header
}

// behind changes the volume as another node would.
func (r *rig) behind(ops ...vfs.Op) {
	r.Helper()
	_, err := r.fs.Batch(r.Context(), fsapi.Root, ops)
	r.ok(err)
	r.sessions.AwaitInvalidations(r.Context())
}

func versioning(state string) vfs.Op {
	return vfs.Op{Kind: vfs.OpXattr, Path: "/box", To: vfs.BucketXattr, Data: fmt.Appendf(nil, `{"versioning":%q}`, state)}
}

func newWriteRig(t *testing.T) *rig {
	r := newRig(t)
	r.stages = true
	r.serving()
	r.publicBucket()
	return r
}

func TestWritesAreOneCall(t *testing.T) {
	t.Parallel()
	r := newWriteRig(t)
	for _, state := range []string{"", "Enabled", "Suspended"} {
		r.behind(versioning(state))
		for _, c := range []struct {
			what, method, key string
			size              int
			headers           []string
		}{
			{"a new prefix", "PUT", "a/b", 4096, nil},
			{"an overwrite", "PUT", "a/b", 4096, nil},
			{"a conditional create", "PUT", "a/c", 4096, []string{"If-None-Match", "*"}},
			{"a large overwrite", "PUT", "a/b", 1_500_000, nil},
			{"a small one of that", "PUT", "a/b", 10, nil},
			{"a deletion", "DELETE", "a/b", 0, nil},
			{"a repeated deletion", "DELETE", "a/b", 0, nil},
		} {
			// Calls in the background may be counted, too, and the node's staging buffer fails at times.
			fewest, paths := int64(math.MaxInt64), make([]string, 4)
			for try := range paths {
				paths[try] = fmt.Sprint("/box/", state, try, "/", c.key)
				before := r.calls.Load()
				r.answers(map[string]int{"PUT": 200, "DELETE": 204}[c.method], c.method, paths[try], noise(byte(try), c.size), c.headers...)
				fewest = min(fewest, r.calls.Load()-before)
			}
			for try, path := range paths { // afterwards, because a read closes its file in the background
				if c.method == "PUT" {
					r.transfer("GET", path, noise(byte(try), c.size))
				} else {
					r.answers(403, "GET", path, nil) // missing, for a user who may not list
				}
			}
			if fewest != 1 {
				t.Errorf("%s with versioning %q made %d calls", c.what, state, fewest)
			}
		}
	}
}

// TestWritesSeeChangesOfTheBucket: the door has last seen the bucket as it was before each of these changes.
func TestWritesSeeChangesOfTheBucket(t *testing.T) {
	t.Parallel()
	r := newWriteRig(t)
	r.transfer("PUT", "/box/k", []byte("first"))
	r.behind(versioning("Enabled"))
	large := noise(1, 1_500_000)
	if id := r.answers(200, "PUT", "/box/k", large).Get("X-Amz-Version-Id"); id == "" || id == "null" {
		t.Errorf("a write after versioning was enabled has the version %q", id)
	}
	r.transfer("GET", "/box/k?versionId=null", []byte("first"))
	r.transfer("GET", "/box/k", large)

	for _, method := range []string{"PUT", "DELETE"} {
		policy := func(action string) {
			r.behind(vfs.Op{Kind: vfs.OpXattr, Path: "/box", To: access.PolicyXattr, Data: fmt.Appendf(nil, `{"Statement":{"Effect":"Allow","Principal":"*","Action":%q,"Resource":"arn:aws:s3:::box/*"}}`, action)})
		}
		policy("s3:GetObject")
		r.answers(403, method, "/box/k", nil)
		r.transfer("GET", "/box/k", large)
		policy("s3:*")
		r.transfer("PUT", "/box/other", nil)
	}
	r.behind(vfs.Op{Kind: vfs.OpRename, Path: "/box", To: "/elsewhere"})
	r.answers(404, "PUT", "/box/k", nil)
}

// TestWritesOfUnusualKeys: what a lookup would have found still decides.
func TestWritesOfUnusualKeys(t *testing.T) {
	t.Parallel()
	r := newWriteRig(t)
	keys := []string{"a", "a/b", "a/b/c", "d/e", "d", "f/", "g//h", strings.Repeat("i", 300) + "/j"}
	for _, key := range keys {
		r.transfer("PUT", "/box/"+key, []byte(key))
	}
	r.answers(412, "PUT", "/box/a/b/c", []byte("x"), "If-None-Match", "*")
	r.answers(412, "PUT", "/box/a/b/c", []byte("x"), "If-Match", `"0"`)
	r.behind(vfs.Op{Kind: vfs.OpLink, Path: "/box/a/b/c", To: "/box/linked"}, vfs.Op{Kind: vfs.OpSymlink, Path: "/box/symlink", Target: "linked"})
	r.transfer("PUT", "/box/linked", []byte("only this name"))
	r.answers(400, "PUT", "/box/symlink", nil)
	r.answers(400, "DELETE", "/box/symlink", nil)
	for _, key := range keys {
		r.transfer("GET", "/box/"+key, []byte(key))
		r.answers(204, "DELETE", "/box/"+key, nil)
		r.answers(403, "GET", "/box/"+key, nil) // missing, for a user who may not list
	}
	for _, dir := range []string{"/box/a", "/box/d", "/box/g"} {
		if _, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, dir, false); !errors.Is(err, fsapi.NotExist) {
			t.Errorf("%s after the deletion of its last key: %v", dir, err)
		}
	}
}

// Another node may show a change before its invalidation arrives here, so only a mount may trust the cache.
func TestHTTPDoorsLookFilesUpAtTheLeader(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.behind(vfs.Op{Kind: vfs.OpPut, Path: "/file"})
	fs, _, err := r.serving().Volumes.Volume("")
	r.ok(err)
	for _, door := range []string{"nfs", "s3", "rest", "webdav"} { // the first fills the cache
		before := r.calls.Load()
		_, err := fs.Lookup(t.Context(), &fsapi.Cred{Door: fsapi.ParseDoor(door)}, fsapi.RootIno, "file")
		if r.ok(err); r.calls.Load() == before {
			t.Errorf("%s got the file from the cache", door)
		}
	}
}
