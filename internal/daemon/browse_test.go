package daemon

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"image"
	"image/jpeg"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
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

// A search and a thumbnail, cached or not, show a user only what a listing and a download would.
func TestBrowsingNeedsTheRight(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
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

// A link gives the thumbnail, cached or not, only of a file that it would give.
func TestThumbnailsOfLinks(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	url, boss := r.s.restURL(), r.token("boss", "admin")
	r.want(201, "", boss, "PUT", url+"/v1/files/album/x.jpg", noisyPicture(t))
	r.want(201, "", boss, "PUT", url+"/v1/files/album/text.jpg", "no picture")
	_, want := r.ask(boss, "GET", url+"/v1/thumbnail/album/x.jpg", "")
	link := func(more string) (id, address string) {
		var made api.Share
		_, text := r.ask(boss, "POST", url+"/v1/admin/shares", fmt.Sprintf(`{"path": "/album", "expires": %q%s}`, time.Now().Add(time.Hour).Format(time.RFC3339), more))
		r.must(json.Unmarshal([]byte(text), &made))
		return made.ID, url + strings.TrimSuffix(made.Link, "/")
	}
	id, open := link("")
	r.want(200, `src="./x.jpg?thumbnail"`, "", "GET", open+"/", "")
	r.want(200, want, "", "GET", open+"/x.jpg?thumbnail", "")
	r.want(422, "no thumbnail", "", "GET", open+"/text.jpg?thumbnail", "")
	r.want(200, "", boss, "POST", url+"/v1/admin/shares/delete", fmt.Sprintf(`{"id": %q}`, id))
	r.want(404, "", "", "GET", open+"/x.jpg?thumbnail", "")

	_, locked := link(`, "password": "sesame"`)
	r.want(401, "", "", "GET", locked+"/x.jpg?thumbnail", "")
	r.want(200, want, "", "GET", strings.Replace(locked, "://", "://:sesame@", 1)+"/x.jpg?thumbnail", "")

	_, blind := link(`, "upload": true, "upload_only": true`)
	r.want(200, "Send files", "", "GET", blind+"/?thumbnail", "")
	r.want(404, "", "", "GET", blind+"/x.jpg?thumbnail", "")
}
