package rest

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// create makes files, and directories where a path ends in a slash.
func (r *rig) create(paths ...string) {
	r.t.Helper()
	for _, p := range paths {
		op := vfs.Op{Kind: vfs.OpPut, Path: strings.TrimSuffix(p, "/"), Parents: true}
		if op.Path != p {
			op.Kind = vfs.OpMkdir
		}
		if _, err := r.fs.Batch(r.t.Context(), fsapi.Root, []vfs.Op{op}); err != nil {
			r.t.Fatal(err)
		}
	}
}

func answerOf[T any](r *rig, method, url, body string) (v T) {
	r.t.Helper()
	if err := json.Unmarshal([]byte(r.want(200, method, url, body)), &v); err != nil {
		r.t.Fatal(err)
	}
	return v
}

// found is the paths of all pages of a search. between runs after each.
func (r *rig) found(query string, between func()) (paths []string) {
	r.t.Helper()
	for page := answerOf[api.Found](r, "GET", query, ""); ; page = answerOf[api.Found](r, "GET", query+"&after="+page.Next, "") {
		for _, m := range page.Entries {
			paths = append(paths, api.TextOrRaw(m.Path, m.RawPath))
		}
		if between(); page.Next == "" {
			return paths
		}
	}
}

func TestFind(t *testing.T) {
	r := newRig(t)
	r.create("/a/Ba\u0308r.JPG", "/a/b/bär.png", "/a/b/bar", "/a/empty/", "/c/STRASSE", "/c/[2024] Rome/x.jpg", "/d\xff/e\xfe.jpg", "/a/.strake-put-1.jpg", "/a/.s3~versions/old.jpg")
	r.want(200, "POST", "/v1/batch", `{"ops": [{"op": "symlink", "path": "/a/loop", "target": "/"}]}`)
	for _, c := range []struct{ dir, name, more, want string }{
		{"", "BÄR", "", "/a/Ba\u0308r.JPG /a/b/bär.png"},
		{"", "b?r.*", "", "/a/Ba\u0308r.JPG /a/b/bär.png"},
		{"/a/b/", "a\u0308", "", "/a/b/bär.png"},
		{"", "straße", "", "/c/STRASSE"},
		{"", "*.jpg", "", "/a/Ba\u0308r.JPG /c/[2024] Rome/x.jpg /d\xff/e\xfe.jpg"},
		{"/a", "*.jpg", "&internal", "/a/.s3~versions/old.jpg /a/.strake-put-1.jpg /a/Ba\u0308r.JPG"},
		{"", "[2024]", "", "/c/[2024] Rome"},
		{"", "rome 2024", "", "/c/[2024] Rome"},
		{"", " ROME\u00a0 [2024] ", "", "/c/[2024] Rome"},
		{"", "png bär", "", "/a/b/bär.png"},
		{"", "rome 2025", "", ""},
		{"", "* rome", "", "/c/[2024] Rome"},
		{"", "rome *", "", ""},
		{"", " ", "", "/c/[2024] Rome"},
		{"", "[20", "", "/c/[2024] Rome"},
		{"", "\xfe", "", "/d\xff/e\xfe.jpg"},
		{"/a", "?*", "", "/a/Ba\u0308r.JPG /a/b /a/b/bar /a/b/bär.png /a/empty /a/loop"},
		{"", "nothing", "", ""},
	} {
		for _, limit := range []string{"1", "1000"} {
			got := r.found("/v1/find"+c.dir+"?limit="+limit+"&name="+url.QueryEscape(c.name)+c.more, func() {})
			if strings.Join(got, " ") != c.want {
				t.Errorf("%q in %s, %s at a time: %q", c.name, c.dir, limit, got)
			}
		}
	}
	for _, query := range []string{"", "name=a/b", "name=*[", "name=a&after=!", "name=a&after=" + base64.RawURLEncoding.EncodeToString([]byte("../c")), "name=a&limit=0"} {
		r.want(400, "GET", "/v1/find/a?"+query, "")
	}
	first := answerOf[api.Found](r, "POST", "/v1/find/a", `{"name": "bär", "limit": 1}`)
	if rest := answerOf[api.Found](r, "POST", "/v1/find/a", `{"name": "bär", "after": "`+first.Next+`"}`); len(rest.Entries) != 1 || rest.Entries[0].Path != "/a/b/bär.png" {
		t.Errorf("the second page by POST: %+v", rest)
	}
	r.want(404, "GET", "/v1/find/missing?name=a", "")
	r.want(409, "GET", "/v1/find/c/STRASSE?name=a", "")
}

func TestFindGoesOnAfterARemoval(t *testing.T) {
	r := newRig(t)
	r.create("/a/b/x1", "/a/b/x2", "/a/c/x3")
	got := r.found("/v1/find?name=x&limit=1", sync.OnceFunc(func() { r.want(204, "DELETE", "/v1/files/a/b?recursive", "") }))
	if !slices.Equal(got, []string{"/a/b/x1", "/a/c/x3"}) {
		t.Error(got)
	}
}

func TestFindInDeepAndWideTrees(t *testing.T) {
	r := newRig(t)
	var want []string
	for depth := 2 * findBufferedLevels; depth > 0; depth-- {
		want = append(want, strings.Repeat("/"+strings.Repeat("d", 255), depth)+"/x")
	}
	for i := range 2 * findBatch {
		want = append(want, fmt.Sprintf("/wide/x%04d", i))
	}
	r.create(want...)
	for _, limit := range []string{"25", "10000"} {
		if got := r.found("/v1/find?name=x&limit="+limit, func() {}); !slices.Equal(got, want) {
			t.Errorf("%s at a time: %d names of %d", limit, len(got), len(want))
		}
	}
}

func TestNaturalOrder(t *testing.T) {
	r := newRig(t)
	want := []string{
		"2/", "10/", "zoo/", ".hidden", "_x", "0", "1", "9", "099999999999999999999998", "99999999999999999999999", "a.jpg", "a copy.jpg", "A\u0308pfel", "apple", "Birne",
		"e", "é", "Éclair", "IMG2.jpg", "img02.jpg", "img2.jpg", "Img10.jpg", "Øl", "Oslo", "Straße", "strath", "Zebra", "Жук", "\xff",
	}
	r.create(want...)
	for _, limit := range []int{1, 4, len(want), 1000} {
		var got []string
		for after, more := "", true; more; {
			page := answerOf[api.Listing](r, "GET", fmt.Sprintf("/v1/ls?order=natural&limit=%d&after=%s", limit, after), "")
			if page.Total != len(want) || page.Order != api.OrderNatural || len(page.Entries) == 0 {
				t.Fatalf("a page of %d of %d in the order %q", len(page.Entries), page.Total, page.Order)
			}
			for _, m := range page.Entries {
				got = append(got, api.TextOrRaw(m.Name, m.RawName)+map[string]string{"directory": "/"}[m.Type])
			}
			after, more = page.Next, page.Next != ""
		}
		if !slices.Equal(got, want) {
			t.Errorf("%d at a time: %q", limit, got)
		}
	}
	r.want(400, "GET", "/v1/ls?order=size", "")
	r.want(400, "GET", "/v1/ls?order=natural&after=n!", "")
}

// endless is a directory with more names than anything can sort.
type endless struct{ vfs.Dir }

func (endless) ReadNames(_ context.Context, _, _ string, fn func(fsapi.Dirent, []byte) bool) error {
	for fn(fsapi.Dirent{Name: "a"}, nil) {
	}
	return nil
}

func (endless) Read(_ context.Context, cookie uint64, _ bool, fn func(fsapi.Dirent) bool) error {
	for cookie++; fn(fsapi.Dirent{Name: "a", Cookie: cookie}); cookie++ {
	}
	return nil
}

func TestHugeDirectoryIsInOrderOfName(t *testing.T) {
	harness.Slow(t)
	for token, next := range map[string]string{"": "5", "5": "10"} {
		if p, err := readPage(t.Context(), endless{}, api.OrderNatural, token, 5); err != nil || p.order != api.OrderName || p.next != next {
			t.Errorf("after %q: order %q, next %q: %v", token, p.order, p.next, err)
		}
	}
}
