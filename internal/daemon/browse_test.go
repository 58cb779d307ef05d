package daemon

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"image"
	"image/jpeg"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/test/harness"
)

// noisyPicture is a JPEG that is too large for the journal, and shares no chunk with another.
func noisyPicture(t *testing.T) string {
	m := image.NewGray(image.Rect(0, 0, 1280, 960))
	rand.Read(m.Pix)
	var b strings.Builder
	if err := jpeg.Encode(&b, m, nil); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

var bucketGets = regexp.MustCompile(`(?m)^strake_bucket_requests_total\{.*operation="get".*\} (\d+)$`)

// Each original is fetched from the bucket once, whether it has a thumbnail or not, and also across a restart.
func TestThumbnailsOfColdFiles(t *testing.T) {
	harness.Slow(t)
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = t.TempDir(), "127.0.0.1:0", "off", "off"
	cfg.Drives = []config.Drive{{Name: "disk", Path: t.TempDir(), Tier: "hot"}, {Name: "cloud", Path: "file://" + t.TempDir(), Tier: "cold"}}
	cfg.Volume.Policy = "copies=cold:1"
	var token, first string
	start := func(name string, fn func(r *tokenRig, url string, browse func() (picture string, gets int))) {
		t.Run(name, func(t *testing.T) {
			r := &tokenRig{t, serving(t, cfg).server}
			url := r.s.restURL()
			gets := func() int {
				_, text := r.ask("", "GET", url+"/metrics", "")
				n, err := strconv.Atoi(bucketGets.FindStringSubmatch(text)[1])
				r.must(err)
				return n
			}
			fn(r, url, func() (string, int) {
				before := gets()
				r.want(422, "damaged", token, "GET", url+"/v1/thumbnail/bad.jpg", "")
				r.want(200, "good.jpg", token, "GET", url+"/v1/find?name=JPG", "")
				status, picture := r.ask(token, "GET", url+"/v1/thumbnail/good.jpg", "")
				if status != 200 {
					t.Fatal(picture)
				}
				return picture, gets() - before
			})
		})
	}
	start("upload", func(r *tokenRig, url string, _ func() (string, int)) {
		token = r.token("owner", "admin")
		r.want(201, "", token, "PUT", url+"/v1/files/good.jpg", noisyPicture(t)+strings.Repeat("\x00", 50_000))
		r.want(201, "", token, "PUT", url+"/v1/files/bad.jpg", noisyPicture(t)[:600_000])
		r.want(200, "", token, "POST", url+"/v1/admin/flush", "{}")
	})
	start("first look", func(r *tokenRig, _ string, browse func() (string, int)) {
		var gets int
		if first, gets = browse(); gets == 0 {
			r.t.Error("the originals are not in the bucket only")
		}
	})
	start("after a restart", func(r *tokenRig, url string, browse func() (string, int)) {
		r.want(200, "", token, "POST", url+"/v1/batch", `{"ops": [{"op": "setattr", "path": "/good.jpg", "mode": 256, "mtime": "2020-01-01T00:00:00Z"}]}`)
		if picture, gets := browse(); gets != 0 || picture != first {
			r.t.Errorf("%d requests to the bucket; the same picture: %t", gets, picture == first)
		}
		r.want(200, "", token, "PATCH", url+"/v1/files/good.jpg", noisyPicture(t)) // the size stays
		if picture, _ := browse(); picture == first {
			r.t.Error("the thumbnail is that of the old content")
		}
	})
}

// A search and a thumbnail, cached or not, show a user only what a listing and a download would.
func TestBrowsingNeedsTheRight(t *testing.T) {
	harness.Slow(t)
	r := newTokenRig(t)
	url, boss := r.s.restURL(), r.token("boss", "admin")
	for _, dir := range []string{"open", "listed", "closed"} {
		r.want(201, "", boss, "PUT", url+"/v1/files/pics/"+dir+"/x.jpg", noisyPicture(t))
		r.want(200, "", boss, "GET", url+"/v1/thumbnail/pics/"+dir+"/x.jpg", "")
	}
	r.want(201, "", boss, "PUT", url+"/v1/files/pics/open/x.deleted", "x")
	r.want(200, "", boss, "POST", url+"/v1/admin/snapshots", `{"name": "s"}`)
	r.want(204, "", boss, "DELETE", url+"/v1/files/pics/open/x.deleted", "")
	r.want(200, "", boss, "POST", url+"/v1/admin/access-policies", fmt.Sprintf(`{"name": "some", "text": %q}`, `{"Version": "2012-10-17", "Statement": [
		{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::pics/open/*"},
		{"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::pics", "Condition": {"StringLike": {"s3:prefix": ["open/*", "listed/*"]}}}]}`))
	_, text := r.ask(boss, "POST", url+"/v1/admin/users", `{"name": "ann", "policies": ["some"]}`)
	var made api.UserCreated
	r.must(json.Unmarshal([]byte(text), &made))
	ann := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("ann:"+made.Key.Secret))

	forged := "&after=" + base64.RawURLEncoding.EncodeToString([]byte("pics/closed/a"))
	for _, c := range []struct{ who, query, want string }{
		{ann, "?name=x.", "/pics/listed/x.jpg /pics/open/x.jpg"},
		{ann, "?name=x." + forged, "/pics/listed/x.jpg /pics/open/x.jpg"},
		{ann, "?name=closed", ""},
		{"Authorization: Bearer " + boss, "?name=x.", "/pics/closed/x.jpg /pics/listed/x.jpg /pics/open/x.jpg"},
		{"Authorization: Bearer " + boss, "/.strake/snapshots?name=deleted", "/.strake/snapshots/s/pics/open/x.deleted"},
	} {
		status, text := r.ask("", "GET", url+"/v1/find"+c.query, "", c.who)
		var found api.Found
		r.must(json.Unmarshal([]byte(text), &found))
		var got []string
		for _, m := range found.Entries {
			got = append(got, m.Path)
		}
		if status != 200 || strings.Join(got, " ") != c.want {
			t.Errorf("%s: %d %q", c.query, status, got)
		}
	}
	for path, want := range map[string]int{
		"thumbnail/pics/open/x.jpg": 304, "thumbnail/pics/listed/x.jpg": 403, "thumbnail/pics/closed/x.jpg": 403,
		"thumbnail/.strake/snapshots/s/pics/closed/x.jpg": 403, "find/pics/closed?name=x": 403, "find/.strake/snapshots?name=x": 403,
	} {
		if status, text := r.ask("", "GET", url+"/v1/"+path, "", ann, "If-None-Match: *"); status != want {
			t.Errorf("%s: %d %.100s", path, status, text)
		}
	}
	if status, _ := r.ask("", "GET", url+"/v1/thumbnail/pics/open/x.jpg?size=screen", "", ann); status != 200 {
		t.Errorf("a picture that the user may read: %d", status)
	}
	r.want(200, "", boss, "GET", url+"/v1/thumbnail/.strake/snapshots/s/pics/open/x.jpg", "")
}
