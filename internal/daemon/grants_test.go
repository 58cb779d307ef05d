package daemon

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/core/api"
)

const toBen = `"user": "ben"`

// answer is family.as for a request that succeeds, with its JSON decoded.
func answer[T any](f *family, who, request, body string) (v T) {
	f.t.Helper()
	f.must(json.Unmarshal([]byte(f.as(who, 200, "", request, body)), &v))
	return v
}

// pair connects a computer for a user with the credential of who, and returns the computer's credential.
func (f *family) pair(who, user, name string) string {
	f.t.Helper()
	code, err := pairing.Parse(answer[api.PairingCode](f, who, "POST /v1/pairing/codes", fmt.Sprintf(`{"user": %q}`, user)).Code)
	f.must(err)
	p := answer[api.Pairing](f, who, "POST /v1/pairing/redeem", fmt.Sprintf(`{"secret": %q, "name": %q}`, code.Secret(), name))
	return p.Device.ID + ":" + p.Secret
}

// link returns the URL of a new link.
func (f *family) link(who, path string) string {
	f.t.Helper()
	return f.s.restURL() + answer[api.Share](f, who, "POST /v1/admin/shares", fmt.Sprintf(`{"path": %q, "expires": %q}`, path, time.Now().Add(time.Hour).Format(time.RFC3339))).Link
}

func (f *family) op(who string, status int, op, path, to string) {
	f.t.Helper()
	f.as(who, status, "", "POST /v1/batch", fmt.Sprintf(`{"ops": [{"op": %q, "path": %q, "to": %q}]}`, op, path, to))
}

// grants checks the kinds and names, or else paths, in a list.
func (f *family) grants(list []api.Grant, want ...string) {
	f.t.Helper()
	var got []string
	for _, g := range list {
		if g.Kind == api.GrantLink {
			g.Name = g.Path
		}
		got = append(got, strings.TrimSpace(string(g.Kind)+" "+g.Name))
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		f.t.Errorf("the grants are %q, want %q", got, want)
	}
}

func TestRevokedDeviceEndsWhatItMade(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	const diary = "GET /v1/files/home/anna/d/diary"
	f.as("anna", 201, "", "PUT /v1/files/home/anna/d/diary", "dear")
	laptop, desktop := f.pair("anna", "anna", "laptop"), f.pair("anna", "anna", "desktop")
	second := f.pair(laptop, "anna", "second")
	phone := "anna:" + answer[api.AppPassword](f, second, "POST /v1/paired/app-password", `{"name": "phone"}`).Password
	link, own := f.link(second, "/home/anna/d"), f.link("anna", "/home/anna/d")
	f.share(laptop, 200, "/home/anna/d", toBen, api.FolderRead)
	bens := f.link("ben", "/home/anna/d/diary")
	works := func(yes bool) {
		t.Helper()
		status := map[bool][3]int{true: {200, 200, 200}, false: {401, 403, 404}}[yes]
		f.as(second, status[0], "", diary, "")
		f.as(phone, status[0], "", diary, "")
		f.as("ben", status[1], "", diary, "")
		f.want(status[2], "", "", "GET", link+"/diary", "")
		f.want(status[2], "", "", "GET", bens, "")
		f.want(200, "dear", "", "GET", own+"/diary", "")
		f.as(desktop, 200, "", diary, "")
	}
	id, _, _ := strings.Cut(laptop, ":")
	for _, disabled := range []bool{true, false} {
		f.as("", 200, "", "POST /v1/admin/access-keys/set", fmt.Sprintf(`{"id": %q, "disabled": %v}`, id, disabled))
		works(!disabled)
	}
	made := []string{"computer second", "app phone", "share ben", "link /home/anna/d"}
	f.grants(answer[api.Revoked](f, "", "GET /v1/admin/made-with?key="+id, "").Ended, made...)
	f.as(second, 403, "cannot keep", "POST /v1/paired/revoke", `{"name": "laptop", "keep": true}`)
	ended := answer[api.PairedDevice](f, desktop, "POST /v1/paired/revoke", `{"name": "laptop"}`).Ended
	f.grants(ended, append(made, "link /home/anna/d/diary")...)
	works(false)
	f.lacks(f.as("", 200, "desktop", "GET /v1/admin/access-keys", ""), "second", "phone")

	// A computer that is only replaced leaves what it made to the caller.
	tablet, link := f.pair(desktop, "anna", "tablet"), f.link(desktop, "/home/anna/d")
	f.grants(answer[api.PairedDevice](f, "anna", "POST /v1/paired/revoke", `{"name": "desktop", "keep": true}`).Ended)
	f.as(tablet, 200, "", diary, "")
	f.want(200, "dear", "", "GET", link+"/diary", "")
}

func TestWhatAdministratorsMadeEnds(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 200, "", "POST /v1/admin/people", `{"name": "carl", "password": "carl's password", "admin": true}`)
	laptop := f.pair("carl", "carl", "laptop")
	bens := f.pair(laptop, "ben", "ben's")
	token := answer[api.Token](f, laptop, "POST /v1/admin/tokens", `{"name": "older", "role": "admin"}`).Secret
	f.want(200, "", token, "POST", f.s.restURL()+"/v1/admin/tokens", `{"name": "next", "role": "read"}`)
	f.as(laptop, 200, "", "POST /v1/admin/access-keys", `{"user": "anna", "secret": "a back door"}`)
	f.grants(answer[api.Revoked](f, "", "POST /v1/admin/tokens/delete", `{"name": "older"}`).Ended) // so tokens can be rotated

	all := []string{"computer ben's", "token next", "key"}
	f.grants(answer[api.User](f, "", "POST /v1/admin/users/set", `{"name": "carl", "no_policies": ["admin"]}`).Ended, all...)
	f.as(bens, 401, "", "GET /v1/me", "")
	f.as("", 200, "", "POST /v1/admin/users/set", `{"name": "carl", "policies": ["admin"]}`)
	f.as(bens, 200, "", "GET /v1/me", "")
	f.grants(answer[api.PairedDevice](f, "", "POST /v1/paired/revoke", `{"name": "laptop"}`).Ended, all...)
	f.as("anna:a back door", 401, "", "GET /v1/me", "")

	annas := f.pair("", "anna", "anna's")
	f.grants(answer[api.Revoked](f, "carl", "POST /v1/admin/tokens/delete", `{"name": "boss"}`).Ended, "computer anna's")
	f.as(annas, 401, "", "GET /v1/me", "")
}

func TestAppPasswordReachesFilesOnly(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "PUT /v1/files/home/anna/d/f", "x")
	for _, user := range []string{"admin", "anna"} {
		app := user + ":" + answer[api.AppPassword](f, "", "POST /v1/paired/app-password", fmt.Sprintf(`{"user": %q, "name": "phone"}`, user)).Password
		f.as(app, 207, "anna", "PROPFIND /home/", "")
		f.as(app, 201, "", "PUT /home/anna/d/"+user, "x")
		f.as(app, 204, "", "DELETE /home/anna/d/"+user, "")
		f.as(app, 200, user, "GET /v1/admin/trash", "")
		f.as(app, 403, "", "POST /v1/password", `{"user": "ben", "password": "taken over"}`)
		f.as(app, 403, "", "POST /v1/paired/app-password", `{"name": "another"}`)
		f.as(app, 403, "", "POST /v1/admin/shares", fmt.Sprintf(`{"path": "/home/anna/d", "expires": %q}`, time.Now().Add(time.Hour).Format(time.RFC3339)))
		f.share(app, 403, "/home/anna/d", toBen, api.FolderRead)
	}
	app := answer[api.AppPassword](f, "", "POST /v1/paired/app-password", `{"name": "backup"}`)
	c := s3.New(f.server.client().Options(), func(o *s3.Options) {
		o.Credentials = credentials.NewStaticCredentialsProvider(app.Device.ID, app.Password, "")
	})
	for acl, allowed := range map[types.BucketCannedACL]bool{"": true, types.BucketCannedACLPublicReadWrite: false} {
		if _, err := c.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: aws.String(fmt.Sprint("made-", allowed)), ACL: acl}); (err == nil) != allowed {
			t.Errorf("a bucket with the ACL %q: %v", acl, err)
		}
	}
	full := "admin:" + answer[api.AppPassword](f, "", "POST /v1/paired/app-password", `{"name": "script", "all_rights": true}`).Password
	f.as(full, 200, "", "GET /v1/admin/users", "")
}

func TestShareFollowsItsFolder(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "PUT /v1/files/home/anna/a/shared/f", "shared")
	f.share("anna", 200, "/home/anna/a/shared", toBen, api.FolderWrite)
	f.op("anna", 200, "rename", "/home/anna/a", "/home/anna/b")
	f.as("anna", 201, "", "PUT /v1/files/home/anna/a/shared/f", "private")
	f.as("ben", 200, "shared", "GET /home/anna/b/shared/f", "")
	f.as("ben", 403, "", "GET /home/anna/a/shared/f", "")
	f.as("ben", 200, `"/home/anna/b/shared"`, "GET /v1/me", "")
	c := f.s3("ben")
	_, err := c.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("home"), Key: aws.String("anna/b/shared/f")})
	f.must(err)
	f.as("ben", 201, "", "PUT /home/anna/b/shared/g", "S3 keeps a shared folder without objects")
	f.as("ben", 201, "", "PUT /home/ben/only", "and a private one")
	_, err = c.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("home"), Key: aws.String("ben/only")})
	f.must(err)
	f.as("ben", 200, "", "GET /v1/ls/home/ben", "")

	f.as("anna", 204, "", "DELETE /v1/files/home/anna/b/shared?recursive", "")
	f.as("anna", 201, "", "MKCOL /home/anna/b/shared", "")
	f.as("ben", 403, "", "PUT /home/anna/b/shared/g", "")
	f.as("anna", 204, "", "DELETE /v1/files/home/anna/b/shared", "")

	// Neither a share nor a link follows into a private folder.
	f.as("", 201, "", "PUT /v1/files/family/trip/f", "x")
	f.as("", 200, "", "POST /v1/admin/quota", `{"path": "/home/anna"}`)
	f.share("", 200, "/family", toBen, api.FolderWrite)
	f.share("", 200, "/family/trip", `"user": "anna"`, api.FolderRead)
	link := f.link("", "/family/trip")
	f.op("ben", 200, "rename", "/family/trip", "/home/ben/trip")
	f.as("anna", 403, "", "GET /home/ben/trip/f", "")
	f.want(404, "", "", "GET", link+"/f", "")
	f.op("ben", 200, "rename", "/home/ben/trip", "/family/journey")
	f.as("anna", 200, "", "GET /family/journey/f", "")
	f.want(200, "", "", "GET", link+"/f", "")
	f.op("ben", 200, "rename", "/family/journey", "/home/ben/trip")
	f.share("ben", 200, "/home/ben/trip", `"user": "anna"`, api.FolderRead)
	f.as("anna", 200, "", "GET /home/ben/trip/f", "")

	// A share of an earlier release stays at its path.
	f.must(f.s.store.Users.Shares().Put(t.Context(), iam.Share{Folder: iam.Folder{Bucket: "home", Key: "anna/a"}, To: iam.Recipient{User: "ben"}, By: "anna"}))
	f.share("anna", 200, "/home/anna/a", toBen, api.FolderWrite)
	f.as("ben", 201, "", "PUT /home/anna/a/g", "")
	f.op("anna", 200, "rename", "/home/anna/a", "/home/anna/c")
	f.as("ben", 403, "", "GET /home/anna/c/g", "")
	f.share("anna", 200, "/home/anna/a", toBen, api.FolderNone)
}

func TestEndedLinkStaysDead(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 201, "", "PUT /v1/files/family/f", "x")
	f.as("", 200, "", "POST /v1/admin/groups", `{"name": "all"}`)
	join := func() { f.as("", 200, "", "POST /v1/admin/users/set", `{"name": "ben", "groups": ["all"]}`) }
	share := func(to api.FolderAccess) { f.share("", 200, "/family", `"group": "all"`, to) }
	join()
	share(api.FolderRead)
	for _, interrupt := range []func(){
		func() { share(api.FolderNone); share(api.FolderRead) },
		func() {
			f.as("", 200, "", "POST /v1/admin/users/set", `{"name": "ben", "leave_groups": ["all"]}`)
			join()
		},
	} {
		link := f.link("ben", "/family/f")
		f.want(200, "", "", "GET", link, "")
		interrupt()
		f.as("ben", 200, "", "GET /family/f", "")
		f.want(404, "", "", "GET", link, "")
	}
}

func TestLinkFollowsSaves(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	for _, versioned := range []bool{false, true} {
		dir := fmt.Sprint("/", versioned, "-bucket")
		put := func(name, text string) { f.as("", 201, "", "PUT /v1/files"+dir+"/"+name, text) }
		move := func(from, to string) { f.op("", 200, "rename", dir+"/"+from, dir+"/"+to) }
		remove := func(name string) { f.as("", 204, "", "DELETE /v1/files"+dir+"/"+name, "") }
		put("a", "first")
		if versioned {
			f.as("", 204, "", "PUT /v1/xattr"+dir+"?name=user.s3.bucket", `{"versioning": "Enabled"}`)
		}
		link := f.link("", dir+"/a")
		move("a", "f")
		put("a", "private")
		for name, save := range map[string]func(text string){
			"rest": func(text string) { f.as("", 200, "", "PUT /v1/files"+dir+"/f", text) },
			"webdav": func(text string) {
				f.as("", 204, "", "PUT "+dir+"/f", "twice")
				f.as("", 204, "", "PUT "+dir+"/f", text)
			},
			"s3": func(text string) {
				_, err := f.server.client().PutObject(t.Context(), &s3.PutObjectInput{Bucket: aws.String(dir[1:]), Key: aws.String("f"), Body: strings.NewReader(text + strings.Repeat(" ", 2<<20))})
				f.must(err)
			},
			"word":  func(text string) { put("new", text); move("f", "old"); move("new", "f"); remove("old") },
			"emacs": func(text string) { move("f", "f~"); put("f", text) },
		} {
			save(name)
			f.want(200, name, "", "GET", link, "")
		}
		remove("f")
		put("f", "private")
		f.want(404, "", "", "GET", link, "")
	}
}

// The other names of a linked file neither hide a save or a deletion, nor keep the link alive.
func TestLinkKeepsToItsName(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 201, "", "PUT /v1/files/family/f", "first")
	link := f.link("", "/family/f")
	f.op("", 200, "link", "/family/f", "/family/other")
	f.as("", 200, "", "PUT /v1/files/family/f", "saved")
	f.want(200, "saved", "", "GET", link, "")

	f.op("", 200, "link", "/family/f", "/family/kept")
	f.op("", 200, "rename", "/family/f", "/home/anna/f")
	f.want(404, "", "", "GET", link, "")
	f.op("", 200, "rename", "/home/anna/f", "/family/g")
	f.as("", 200, `"path":"/family/g"`, "GET /v1/admin/shares", "")
	f.as("", 204, "", "DELETE /v1/files/family/g", "")
	f.want(404, "", "", "GET", link, "")
	f.as("", 200, `"missing":true`, "GET /v1/admin/shares", "")
	f.as("", 200, "", "POST /v1/admin/trash/restore", `{"path": "/family/g"}`)
	f.want(200, "saved", "", "GET", link, "")
}

// Links do not have to fit into one record together.
func TestManyLinks(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	deep := "/home/ben" + strings.Repeat("/"+strings.Repeat("d", 200), 10)
	f.as("", 201, "", "PUT /v1/files"+deep, "x")
	for range 40 {
		f.link("", deep)
	}
	f.must(f.s.store.Shares.Load(t.Context()))
	if n := len(answer[api.Shares](f, "", "GET /v1/admin/shares", "").Shares); n != 40 {
		t.Errorf("%d links are stored", n)
	}
}

func TestHardLinksStayInTheirShare(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 201, "", "PUT /v1/files/family/d/f", "x")
	f.as("ben", 201, "", "PUT /v1/files/home/ben/d/own", "x")
	f.share("", 200, "/family", toBen, api.FolderWrite)
	f.op("ben", 409, "link", "/family/d/f", "/home/ben/f")
	f.op("ben", 409, "link", "/home/ben/d/own", "/family/own")
	f.as("ben", 400, "", "POST /v1/batch", `{"ops": [{"op": "link", "path": "/family/d/f", "to": "/family/g"}, {"op": "rename", "path": "/family/d/f", "to": "/home/ben/f"}]}`)
	f.op("ben", 200, "link", "/family/d/f", "/family/g")
	f.op("ben", 200, "link", "/home/ben/d/own", "/home/ben/own")
	for from, to := range map[string]string{"/family/g": "/home/ben/g", "/family/d": "/home/ben/e", "/home/ben/own": "/family/own", "/home/ben/d": "/family/e"} {
		f.op("ben", 409, "rename", from, to)
	}
	// Nor by way of the trash.
	f.as("ben", 204, "", "DELETE /v1/files/family/g", "")
	f.as("ben", 404, "", "POST /v1/admin/trash/restore", `{"path": "/family/g", "to": "/home/ben/g"}`)
	f.op("ben", 200, "rename", "/family/d/f", "/home/ben/f")
	f.as("ben", 404, "", "POST /v1/admin/trash/restore", `{"path": "/family/g"}`)
	f.op("ben", 200, "rename", "/home/ben/f", "/family/f")
	f.as("ben", 200, "", "POST /v1/admin/trash/restore", `{"path": "/family/g"}`)
}

func TestHistoryStaysWhereItWasMade(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 200, "", "POST /v1/admin/quota", `{"path": "/home/anna"}`)
	const home = "/home/anna"
	for _, p := range []string{"/shared/note", "/trip/sub/private", "/trip/sub/later"} {
		f.as("anna", 201, "", "PUT /v1/files"+home+p, "x")
	}
	f.share("anna", 200, home+"/shared", toBen, api.FolderWrite)
	f.as("anna", 204, "", "DELETE "+home+"/trip/sub/private", "")
	f.op("anna", 200, "rename", home+"/trip", home+"/shared/trip")
	f.as("anna", 204, "", "DELETE "+home+"/shared/trip/sub/later", "")
	hidden := func(dir string) {
		t.Helper()
		f.lacks(f.as("ben", 200, dir+"/later", "GET /v1/admin/trash", ""), "private")
		f.as("ben", 404, "", "POST /v1/admin/trash/restore", `{"path": "`+dir+`/private"}`)
	}
	hidden(home + "/shared/trip/sub")
	f.as("anna", 200, "private", "GET /v1/admin/trash", "")
	f.op("anna", 200, "rename", home+"/shared", home+"/renamed")
	hidden(home + "/renamed/trip/sub")
	f.op("ben", 200, "rename", home+"/renamed/trip/sub", "/home/ben/sub")
	hidden("/home/ben/sub")
	f.as("ben", 204, "", "DELETE /v1/files/home/ben/sub", "")
	f.as("ben", 200, "", "POST /v1/admin/trash/restore", `{"path": "/home/ben/sub"}`)
	f.lacks(f.as("ben", 200, "later", "GET /v1/ls/home/ben/sub", ""), "private")

	// A shared folder that takes the path of a private one does not get its versions, at any door.
	c := f.server.client()
	_, err := c.PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{
		Bucket: aws.String("home"), VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
	})
	f.must(err)
	put := func(text string) *string {
		out, err := c.PutObject(t.Context(), &s3.PutObjectInput{Bucket: aws.String("home"), Key: aws.String("anna/docs/note"), Body: strings.NewReader(text)})
		f.must(err)
		return out.VersionId
	}
	private := put("private")
	put("hidden!")
	f.as("", 200, "", "POST /v1/admin/snapshots", `{"name": "then"}`)
	f.op("anna", 200, "rename", home+"/docs", home+"/old")
	f.op("anna", 200, "rename", home+"/renamed", home+"/docs")
	shared := put("when it is shared")
	put("now")
	_, err = c.PutObjectTagging(t.Context(), &s3.PutObjectTaggingInput{ // it changes the version's ctime
		Bucket: aws.String("home"), Key: aws.String("anna/docs/note"), VersionId: private,
		Tagging: &types.Tagging{TagSet: []types.Tag{{Key: aws.String("seen"), Value: aws.String("later")}}},
	})
	f.must(err)
	bens := f.s3("ben")
	for id, allowed := range map[*string]bool{private: false, shared: true} {
		if _, err := bens.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: aws.String("home"), Key: aws.String("anna/docs/note"), VersionId: id}); (err == nil) != allowed {
			t.Errorf("a version that is allowed (%v): %v", allowed, err)
		}
	}
	f.lacks(f.as("ben", 200, `"size":17`, "GET /v1/versions?path=/home/anna/docs/note", ""), `"size":7,`)
}

func TestHistoryBeginsWithMembership(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 200, "", "POST /v1/admin/groups", `{"name": "all"}`)
	f.as("", 201, "", "PUT /v1/files/family/before", "x")
	f.as("", 201, "", "PUT /v1/files/family/after", "x")
	f.share("", 200, "/family", `"group": "all"`, api.FolderWrite)
	f.as("", 204, "", "DELETE /v1/files/family/before", "")
	f.as("", 200, "", "POST /v1/admin/users/set", `{"name": "ben", "groups": ["all"]}`)
	f.as("", 204, "", "DELETE /v1/files/family/after", "")
	f.lacks(f.as("ben", 200, "after", "GET /v1/admin/trash", ""), "before")
}

// A recipient cannot hide the owner's trash by making a folder forget its former paths.
func TestTrashOutlastsManyRenames(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	dir := "/home/anna/shared/d"
	f.as("anna", 201, "", "PUT /v1/files"+dir+"/precious", "x")
	f.share("anna", 200, "/home/anna/shared", toBen, api.FolderWrite)
	f.as("ben", 204, "", "DELETE /v1/files"+dir+"/precious", "")
	for i := range 10 {
		next := fmt.Sprint("/home/anna/shared/", strings.Repeat("d", 200), i)
		f.op("ben", 200, "rename", dir, next)
		dir = next
	}
	f.as("anna", 200, "", "POST /v1/admin/trash/restore", `{"path": "`+dir+`/precious"}`)
}

func TestWhoHasAccess(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "PUT /v1/files/home/anna/shared/f", "x")
	f.as("anna", 201, "", "PUT /v1/files/home/anna/diary", "x")
	f.pair("anna", "anna", "laptop")
	f.share("anna", 200, "/home/anna/shared", toBen, api.FolderRead)
	link := f.link(f.pair("ben", "ben", "ben's"), "/home/anna/shared/f")
	f.op("anna", 200, "rename", "/home/anna/shared/f", "/home/anna/shared/g")
	reach := func(who, path string) []api.Grant {
		return answer[api.Grants](f, who, "GET /v1/access?path="+path, "").Grants
	}
	always := []string{"user admin", "user anna", "computer laptop", "token boss", "token first"}
	f.grants(reach("anna", "/home/anna/diary"), always...)
	list := reach("anna", "/home/anna")
	f.grants(list, append(always, "share ben", "link /home/anna/shared/g")...)
	f.as("", 200, `"name":"ben's"`, "GET /v1/access?path=/home/anna/shared/g", "")
	f.as("ben", 403, "", "GET /v1/access?path=/home/anna/shared", "")

	i := slices.IndexFunc(list, func(g api.Grant) bool { return g.Kind == api.GrantLink })
	f.as("anna", 200, "", "POST /v1/admin/shares/delete", fmt.Sprintf(`{"id": %q}`, list[max(i, 0)].ID))
	f.want(404, "", "", "GET", link, "")
}
