package minio

import (
	"context"
	"errors"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// records are the settings of a metadata store.
type records map[string][]byte

func (r records) PutSetting(_ context.Context, name string, value []byte) error {
	r[name] = value
	return nil
}

func (r records) DeleteSetting(_ context.Context, name string) error {
	delete(r, name)
	return nil
}

func (r records) Settings(_ context.Context, _ string, fn func(string, []byte) bool) error {
	for name, value := range r {
		fn(name, value)
	}
	return nil
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, r records) *iam.Table {
	t.Helper()
	now := clocktest.NewManual(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)) // before the export's key alice-get expires
	table, err := iam.Open(t.Context(), r, make([]byte, 32), clocktest.FixedTimers(now, 0))
	must(t, err)
	return table
}

// exported is what MinIO RELEASE.2025-01-20 wrote, and read is its import with the root user.
func exported(t testing.TB) []byte {
	t.Helper()
	b, err := os.ReadFile("testdata/export.zip")
	must(t, err)
	return b
}

func read(t *testing.T) *iam.Import {
	t.Helper()
	im, err := Read(exported(t), Options{RootUser: "rootuser", RootSecret: "rootsecret1"})
	must(t, err)
	return im
}

// into returns the items that have a result, as "kind name".
func into(t *testing.T, im *iam.Import, table *iam.Table, result iam.Result) (items []string) {
	t.Helper()
	report, err := im.Into(t.Context(), table)
	must(t, err)
	for _, o := range report {
		if o.Result == result {
			items = append(items, o.Kind+" "+o.Name)
		}
	}
	return items
}

func want(t *testing.T, got []string, items ...string) {
	t.Helper()
	if !slices.Equal(got, items) {
		t.Errorf("got %q, want %q", got, items)
	}
}

// The rights are those that the MinIO of the export gave, as seen with an S3 client.
func TestSameRights(t *testing.T) {
	r := records{}
	want(t, into(t, read(t), open(t, r), iam.LeftOut))
	table := open(t, r)
	for _, c := range []struct{ id, secret, rights string }{
		{"alice", "alice-secret", "YYYYYYY YYYYY.. ..YYY.. ......."},
		{"alice-all", "alice-all-secret", "YYYYYYY YYYYY.. ..YYY.. ......."},
		{"alice-get", "alice-get-secret", "..YY... ..YY... ..YY... ......."},
		{"Bob Smith@example.com", "bob secret/+1", "YYYYYYY YYYYY.. ..YYY.. ..YYY.."},
		{"dave", "dave-secret", "YYYYYYY YYYYY.. ....... ......."},
		{"a/b#c", "slash-secret", "....... ....... ....... YYYY..."},
		{"admin", "admin-secret", "YYYYYYY YYYYYYY YYYYYYY YYYYYYY"},
		{"rootuser", "rootsecret1", "YYYYYYY YYYYYYY YYYYYYY YYYYYYY"},
		{"root-get", "root-get-secret", "..YY... ..YY... ..YY... ..YY..."},
	} {
		secret, who, err := table.Key(c.id)
		must(t, err)
		if got := rights(who); got != c.rights || secret != c.secret {
			t.Errorf("%s has %s with the secret %q, want %s", c.id, got, secret, c.rights)
		}
		far, err := who.Portable().Identity()
		if must(t, err); rights(far) != c.rights || may(who, iam.Administrate, "") {
			t.Errorf("%s administers, or has other rights in another metadata group", c.id)
		}
	}
	for _, id := range []string{"carol", "erin", "alice-off"} { // disabled, in a disabled group, and a disabled key
		if _, _, err := table.Key(id); !errors.Is(err, fsapi.Unauthorized) {
			t.Errorf("%s: %v", id, err)
		}
	}
	if _, who, _ := table.Key("alice-get"); who.Expires.Format(time.DateOnly) != "2027-10-22" {
		t.Errorf("alice-get expires at %v", who.Expires)
	}
}

func may(who *iam.Identity, action, resource string) bool {
	return who.May(&iam.Request{Action: action, Resource: resource}, nil, false) == nil
}

func rights(who *iam.Identity) string {
	var b strings.Builder
	for _, object := range []string{"team/f", "team/keep/f", "home/alice/f", "other/f"} {
		for _, action := range strings.Fields("ListBucket ListBucketVersions GetObject GetObjectVersion PutObject DeleteObject DeleteObjectVersion") {
			resource := object
			if strings.HasPrefix(action, "List") {
				resource, _, _ = strings.Cut(object, "/")
			}
			b.WriteString(map[bool]string{true: "Y", false: "."}[may(who, "s3:"+action, resource)])
		}
		b.WriteByte(' ')
	}
	return strings.TrimSpace(b.String())
}

func TestRepeat(t *testing.T) {
	r := records{}
	table := open(t, r)
	dry := read(t)
	dry.DryRun = true
	planned := into(t, dry, table, iam.Created)
	if len(r) > 0 {
		t.Error("a dry run stored something")
	}
	want(t, into(t, read(t), table, iam.Created), planned...)
	before := maps.Clone(r)
	want(t, into(t, read(t), table, iam.Unchanged), planned...)
	if !reflect.DeepEqual(r, before) {
		t.Error("the second run changed records")
	}

	// What was revoked here stays so, and a user with more rights here gets no further key.
	must(t, table.DisableKey(t.Context(), "alice-get", true))
	must(t, table.SetUser(t.Context(), "dave", func(u *iam.User) { u.Policies = []string{"admin"} }))
	want(t, into(t, read(t), table, iam.LeftOut), "user dave", "key dave", "key alice-get")
	again := read(t)
	again.Replace = true
	want(t, into(t, again, table, iam.Replaced), "user dave", "key alice-get")

	rootless, err := Read(exported(t), Options{})
	must(t, err)
	want(t, into(t, rootless, table, iam.LeftOut), "key root-get")
	want(t, into(t, rootless, table, iam.OnlyHere), "user rootuser")
}

func TestOursStay(t *testing.T) {
	table := open(t, records{})
	must(t, table.PutPolicy(t.Context(), "odd", []byte(everything)))
	must(t, table.CreateUser(t.Context(), iam.User{Name: "carol", Policies: []string{"odd"}}))
	must(t, table.CreateGroup(t.Context(), iam.Group{Name: "staff"}))
	_, err := table.CreateKey(t.Context(), iam.AccessKey{ID: "alice-all", User: "carol"})
	must(t, err)
	im := read(t)
	im.Replace = true
	want(t, into(t, im, table, iam.LeftOut),
		"policy odd", "group staff", "user a%2Fb%23c", "user carol", "user dave", "key a/b#c", "key carol", "key dave", "key alice-all")
}

func TestWrongRootUser(t *testing.T) {
	for name, warned := range map[string]bool{"rootuser": false, "minioadmin": true} {
		im, err := Read(exported(t), Options{RootUser: name})
		must(t, err)
		notes := im.Users[slices.IndexFunc(im.Users, func(u iam.ImportedUser) bool { return u.Name == name })].Notes
		if strings.Contains(strings.Join(notes, " "), "MINIO_ROOT_USER") != warned {
			t.Errorf("the notes on %s are %q", name, notes)
		}
	}
}

// A key with a policy of its own gets the rights of its user in no way.
func TestLimitedKey(t *testing.T) {
	r := records{}
	table := open(t, r)
	im := read(t)
	limited := slices.IndexFunc(im.Keys, func(k iam.ImportedKey) bool { return k.ID == "alice-get" })
	im.Keys[limited].Policy = []byte(`{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::team/a/*"}}`)
	into(t, im, table, "")
	_, who, err := table.Key("alice-get")
	must(t, err)
	for prefix, want := range map[string]bool{"team/": true, "team/a/": true, "team/b/": false, "home/": false} {
		if _, possible := who.Reaches(prefix, nil); possible != want {
			t.Errorf("the way to %s is shown: %v", prefix, possible)
		}
	}
	if _, err := table.Issue(iam.SessionRequest{Name: "alice", By: who, Life: time.Hour}); !errors.Is(err, fsapi.Access) {
		t.Errorf("temporary credentials: %v", err)
	}
	if _, err := table.ByOrigin(who.Origin()); !errors.Is(err, fsapi.Unauthorized) {
		t.Errorf("its links would be those of its user: %v", err)
	}
	must(t, table.DisableKey(t.Context(), "alice-get", false))
	if r["iam/key/alice-get"] != nil {
		t.Error("an earlier release finds the key, and would ignore its policy")
	}
	// An earlier release deletes the user, and makes another of that name.
	r["iam/user/alice"] = []byte(`{"name":"alice","policies":["admin"],"created":"2027-02-01T00:00:00Z"}`)
	if _, _, err := open(t, r).Key("alice-get"); !errors.Is(err, fsapi.Unauthorized) {
		t.Errorf("the key of an earlier alice: %v", err)
	}
	must(t, table.DeleteKey(t.Context(), "alice-get"))
	if r["iam/limited-key/alice-get"] != nil {
		t.Error("the deleted key is still stored")
	}
}

func TestTranslate(t *testing.T) {
	const all = `{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::*"},`
	for _, c := range []struct{ statements, allowed, refused string }{
		{`{"Effect":"Allow","Action":"*","Resource":"*"}`, "s3:PutObject b/k", "strake:Administrate "},
		{`{"Effect":"Allow","NotAction":"s3:DeleteObject","Resource":"*"}`, "s3:PutObject b/k", "strake:Administrate "},
		{`{"Effect":"Allow","NotAction":"s3:DeleteObject","Resource":"*"}`, "s3:GetObjectVersion b/k", "s3:DeleteObjectVersion b/k"},
		{`{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::b/${aws:userid}/*"}`, "s3:PutObject b/ann/k", "s3:PutObjectAcl b/ann/k"},
		{`{"Effect":"Allow","Action":"s3:*","Resource":["arn:aws:s3:::a/*","arn:aws:s3:::*-logs/*"]}`, "s3:ListBucket a", "s3:GetObject b/x-logs"},
		{`{"Effect":"Allow","Action":"s3:*","Resource":["arn:aws:s3:::a","arn:aws:s3:::*-logs"]}`, "s3:ListAllMyBuckets ", "s3:DeleteBucket x-logs"},
		{`{"Effect":"Allow","Action":"s3:*","NotResource":"arn:aws:s3:::b/*"}`, "s3:ListBucket a", "s3:ListBucket b"},
		{`{"Effect":"Allow","Action":"s3:*","Resource":["arn:aws:s3:::a/*","arn:aws:s3:::b/${jwt:sub}/*"]}`, "s3:GetObject a/k", "s3:GetObject b/x/k"},
		{`{"Effect":"Allow","Action":"s3:*","Resource":"*","Condition":{"StringNotEquals":{"jwt:groups":"x"}}}`, "", "s3:GetObject b/k"},
		{all + `{"Effect":"Deny","Action":"s3:*","Resource":"arn:aws:s3:::b/*"}`, "s3:DeleteBucket a", "s3:DeleteBucket b"},
		{all + `{"Effect":"Deny","Action":"s3:*","Resource":"arn:aws:s3:::b/${ldap:username}/*"}`, "s3:GetObject b/k", "s3:GetObject b/x/k"},
		{all + `{"Effect":"Deny","Action":"s3:PutObject","Resource":"*","Condition":{"StringEquals":{"aws:groups":"x"}}}`, "s3:GetObject b/k", "s3:PutObject b/k"},
		{all + `{"Effect":"Deny","Action":"s3:PutBucketPolicy","Resource":"arn:aws:s3:::b"}`, "s3:PutObjectAcl a/k", "s3:PutObjectAcl b/k"},
		{all + `{"Effect":"Deny","Action":"s3:DeleteBucketCors","Resource":"*"}`, "s3:GetBucketCORS b", "s3:PutBucketCORS b"},
		{all + `{"Effect":"Deny","Action":"s3:DeleteObjectVersion","Resource":"*"}`, "s3:DeleteObject b/k", "s3:DeleteObjectVersion b/k"},
		{all + `{"Effect":"Deny","NotAction":"s3:GetObject","Resource":"*"}`, "s3:GetObjectVersion b/k", "s3:PutObject b/k"},
	} {
		text, remarks := translate([]byte(`{"Statement":[` + c.statements + `]}`))
		who, err := (&iam.Portable{Name: "ann", Policies: [][]byte{text}}).Identity()
		if err != nil {
			t.Fatalf("%s: %v, %+v", c.statements, err, remarks)
		}
		for request, want := range map[string]bool{c.allowed: true, c.refused: false} {
			if action, resource, ok := strings.Cut(request, " "); ok && may(who, action, resource) != want {
				t.Errorf("%s: %s is not %v in %s", c.statements, request, want, text)
			}
		}
	}
}

func FuzzRead(f *testing.F) {
	whole := exported(f)
	f.Add(whole, []byte(everything))
	f.Add(whole[:len(whole)/2], []byte(`{"Statement":[{"Effect":"Deny","NotAction":"*","NotResource":"${"}]}`))
	f.Fuzz(func(t *testing.T, file, policy []byte) {
		if _, err := Read(file, Options{}); err != nil && !errors.Is(err, fsapi.Invalid) {
			t.Error(err)
		}
		text, _ := translate(policy)
		if who, err := (&iam.Portable{Name: "ann", Policies: [][]byte{text}}).Identity(); err == nil && may(who, iam.Administrate, "") {
			t.Errorf("%s makes an administrator", policy)
		}
	})
}
