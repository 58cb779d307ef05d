package daemon

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
)

// family is a server with the people anna and ben, whose password is their name and "'s password".
type family struct {
	*tokenRig
	server *running
	boss   string // an administrator's token
}

func newFamily(t *testing.T) *family {
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen, cfg.Volume.Policy = t.TempDir(), "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "trash=1d"
	f := &family{server: serving(t, cfg)}
	f.tokenRig = &tokenRig{t, f.server.server}
	f.boss = f.token("boss", "admin")
	f.as("", 200, `"home":"/home/anna"`, "POST /v1/admin/people", `{"name": "Anna", "password": "anna's password", "quota_bytes": "1MB"}`)
	f.as("", 200, "", "POST /v1/admin/people", `{"name": "ben", "password": "ben's password"}`)
	return f
}

// as makes a request of a person, or with no name of the administrator, and checks the answer. Paths
// outside /v1 go to WebDAV. A name may have a password after a colon.
func (f *family) as(who string, status int, words, request, body string) string {
	f.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	base, _, _ := strings.Cut(f.server.said["webdav"], " ")
	if strings.HasPrefix(path, "/v1/") {
		base = f.s.restURL()
	}
	sign := "Bearer " + f.boss
	if who != "" {
		if !strings.Contains(who, ":") {
			who += ":" + who + "'s password"
		}
		sign = "Basic " + base64.StdEncoding.EncodeToString([]byte(who))
	}
	got, text := f.ask("", method, strings.TrimSuffix(base, "/")+path, body, "Authorization: "+sign, "Depth: 1")
	if got != status || !strings.Contains(text, words) {
		f.t.Errorf("%s: %s: %d %s; want %d with %q", who, request, got, text, status, words)
	}
	return text
}

func (f *family) lacks(text string, words ...string) {
	f.t.Helper()
	for _, w := range words {
		if strings.Contains(text, w) {
			f.t.Errorf("%q is in %s", w, text)
		}
	}
}

func (f *family) share(who string, status int, path, to string, access api.FolderAccess) {
	f.t.Helper()
	f.as(who, status, "", "POST /v1/folders", fmt.Sprintf(`{"path": %q, %s, "access": %q}`, path, to, access))
}

// s3 is a client with a new access key of a user.
func (f *family) s3(user string) *s3.Client {
	var k api.AccessKey
	f.must(json.Unmarshal([]byte(f.as("", 200, "", "POST /v1/admin/access-keys", `{"user": "`+user+`"}`)), &k))
	o := f.server.client().Options()
	o.Credentials = credentials.NewStaticCredentialsProvider(k.ID, k.Secret, "")
	return s3.New(o)
}

func TestPeople(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	for body, field := range map[string]string{
		`{"name": "a/b", "password": "long enough"}`:                     "name",
		`{"name": "..", "password": "long enough"}`:                      "name",
		`{"name": "carl", "password": "short"}`:                          "password",
		`{"name": "carl", "password": "long enough", "quota_bytes": -1}`: "quota_bytes",
	} {
		f.as("", 400, `"field":"`+field+`"`, "POST /v1/admin/people", body)
	}
	f.as("", 409, "anna already", "POST /v1/admin/people", `{"name": "ANNA", "password": "long enough"}`)
	f.lacks(f.as("", 200, "ben", "GET /v1/ls/home", ""), "carl")
	f.as("", 200, `"juergen-maier"`, "POST /v1/admin/people", `{"name": "Jürgen Maier", "password": "grüß dich", "admin": true}`)
	f.as("Jürgen Maier:grüß dich", 200, "anna", "GET /v1/admin/users", "")
	f.as("J\xfcrgen Maier:gr\xfc\xdf dich", 207, "", "PROPFIND /home/", "")

	f.as("anna", 201, "", "PUT /home/anna/diary", "dear diary")
	f.as("anna", 507, "", "PUT /v1/files/home/anna/large", strings.Repeat("x", 2<<20))
	f.as("anna", 200, `{"total":1048576,"used":10,"avail":1048566}`, "GET /v1/space/home/anna", "")
	f.as("ben", 403, "", "GET /v1/space/home/anna", "")
	f.as("ben", 403, "", "GET /home/anna/diary", "")
	f.lacks(f.as("ben", 207, "/home/ben", "PROPFIND /home/", ""), "anna")
	f.as("anna", 403, "", "DELETE /v1/files/home/anna?recursive", "")
	f.as("anna", 403, "", "DELETE /home/anna", "")
	f.as("anna", 200, "dear", "GET /home/anna/diary", "")
	f.as("anna", 403, "", "GET /v1/admin/users", "")
	f.as("anna", 403, "", "GET /v1/cluster", "")
	f.as("anna", 403, "", "POST /v1/admin/people", `{"name": "carl", "password": "long enough"}`)

	f.as("", 200, "", "POST /v1/admin/access-keys", `{"user": "anna", "secret": "her laptop"}`)
	f.as("anna:her laptop", 403, `"field":"old"`, "POST /v1/password", `{"old": "her laptop", "password": "a new password"}`)
	f.as("ben", 403, "", "POST /v1/password", `{"user": "anna", "old": "anna's password", "password": "a new password"}`)
	f.as("anna", 200, "", "POST /v1/password", `{"old": "anna's password", "password": "a new password"}`)
	f.as("anna", 401, "", "GET /home/anna/diary", "")
	f.as("anna:a new password", 200, "dear", "GET /home/anna/diary", "")
	f.as("anna:her laptop", 200, "dear", "GET /home/anna/diary", "")
	f.as("", 200, "", "POST /v1/password", `{"user": "anna", "password": "anna's password"}`)

	// The next anna gets nothing of the earlier one: no folder, trash, versions or shares.
	f.as("", 200, "", "POST /v1/admin/snapshots", `{"name": "then"}`)
	f.share("", 200, "/home/anna", `"user": "ben"`, api.FolderRead)
	f.as("", 200, "", "POST /v1/admin/users/delete", `{"name": "anna"}`)
	const again = `{"name": "anna", "password": "anna's password"}`
	f.as("", 409, `"field":"keep_folder"`, "POST /v1/admin/people", again)
	f.as("", 204, "", "DELETE /v1/files/home/anna/diary", "")
	f.as("", 200, "", "POST /v1/admin/people", again)
	f.lacks(f.as("anna", 200, "", "GET /v1/admin/trash", ""), "diary")
	f.as("anna", 404, "", "POST /v1/admin/trash/restore", `{"path": "/home/anna/diary"}`)
	f.as("anna", 404, "", "GET /v1/versions/content?path=/home/anna/diary&id=snapshot/then", "")
	f.as("ben", 403, "", "GET /v1/ls/home/anna", "")
}

func TestSharedFolder(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	const odd = "/home/anna/a* ${aws:username}?"
	at := (&url.URL{Path: odd}).EscapedPath()
	for _, p := range []string{at + "/f", at + "/early", "/home/anna/a%20beside%20$%7Baws:username%7Dx/f", "/home/anna/a%20benx/f", "/home/anna/diary"} {
		f.as("anna", 201, "", "PUT /v1/files"+p, "first")
	}
	f.as("", 200, "", "POST /v1/admin/snapshots", `{"name": "before"}`)
	f.as("anna", 204, "", "DELETE /v1/files"+at+"/early", "")
	f.as("", 201, "", "PUT /v1/files/photos/p", "a photo")
	f.share("anna", 403, "/photos", `"user": "ben"`, api.FolderRead)
	f.share("anna", 403, "/home/anna/../ben", `"everybody": true`, api.FolderRead)
	f.share("anna", 404, odd, `"user": "admin"`, api.FolderRead)
	f.share("anna", 404, odd, `"user": " "`, api.FolderRead)
	f.share("", 400, "/home", `"everybody": true`, api.FolderRead)
	f.share("", 200, "/photos", `"everybody": true`, api.FolderWrite)
	f.as("ben", 201, "", "PUT /photos/q", "another")
	// Another directory in the place of his empty folder would not have its quota.
	f.as("ben", 201, "", "MKCOL /photos/d", "")
	f.as("ben", 403, "DeleteObject", "POST /v1/batch", `{"ops": [{"op": "rename", "path": "/photos/d", "to": "/home/ben"}]}`)
	f.share("anna", 200, odd, `"user": "Ben"`, api.FolderRead)

	f.as("ben", 200, `"from":"anna"`, "GET /v1/me", "")
	f.as("ben", 200, "first", "GET "+at+"/f", "")
	f.as("ben", 403, "", "PUT "+at+"/g", "x")
	f.as("ben", 200, `"read":true,"write":false,"delete":false`, "GET /v1/rights"+at, "")
	f.as("ben", 403, "", "GET /home/anna/a%20beside%20$%7Baws:username%7Dx/f", "")
	f.as("ben", 403, "", "GET /home/anna/a%20benx/f", "")
	f.lacks(f.as("ben", 207, "username", "PROPFIND /home/anna/", ""), "beside", "benx", "diary")
	c := f.s3("ben")
	for prefix, want := range map[string][]string{"": {"anna/", "ben/"}, "anna/": {odd[len("/home/"):] + "/"}} {
		l, err := c.ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: aws.String("home"), Prefix: &prefix, Delimiter: aws.String("/")})
		f.must(err)
		if !slices.EqualFunc(l.CommonPrefixes, want, func(p types.CommonPrefix, w string) bool { return *p.Prefix == w }) || len(l.Contents) > 0 {
			t.Errorf("S3 lists %d prefixes and %d keys at %q; want %q", len(l.CommonPrefixes), len(l.Contents), prefix, want)
		}
	}
	if _, err := c.ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: aws.String("home")}); err == nil {
		t.Error("S3 lists all private folders")
	}
	if l, err := c.ListBuckets(t.Context(), nil); err != nil || len(l.Buckets) != 2 {
		t.Errorf("the buckets: %v, %v", l, err)
	}

	// Ben has the past of the folder from when it was shared.
	f.share("anna", 200, odd, `"user": "ben"`, api.FolderWrite)
	f.as("ben", 200, "", "PUT /v1/files"+at+"/f", "second one")
	f.as("", 200, "", "POST /v1/admin/snapshots", `{"name": "after"}`)
	f.as("ben", 204, "", "DELETE "+at+"/f", "")
	f.as("anna", 204, "", "DELETE /home/anna/diary", "")
	f.lacks(f.as("ben", 200, `/f"`, "GET /v1/admin/trash", ""), "early", "diary")
	f.as("anna", 200, "early", "GET /v1/admin/trash?path=/home/anna", "")
	f.as("ben", 404, "not in your trash", "POST /v1/admin/trash/restore", `{"path": "/home/anna/diary", "to": "/home/ben/taken"}`)
	f.as("ben", 200, "", "POST /v1/admin/trash/restore", fmt.Sprintf(`{"path": %q}`, odd+"/f"))
	f.as("ben", 200, "", "PUT /v1/files"+at+"/f", "the third one")
	versions := "GET /v1/versions?path=" + url.QueryEscape(odd+"/f")
	f.lacks(f.as("ben", 200, "snapshot/after", versions, ""), "before")
	f.as("anna", 200, "snapshot/before", versions, "")
	var back api.FileVersionRestored
	f.must(json.Unmarshal([]byte(f.as("ben", 200, "", "POST /v1/versions/restore", fmt.Sprintf(`{"path": %q, "id": "snapshot/after"}`, odd+"/f"))), &back))
	f.as("ben", 200, "second one", "GET "+(&url.URL{Path: back.Path}).EscapedPath(), "")
	f.as("ben", 403, "", "GET /v1/versions?path=/home/anna/diary", "")

	// A share gives no more than its member has, and ends when it is taken back.
	f.as("", 200, "", "POST /v1/admin/access-policies", fmt.Sprintf(`{"name": "no-f", "text": %q}`, `{"Statement": {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::*/f"}}`))
	f.as("", 200, "", "POST /v1/admin/users/set", `{"name": "anna", "policies": ["no-f"]}`)
	f.as("ben", 403, "", "GET "+at+"/f", "")
	f.as("ben", 201, "", "PUT "+at+"/g", "x")
	f.share("ben", 403, odd, `"user": "ben"`, api.FolderNone)
	f.share("anna", 200, odd, `"user": "ben"`, api.FolderNone)
	f.as("ben", 403, "", "GET "+at+"/g", "")
}

func TestMemberHasVersionsOfS3(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	_, err := f.server.client().PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{
		Bucket: aws.String("home"), VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
	})
	f.must(err)
	f.as("anna", 201, "", "PUT /home/anna/f.txt", "first")
	f.as("anna", 204, "", "DELETE /home/anna/f.txt", "")
	f.as("anna", 201, "", "PUT /home/anna/f.txt", "second one")
	var l api.FileVersions
	f.must(json.Unmarshal([]byte(f.as("anna", 200, "", "GET /v1/versions?path=/home/anna/f.txt", "")), &l))
	if len(l.Versions) != 1 {
		t.Fatalf("the versions are %+v", l)
	}
	id := l.Versions[0].ID
	f.as("anna", 200, "first", "GET /v1/versions/content?path=/home/anna/f.txt&id="+id, "")
	f.as("ben", 403, "", "GET /v1/versions/content?path=/home/anna/f.txt&id="+id, "")
	f.as("ben", 404, "", "GET /v1/versions/content?path=/home/ben/f.txt&id=s3/../../../anna/.s3~versions/f.txt/"+id[len("s3/"):], "")
	f.as("anna", 200, ").txt", "POST /v1/versions/restore", `{"path": "/home/anna/f.txt", "id": "`+id+`"}`)
	f.as("anna", 409, "is there already", "POST /v1/versions/restore", `{"path": "/home/anna/f.txt", "id": "`+id+`"}`)
}

// Every route refuses a member, but those that are limited to a member's own things.
func TestRoutesRefuseMembers(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	own := []string{
		"/v1/me", "/v1/password", "/v1/folders", "/v1/admin/trash", "/v1/admin/trash/restore", "/v1/admin/trash/empty", "/v1/admin/trash/purge", "/v1/versions", "/v1/versions/content", "/v1/versions/restore", "/v1/versions/restore-folder",
		"/v1/admin/du", "/v1/copy", "/v1/move", "/v1/delete", "/v1/selections", "/v1/batch", "/v1/pairing/codes", "/v1/paired", "/v1/paired/app-password", "/v1/paired/revoke", "/v1/paired/addresses", "/v1/paired/rewind", "/v1/admin/shares", "/v1/admin/shares/delete",
		"/v1/second-factor", "/v1/second-factor/begin", "/v1/second-factor/recovery-codes", "/v1/second-factor/remove", "/v1/commands/outcome",
	}
	var doc struct {
		Paths map[string]map[string]struct{ Security []json.RawMessage }
	}
	f.must(json.Unmarshal([]byte(f.as("", 200, "", "GET /v1/openapi.json", "")), &doc))
	for path, methods := range doc.Paths {
		for method, op := range methods {
			if op.Security == nil || strings.Contains(path, "{path}") || slices.Contains(own, path) { // the view checks paths
				continue
			}
			status := 403
			if strings.HasPrefix(path, "/v1/remote") { // for tokens only
				status = 401
			}
			f.as("anna", status, "", strings.ToUpper(method)+" "+path, "")
		}
	}
}

func TestRefusedMergeMovesNothing(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "PUT /v1/files/home/anna/trip/f", "hers")
	f.as("ben", 201, "", "PUT /v1/files/home/ben/trip/g", "his")
	f.as("anna", 200, "", "POST /v1/folders", `{"path": "/home/anna/trip", "user": "ben", "access": "write"}`)
	f.as("ben", 200, "permission denied", "POST /v1/move", `{"paths": ["/home/anna/trip"], "to": "/home/ben", "conflict": "replace"}`)
	f.as("anna", 200, "hers", "GET /v1/files/home/anna/trip/f", "")
}
