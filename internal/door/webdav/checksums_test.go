package webdav

import (
	"crypto/md5"
	"crypto/sha1"
	"fmt"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func TestChecksumsFollowTheContent(t *testing.T) {
	const ask = `<propfind xmlns="DAV:"><prop><getetag/><checksums xmlns="http://owncloud.org/ns"/></prop></propfind>`
	r := newRig(t)
	claim := func(body string) string { return fmt.Sprintf("OC-Checksum: SHA1:%x", sha1.Sum([]byte(body))) }
	has := func(who *rig, path, body string, header ...string) {
		t.Helper()
		want := fmt.Sprintf("<checksum>SHA1:%x MD5:%x</checksum>", sha1.Sum([]byte(body)), md5.Sum([]byte(body)))
		got := who.want(207, "PROPFIND", path, ask, append(header, "Depth: 0")...)
		resp, _ := r.do("HEAD", path, "")
		if !strings.Contains(got, want) || !strings.Contains(got, strings.Trim(resp.Header.Get("ETag"), `"`)) {
			t.Errorf("%s: want %s and the tag %s: %s", path, want, resp.Header.Get("ETag"), got)
		}
	}
	for _, size := range []int{5, smallPut + 1} {
		path, a, b, c := fmt.Sprint("/f", size), strings.Repeat("a", size), strings.Repeat("b", size), strings.Repeat("c", size)
		r.want(400, "PUT", path, a, claim(b))
		r.want(404, "GET", path, "")
		for i, body := range []string{a, b} {
			resp, _ := r.do("PUT", path, body, claim(body), "X-OC-Mtime: 1000")
			has(r, path, body)
			if now, _ := r.do("HEAD", path, ""); now.Header.Get("ETag") != resp.Header.Get("ETag") {
				t.Errorf("upload %d to %s did not store its checksums", i, path)
			}
		}
		r.want(400, "PUT", path, a, claim(c))
		has(r, path, b)

		was, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, path, false)
		if err == nil { // another door changes the content, and neither size nor time
			_, err = r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{
				{Kind: vfs.OpPut, Path: path, Data: []byte(c)}, {Kind: vfs.OpSetattr, Path: path, Set: vfs.SetAttr{Mtime: &was.Mtime}},
			})
		}
		if err != nil {
			t.Fatal(err)
		}
		has(r.as(""), path, c, "Authorization: Bearer r")
		has(r, path, c)
		r.want(204, "PUT", path, a)
		has(r, path, a)

		got := r.want(207, "PROPPATCH", path, `<propertyupdate xmlns="DAV:"><set><prop><lastmodified>86400</lastmodified>`+
			`<checksums xmlns="http://owncloud.org/ns"><checksum>SHA1:00</checksum></checksums></prop></set></propertyupdate>`)
		if resp, _ := r.do("HEAD", path, ""); resp.Header.Get("Last-Modified") != "Fri, 02 Jan 1970 00:00:00 GMT" {
			t.Errorf("the time is not set: %s", got)
		}
		has(r, path, a)
	}
}
