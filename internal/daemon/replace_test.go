package daemon

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// An upload does the same with the file that it replaces, through every door and at every size (D19).
func TestUploadKeepsReplacedFile(t *testing.T) {
	t.Parallel()
	cfg, ctx := config.Default(), t.Context()
	cfg.Data.Dir = t.TempDir()
	cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	s := serving(t, cfg)
	r, objects, rest := &tokenRig{t, s.server}, s.client(), s.restURL()
	token, files := r.token("boss", "admin"), rest+"/v1/files"
	dav, _, _ := strings.Cut(s.said["webdav"], " ")
	dav = strings.TrimSuffix(dav, "/")
	fs, _, err := s.store.Volumes.Volume("")
	r.must(err)
	do := func(method, url, body string, headers ...string) string {
		t.Helper()
		status, text := r.ask(token, method, url, body, headers...)
		if status >= 300 {
			t.Fatalf("%s %s %.80s: %d %s", method, url, body, status, text)
		}
		return text
	}
	stream := func(url string, length int64, body ...io.Reader) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, io.MultiReader(body...))
		r.must(err)
		req.ContentLength = length
		req.Header.Set("Authorization", "Bearer "+token)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
	between := func(text, from, to string) string {
		_, text, _ = strings.Cut(text, from)
		text, _, _ = strings.Cut(text, to)
		return text
	}
	transfer := func(method string) func(p, data string) {
		return func(p, data string) {
			do("PUT", dav+p+".new", data)
			do(method, dav+p+".new", "", "Destination: "+dav+p)
		}
	}
	doors := map[string]func(p, data string){
		"rest":           func(p, data string) { do("PUT", files+p, data) },
		"console":        func(p, data string) { do("PUT", files+p, data, "Strake-Mtime: 2020-01-02T03:04:05Z") },
		"rest-chunked":   func(p, data string) { r.must(stream(files+p, -1, strings.NewReader(data))) },
		"webdav":         func(p, data string) { do("PUT", dav+p, data) },
		"webdav-chunked": func(p, data string) { r.must(stream(dav+p, -1, strings.NewReader(data))) },
		"copy":           transfer("COPY"),
		"move":           transfer("MOVE"),
		"resumed": func(p, data string) {
			if do("PUT", files+p, data[:len(data)/2]); data != "" {
				do("PUT", files+p, data[len(data)/2:], fmt.Sprintf("Content-Range: bytes %d-%d/%d", len(data)/2, len(data)-1, len(data)))
			}
		},
		"finder": func(p, data string) {
			do("PUT", dav+p, "")
			lock := do("LOCK", dav+p, `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`)
			_, lock, _ = strings.Cut(between(lock, "locktoken>", "</"), "href>")
			do("PUT", dav+p, data, "If: (<"+lock+">)")
			r.want(http.StatusLocked, "", token, "PUT", dav+p, "")
			do("UNLOCK", dav+p, "", "Lock-Token: <"+lock+">")
		},
		"locked": func(p, data string) {
			before, err := vfs.Walk(ctx, fs, fsapi.Root, p, false)
			r.must(err)
			reader, err := fs.Open(ctx, fsapi.Root, before.Ino, vfs.OpenRead|vfs.OpenStable)
			r.must(err)
			defer reader.Close()
			r.must(reader.SetLock(ctx, vfs.Lock{Flock: true, Type: vfs.LockRead}, false))
			do("PUT", files+p, data)
			if after, _ := vfs.Walk(ctx, fs, fsapi.Root, p, false); after.Ino != before.Ino && before.Nlink == 1 && len(data) <= 256<<10 {
				t.Errorf("%s has left its lock behind (D18)", p)
			}
			first := make([]byte, 1)
			if _, err := reader.ReadAt(ctx, first, 0); err != nil || first[0] != 'o' {
				t.Errorf("a download of %s goes on with %q: %v", p, first, err)
			}
		},
		"batch": func(p, data string) {
			do("POST", rest+"/v1/batch", fmt.Sprintf(`{"ops": [{"op": "put", "path": %q, "data": %q}]}`, p, base64.StdEncoding.EncodeToString([]byte(data))))
		},
		"s3": func(p, data string) {
			bucket, key, _ := strings.Cut(p[1:], "/")
			_, err := objects.PutObject(ctx, &s3.PutObjectInput{Bucket: &bucket, Key: &key, Body: strings.NewReader(data)})
			r.must(err)
		},
	}
	acl := vfs.ACL{{Tag: vfs.ACLUserObj, Perm: 6}, {Tag: vfs.ACLUser, Perm: 4, ID: 9}, {Tag: vfs.ACLGroupObj}, {Tag: vfs.ACLMask, Perm: 4}, {Tag: vfs.ACLOther}}
	xattrs := [][2]string{{"user.note", "kept"}, {"system.posix_acl_access", string(acl.Bytes())}, {vfs.PolicyXattr, "trash=3d"}}
	describe := func(p string) string {
		a, err := vfs.Walk(ctx, fs, fsapi.Root, p, false)
		r.must(err)
		text := fmt.Sprintf("%d:%d %o", a.Uid, a.Gid, a.Mode)
		for _, x := range xattrs {
			value, _ := fs.Getxattr(ctx, fsapi.Root, a.Ino, x[0])
			text += fmt.Sprintf(" %q", value)
		}
		return text
	}
	holds := func(url, want string) {
		t.Helper()
		if got := do("GET", url, ""); got != want {
			t.Errorf("%s has %d bytes %.9q, want %d bytes %.9q", url, len(got), got, len(want), want)
		}
	}

	for door, upload := range doors {
		for _, c := range []struct{ size, names int }{{0, 1}, {100, 1}, {100, 2}, {100 << 10, 1}, {1<<20 + 2, 1}} {
			if door == "batch" {
				c.size = min(c.size, 1<<20)
			}
			p, old, data := fmt.Sprint("/box/", door, c.size, "-", c.names), strings.Repeat("o", cmp.Or(c.size, 1)), strings.Repeat("n", c.size)
			do("PUT", files+p, old)
			ops := []vfs.Op{{Kind: vfs.OpSetattr, Path: p, Set: vfs.SetAttr{Gid: new(uint32(6))}}, {Kind: vfs.OpLink, Path: p, To: p + ".link"}}
			attrs, err := fs.Batch(ctx, fsapi.Root, ops[:c.names])
			r.must(err)
			for _, x := range xattrs {
				r.must(fs.Setxattr(ctx, fsapi.Root, attrs[0].Ino, x[0], []byte(x[1]), 0))
			}
			before := describe(p)
			link := between(do("POST", rest+"/v1/admin/shares", fmt.Sprintf(`{"path": %q, "expires": %q}`, p, time.Now().Add(time.Hour).Format(time.RFC3339))), `"link":"`, `"`)

			upload(p, data)
			holds(files+p, data)
			holds(rest+link, data)
			if after := describe(p); after != before && door != "copy" && door != "move" { // these bring the source's
				t.Errorf("%s was %s, and is %s", p, before, after)
			}
			if c.names > 1 {
				holds(files+p+".link", old)
			}
			r.want(200, p, token, "GET", rest+"/v1/admin/trash?path="+p, "")
			do("POST", rest+"/v1/admin/trash/restore", fmt.Sprintf(`{"path": %q, "to": %q}`, p, p+".old"))
			holds(files+p+".old", old)
			if restored := describe(p + ".old"); restored != before {
				t.Errorf("%s was %s, and comes back as %s", p, before, restored)
			}
		}
	}

	for _, url := range []string{files + "/box/interrupted", dav + "/box/interrupted"} {
		for _, length := range []int64{-1, 100 << 10, 3 << 20} {
			doors["batch"]("/box/interrupted", "old")
			if stream(url, length, strings.NewReader(strings.Repeat("n", 50<<10)), iotest.ErrReader(io.ErrClosedPipe)) == nil {
				t.Fatal("the upload was not interrupted")
			}
			holds(url, "old")
		}
	}

	// Old files give way to new ones under the volume's quota, whether they are in the trash or only linger.
	do("POST", rest+"/v1/admin/volumes", `{"name": "tight"}`)
	do("POST", rest+"/v1/admin/quota", `{"volume": "tight", "path": "/", "bytes": 150000}`)
	for trash, keeps := range map[string]string{"1d": "trash", "off": "nothing"} {
		do("PUT", rest+"/v1/xattr/?volume=tight&name="+vfs.PolicyXattr, "trash="+trash)
		for range 6 {
			do("PUT", files+"/f?volume=tight", strings.Repeat("n", 100<<10))
		}
		r.want(http.StatusInsufficientStorage, "", token, "PUT", files+"/f?volume=tight", strings.Repeat("n", 200<<10))
		r.want(200, `"keeps":"`+keeps+`"`, token, "GET", rest+"/v1/rights/f?volume=tight", "")
	}
	do("PUT", rest+"/v1/xattr/box?name="+vfs.BucketXattr, `{"versioning": "Enabled"}`)
	r.want(200, `"keeps":"versions"`, token, "GET", rest+"/v1/rights/box", "")
}
