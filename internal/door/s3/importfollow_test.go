package s3

import (
	"crypto/md5"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client/s3migrate"
	"github.com/strakefs/strake/test/servers"
)

const (
	allowAll      = `{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/*"}`
	denyOne       = `{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/denied"}`
	expireInAYear = `<LifecycleConfiguration><Rule><ID>r</ID><Filter/><Status>Enabled</Status><Expiration><Days>365</Days></Expiration></Rule></LifecycleConfiguration>`
)

// wantClass sends a request as the administrator, and wants this class of status, such as 2.
func (r *rig) wantClass(class int, method, path, body string) string {
	r.t.Helper()
	status, text := r.asAdmin(method, path, body)
	if status/100 != class {
		r.t.Fatal(method, path, status, text)
	}
	return text
}

func (m *migration) public(key string) bool {
	resp, err := http.Get(m.toURL + "/box/" + key)
	if err != nil {
		m.t.Error(err)
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

func TestImportFollowsRemovedSettings(t *testing.T) {
	m := newMigration(t)
	m.from.put("a", "x")
	settings := map[string]string{
		"policy":    `{"Statement":[` + allowAll + `]}`,
		"lifecycle": expireInAYear,
		"tagging":   `<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>`,
		"cors":      `<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>`,
		"website":   `<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>`,
	}
	for name, doc := range settings {
		m.from.wantClass(2, "PUT", "/box?"+name, doc)
	}
	m.run(s3migrate.Options{}, 0)
	for name := range settings {
		m.to.wantClass(2, "GET", "/box?"+name, "")
		m.from.wantClass(2, "DELETE", "/box?"+name, "")
	}
	m.from.put("private", "x")
	early := func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/box/private" && m.public("a") {
			t.Error("a private object is copied under the earlier public policy")
		}
		return false
	}
	m.toFilter.Store(&early)
	m.run(s3migrate.Options{Verify: true}, 0)
	for name := range settings {
		m.to.wantClass(4, "GET", "/box?"+name, "")
	}
}

func TestImportFollowsRemovedNotification(t *testing.T) {
	m := newMigration(t)
	m.from.door.opts.Webhooks = map[string]Webhook{"index": {URL: "http://127.0.0.1:1"}}
	m.to.door.opts.Webhooks = m.from.door.opts.Webhooks
	for _, queue := range []string{"<QueueConfiguration><Queue>arn:minio:sqs::index:webhook</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration>", "", ""} {
		m.from.wantClass(2, "PUT", "/box?notification", "<NotificationConfiguration>"+queue+"</NotificationConfiguration>")
		m.run(s3migrate.Options{Verify: true}, 0)
		if got := m.to.wantClass(2, "GET", "/box?notification", ""); strings.Contains(got, "index") != (queue != "") {
			t.Fatalf("after %q Strake has %s", queue, got)
		}
	}
}

func TestImportEndsSettingsThatItCannotUpdate(t *testing.T) {
	m := newMigration(t)
	m.from.put("a", "x")
	m.from.wantClass(2, "PUT", "/box?policy", `{"Statement":[`+allowAll+`]}`)
	m.from.wantClass(2, "PUT", "/box?lifecycle", expireInAYear)
	m.run(s3migrate.Options{}, 0)
	foreign := func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case r.URL.Query().Has("policy"):
			w.Write([]byte(`{"Statement":[{"Effect":"Perhaps"}]}`))
		case r.URL.Query().Has("lifecycle"):
			w.Write([]byte(strings.Replace(expireInAYear, "365", "never", 1)))
		default:
			return false
		}
		return true
	}
	m.fromFilter.Store(&foreign)
	m.run(s3migrate.Options{}, 2, "setting policy", "earlier lifecycle no longer applies")
	m.to.wantClass(4, "GET", "/box?policy", "")
	m.to.wantClass(4, "GET", "/box?lifecycle", "")
	m.fromFilter.Store(nil)
	if m.run(s3migrate.Options{}, 0); !m.public("a") {
		t.Fatal("the policy does not come back")
	}
}

func TestImportOfDeletedBucket(t *testing.T) {
	for _, own := range []bool{false, true} {
		m := newMigration(t)
		m.to.wantClass(2, "DELETE", "/box", "")
		m.to.wantClass(2, "PUT", "/ours", "")
		m.from.put("a", "x")
		m.from.wantClass(2, "PUT", "/box?policy", `{"Statement":[`+allowAll+","+denyOne+`]}`)
		m.from.wantClass(2, "PUT", "/box?lifecycle", expireInAYear)
		m.run(s3migrate.Options{}, 0)
		if own {
			m.to.put("own", "client")
		}
		m.from.drop("a", nil)
		m.from.wantClass(2, "DELETE", "/box", "")

		if m.run(s3migrate.Options{DryRun: true, Delete: true, Buckets: []string{"box"}}, 0); !m.public("a") {
			t.Fatal("a dry run changes the bucket")
		}
		m.run(s3migrate.Options{}, 0, "deleted at the source")
		if m.public("a") || m.to.get("a") != "x" || !strings.Contains(m.to.wantClass(2, "GET", "/box?policy", ""), "Deny") {
			t.Fatal("the bucket is still public, or has lost its object or what its policy denies")
		}
		m.run(s3migrate.Options{Verify: true}, 1, "true : the bucket was deleted at the source")
		m.run(s3migrate.Options{Verify: true, Buckets: []string{"box"}}, 1, "deleted at the source")
		if _, err := m.try(s3migrate.Options{Delete: true, Buckets: []string{"ours"}}); err == nil || !strings.Contains(err.Error(), "NoSuchBucket") {
			t.Fatal("a bucket that the source never had:", err)
		}

		m.run(s3migrate.Options{Delete: true}, 1, "no bucket at all")
		m.to.wantClass(2, "HEAD", "/box/a", "")
		m.from.wantClass(2, "PUT", "/other", "")
		m.run(s3migrate.Options{Delete: true}, 1, "another server at this address")
		m.to.wantClass(2, "HEAD", "/box/a", "")
		m.run(s3migrate.Options{Delete: true, Verify: true, Buckets: []string{"box"}}, 0)
		m.to.wantClass(2, "HEAD", "/ours", "")
		if own {
			m.to.wantClass(2, "HEAD", "/box/own", "")
			m.to.wantClass(4, "HEAD", "/box/a", "")
			m.to.wantClass(4, "GET", "/box?lifecycle", "")
		} else {
			m.to.wantClass(4, "HEAD", "/box", "")
		}
		if m.run(s3migrate.Options{Verify: true}, 0); len(m.findings) > 1 {
			t.Fatal("more than the note on access control lists:", m.findings)
		}
	}
}

// A source that only stops listing a bucket has not deleted it.
func TestImportKeepsUnlistedBucket(t *testing.T) {
	m := newMigration(t)
	m.from.put("a", "x")
	m.run(s3migrate.Options{}, 0)
	refuse := func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/" {
			servers.Refuse(w, http.StatusForbidden, "AccessDenied", "no")
			return true
		}
		w.Write([]byte("<ListAllMyBucketsResult/>"))
		return true
	}
	m.fromFilter.Store(&refuse)
	m.run(s3migrate.Options{Delete: true}, 1, "does not confirm")
	m.to.wantClass(2, "HEAD", "/box/a", "")
}

func TestImportOfBucketThatWasMadeAgain(t *testing.T) {
	m := newMigration(t)
	m.from.versioning("Enabled")
	old := m.from.put("a", "old").VersionId
	m.run(s3migrate.Options{}, 0)
	m.from.drop("a", old)
	m.from.wantClass(2, "DELETE", "/box", "")
	m.from.wantClass(2, "PUT", "/box", "")
	m.from.put("a", "new")
	m.run(s3migrate.Options{Delete: true}, 1, "another bucket of this name")
	if got := m.to.get("a"); got != "old" {
		t.Fatal(got)
	}
	m.run(s3migrate.Options{Delete: true, Buckets: []string{"box"}}, 0)
	for range 2 {
		m.run(s3migrate.Options{Verify: true}, 0)
	}
	m.equal()
	if got := m.to.wantClass(2, "GET", "/box?versioning", ""); !strings.Contains(got, "Suspended") {
		t.Fatal(got)
	}
}

func TestImportVerifiesBothWays(t *testing.T) {
	m := newMigration(t)
	m.from.versioning("Enabled")
	m.from.put("tagged", "x")
	m.from.put("written", "1")
	deleted := m.from.put("written", "2").VersionId
	m.run(s3migrate.Options{}, 0)
	m.to.put("own", "x")
	m.to.put("written", "3")
	m.to.wantClass(2, "PUT", "/box?lifecycle", expireInAYear)
	m.run(s3migrate.Options{Verify: true}, 0, "false own: only Strake has", "was written in Strake", "only Strake has the setting lifecycle")

	m.to.setTag("tagged", "client")
	m.from.drop("written", deleted)
	m.run(s3migrate.Options{}, 0)
	m.run(s3migrate.Options{Verify: true}, 2, "true tagged: ", "true written: version "+*deleted+" stays in Strake")
}

// A server may call itself MinIO, and still not count tags in a HEAD.
func TestImportIgnoresServerHeader(t *testing.T) {
	m := newMigration(t)
	m.from.put("a", "x")
	m.from.setTag("a", "1")
	pose := func(w http.ResponseWriter, r *http.Request) bool {
		m.from.door.ServeHTTP(posing{w}, r)
		return true
	}
	m.fromFilter.Store(&pose)
	m.run(s3migrate.Options{}, 0)
	m.equal()
}

type posing struct{ http.ResponseWriter }

func (p posing) WriteHeader(status int) {
	p.Header().Set("Server", "MinIO")
	p.Header().Del("X-Amz-Tagging-Count")
	p.ResponseWriter.WriteHeader(status)
}

// SeaweedFS lists an object "a" as "a/" once there is an "a/b", and lists "m/x" before "m-".
func TestImportFromDirectories(t *testing.T) {
	m := newMigration(t)
	for _, key := range []string{"a", "a/b", "m-", "m/1", "m/2", "m/3", "m/4"} {
		m.from.put(key, key)
	}
	quirks := func(w http.ResponseWriter, r *http.Request) bool {
		q := r.URL.Query()
		if r.Method == http.MethodHead && r.URL.Path == "/box/a" {
			w.Header().Set("X-Amz-Request-Id", "1")
			w.WriteHeader(http.StatusNotFound)
			return true
		} else if !q.Has("list-type") {
			return false
		}
		keys := slices.DeleteFunc([]string{"a/", "a/b", "m/1", "m/2", "m/3", "m/4", "m-"}, func(key string) bool { return !strings.HasPrefix(key, q.Get("prefix")) })
		at, _ := strconv.Atoi(q.Get("continuation-token"))
		fmt.Fprintf(w, "<ListBucketResult><IsTruncated>%v</IsTruncated><NextContinuationToken>%d</NextContinuationToken>", at+1 < len(keys), at+1)
		for _, key := range keys[at:min(at+1, len(keys))] {
			fmt.Fprintf(w, "<Contents><Key>%s</Key><ETag>%x</ETag><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>", key, md5.Sum([]byte(strings.TrimSuffix(key, "/"))))
		}
		fmt.Fprint(w, "</ListBucketResult>")
		return true
	}
	m.fromFilter.Store(&quirks)
	for _, copied := range []int64{7, 0} {
		if run := m.run(s3migrate.Options{Verify: true}, 0); run.Versions.Load() != copied || run.Verified.Load() != 7 || m.to.get("a") != "a" {
			t.Fatalf("copied %d and verified %d versions", run.Versions.Load(), run.Verified.Load())
		}
	}
}

// reach makes a door the source, under a new address.
func (m *migration) reach(r *rig) {
	s := httptest.NewServer(r.door)
	m.t.Cleanup(s.Close)
	m.from, m.fromURL = r, s.URL
}

// It would verify against itself, and call the source erasable.
func TestImportRefusesItself(t *testing.T) {
	m := newMigration(t)
	m.reach(m.to)
	if _, err := m.try(s3migrate.Options{Verify: true}); err == nil || !strings.Contains(err.Error(), "itself") {
		t.Fatal(err)
	}
}

func TestImportFromTwoSources(t *testing.T) {
	m := newMigration(t)
	m.from.put("first", "x")
	m.from.wantClass(2, "PUT", "/only-first", "")
	m.from.wantClass(2, "PUT", "/box?policy", `{"Statement":[`+allowAll+`]}`)
	m.from.wantClass(2, "PUT", "/box?lifecycle", expireInAYear)
	m.run(s3migrate.Options{}, 0)
	m.reach(m.from)
	m.from.wantClass(2, "PUT", "/box?policy", `{"Statement":[`+denyOne+`]}`)
	if m.run(s3migrate.Options{}, 0); m.public("first") {
		t.Fatal("the same bucket is not followed under another address")
	}

	m.reach(newUnversionedRig(t).rig)
	m.from.put("second", "x")
	m.from.wantClass(2, "PUT", "/box?policy", `{"Statement":[`+allowAll+`]}`)
	m.from.wantClass(2, "PUT", "/box?lifecycle", strings.Replace(expireInAYear, "365", "1", 1))
	m.run(s3migrate.Options{Delete: true}, 2, "another bucket of this name", "it came from 127.0.0.1")
	m.to.expireAfter(5)
	m.to.wantClass(2, "HEAD", "/only-first", "")
	if m.to.wantClass(2, "HEAD", "/box/first", ""); m.public("first") {
		t.Fatal("the second source's policy opens the objects of the first")
	}
}

// Each tenant of Ceph has its own names of buckets, and one tunnel may lead to several servers in turn.
func TestImportKeepsBucketOfAnotherKey(t *testing.T) {
	m := newMigration(t)
	m.from.wantClass(2, "PUT", "/first", "")
	m.run(s3migrate.Options{}, 0)
	m.from = newUnversionedRig(t).rig
	tenant := func(w http.ResponseWriter, r *http.Request) bool { m.from.door.ServeHTTP(w, r); return true }
	lesser := func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/first" {
			return tenant(w, r)
		}
		servers.Refuse(w, http.StatusForbidden, "AccessDenied", "no")
		return true
	}
	m.fromFilter.Store(&lesser)
	m.run(s3migrate.Options{Delete: true}, 0, "may not read it")
	m.run(s3migrate.Options{Verify: true}, 1, "may not read it")
	m.fromFilter.Store(&tenant)
	m.run(s3migrate.Options{Delete: true}, 1, "another access key")
	m.to.wantClass(2, "HEAD", "/first", "")
	m.run(s3migrate.Options{Delete: true, Buckets: []string{"first"}}, 0)
	m.to.wantClass(4, "HEAD", "/first", "")
}

func TestImportNamesMetadataThatIsNotUTF8(t *testing.T) {
	m := newMigration(t)
	m.from.put("a", "x")
	latin1 := func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("X-Amz-Meta-Name", "M\xfcller")
		return false
	}
	m.fromFilter.Store(&latin1)
	m.run(s3migrate.Options{}, 0, "not UTF-8")
	m.run(s3migrate.Options{Verify: true}, 1, "X-Amz-Meta-Name")
}

func TestImportEndsWithItsAccessKey(t *testing.T) {
	m := newMigration(t)
	for i := range 10 {
		m.from.put(strconv.Itoa(i), "x")
	}
	end := func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, "/box/") {
			if err := m.to.users.DisableKey(t.Context(), m.key.ID, true); err != nil {
				t.Error(err)
			}
		}
		return false
	}
	m.toFilter.Store(&end)
	m.run(s3migrate.Options{}, 1, "the bucket is not complete", "InvalidAccessKeyId")
}
