package s3

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/client/s3migrate"
	"github.com/strakefs/strake/internal/vfs"
)

// migration copies the bucket box from one door to another. Both are reached through filters.
type migration struct {
	t              *testing.T
	from, to       *rig
	fromURL, toURL string
	key            iam.AccessKey
	// A filter gets each request, and returns true if it has answered it.
	fromFilter, toFilter atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
	findings             []string
}

func newMigration(t *testing.T) *migration {
	m := &migration{t: t, from: newUnversionedRig(t).rig, to: newUnversionedRig(t).rig}
	serve := func(r *rig, filter *atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]) string {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if r == m.from && req.Method != http.MethodGet && req.Method != http.MethodHead {
				t.Errorf("the source gets %s %s", req.Method, req.URL)
			}
			if f := filter.Load(); f == nil || !(*f)(w, req) {
				r.door.ServeHTTP(w, req)
			}
		}))
		s.Config.MaxHeaderValueCount = 1000 // for TestLargeMetadata
		s.Start()
		t.Cleanup(s.Close)
		return s.URL
	}
	m.fromURL, m.toURL, m.key = serve(m.from, &m.fromFilter), serve(m.to, &m.toFilter), m.to.admin
	return m
}

func (m *migration) try(o s3migrate.Options) (*s3migrate.Run, error) {
	m.findings = nil
	o.Source = s3migrate.Server{URL: m.fromURL, AccessKey: m.from.admin.ID, SecretKey: m.from.admin.Secret}
	o.Workers, o.PageSize, o.Pause = 3, 3, time.Microsecond
	o.Report = func(f s3migrate.Finding) {
		m.findings = append(m.findings, fmt.Sprint(f.Failed, " ", f.Key, ": ", f.Text))
	}
	run, err := s3migrate.Open(m.t.Context(), o)
	must(m.t, err)
	defer run.Close()
	return run, run.Do(m.t.Context(), s3migrate.Server{URL: m.toURL, AccessKey: m.key.ID, SecretKey: m.key.Secret})
}

// run migrates, and wants so many failures, and findings with these words.
func (m *migration) run(o s3migrate.Options, failed int64, words ...string) *s3migrate.Run {
	m.t.Helper()
	run, err := m.try(o)
	must(m.t, err)
	all := strings.Join(m.findings, "\n")
	if run.Failed.Load() != failed || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(all, w) }) {
		m.t.Fatalf("want %d failures and %q, got:\n%s", failed, words, all)
	}
	return run
}

func (m *migration) equal() {
	m.t.Helper()
	if diff := cmp.Diff(m.from.everything(), m.to.everything()); diff != "" {
		m.t.Fatal(diff)
	}
}

// everything describes all versions of box, in their order.
func (r *rig) everything() (lines []string) {
	r.t.Helper()
	l, err := r.ListObjectVersions(r.t.Context(), &s3.ListObjectVersionsInput{Bucket: aws.String("box")})
	must(r.t, err)
	for _, d := range l.DeleteMarkers {
		lines = append(lines, fmt.Sprint("marker ", *d.Key, *d.VersionId, *d.IsLatest, d.LastModified))
	}
	for _, v := range l.Versions {
		o, err := r.GetObject(r.t.Context(), &s3.GetObjectInput{Bucket: aws.String("box"), Key: v.Key, VersionId: v.VersionId, ChecksumMode: types.ChecksumModeEnabled})
		must(r.t, err)
		body, err := io.ReadAll(o.Body)
		must(r.t, err)
		tags, err := r.GetObjectTagging(r.t.Context(), &s3.GetObjectTaggingInput{Bucket: aws.String("box"), Key: v.Key, VersionId: v.VersionId})
		must(r.t, err)
		line := fmt.Sprintln(*v.Key, *v.VersionId, *v.IsLatest, *v.ETag, md5.Sum(body), *o.ContentType, o.Metadata, aws.ToString(o.ChecksumCRC32))
		for _, tag := range tags.TagSet {
			line += *tag.Key + "=" + *tag.Value
		}
		if !strings.HasSuffix(*v.Key, "/") {
			line += v.LastModified.String()
		}
		lines = append(lines, line)
	}
	return lines
}

func (r *rig) drop(key string, version *string) *string {
	out, err := r.DeleteObject(r.t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("box"), Key: &key, VersionId: version})
	must(r.t, err)
	return out.VersionId
}

func (r *rig) setTag(key, value string) {
	_, err := r.PutObjectTagging(r.t.Context(), &s3.PutObjectTaggingInput{Bucket: aws.String("box"), Key: &key, Tagging: &types.Tagging{TagSet: []types.Tag{{Key: aws.String("k"), Value: &value}}}})
	must(r.t, err)
}

func TestImportCatchesUp(t *testing.T) {
	m := newMigration(t)
	from := m.from
	for _, key := range []string{"a", "a/b", "a-b", "dir/", "odd //../+ %ü", strings.Repeat("long", 100), "nulls", "tagged"} {
		from.put(key, strings.Repeat("x", len(key)-len("dir/")*countTrue(key == "dir/")))
	}
	if run := m.run(s3migrate.Options{DryRun: true}, 0); run.Versions.Load() != 8 || len(m.to.everything()) != 0 {
		t.Fatalf("a dry run counts %d versions, and leaves %q", run.Versions.Load(), m.to.everything())
	}
	m.run(s3migrate.Options{}, 0)
	m.equal()

	from.put("a", "replaced")
	from.drop("a-b", nil)
	from.setTag("tagged", "1 + 1")
	m.run(s3migrate.Options{Verify: true}, 0)
	m.equal()

	from.versioning("Enabled")
	second := from.put("nulls", "2").VersionId
	marker := from.drop("a/b", nil)
	from.put("dir/", "now a file")
	from.drop("never", nil)
	from.put("large", strings.Repeat("x", maxSmallPutBytes+1))
	m.run(s3migrate.Options{}, 0)
	m.equal()

	from.put("nulls", "3")
	from.versioning("Suspended")
	from.put("nulls", "4")
	from.drop("a", nil)
	from.drop("nulls", second)
	from.drop("a/b", marker)
	m.run(s3migrate.Options{}, 0)
	m.equal()

	from.versioning("Enabled")
	middle := from.put("nulls", "5").VersionId
	from.put("nulls", "6")
	m.run(s3migrate.Options{}, 0)
	m.to.drop("nulls", middle)
	m.run(s3migrate.Options{}, 0, "probably deleted in Strake")
	m.equal()
	if run := m.run(s3migrate.Options{}, 0); run.Versions.Load()+run.Markers.Load()+run.Updated.Load()+run.Deleted.Load() != 0 {
		t.Fatal("a run without changes at the source changes something")
	}
}

func TestImportKeepsWhatClientsWrote(t *testing.T) {
	m := newMigration(t)
	for _, key := range []string{"both", "deleted", "tagged", "mounted"} {
		m.from.put(key, "source")
	}
	m.run(s3migrate.Options{}, 0)
	for _, key := range []string{"both", "deleted", "own"} {
		m.to.put(key, "client")
	}
	_, err := m.to.fs.Batch(t.Context(), m.to.door.serverCred, []vfs.Op{{Kind: vfs.OpPut, Path: "/box/mounted", Data: []byte("client")}})
	must(t, err)
	m.to.setTag("tagged", "client")
	m.from.setTag("tagged", "source")
	m.from.drop("deleted", nil)
	before := m.to.everything()
	m.run(s3migrate.Options{}, 2, "true both: it was written in Strake", "true mounted: ", "false tagged: version null keeps the tags")
	if diff := cmp.Diff(before, m.to.everything()); diff != "" {
		t.Fatal(diff)
	}
	m.run(s3migrate.Options{Overwrite: true}, 0)
	if got := m.to.get("both") + m.to.get("mounted") + m.to.get("own") + m.to.get("deleted"); got != "sourcesourceclientclient" {
		t.Fatal(got)
	}

	// A client writes between the comparison and the import.
	m.from.put("both", "source 2")
	var once atomic.Bool
	overtake := func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPost && r.URL.Path == "/box/both" && !once.Swap(true) {
			m.to.put("both", "client")
		}
		return false
	}
	m.toFilter.Store(&overtake)
	m.run(s3migrate.Options{}, 1, "true both: it was written in Strake")

	for _, key := range []string{"both", "tagged", "mounted"} {
		m.from.drop(key, nil)
	}
	m.run(s3migrate.Options{}, 1, "empty at the source")
	if got := m.to.get("both") + m.to.get("tagged"); got != "clientsource" {
		t.Fatal(got)
	}
}

// A directory of Strake may have the name of a bucket of the source by chance.
func TestImportNeitherOpensNorExpiresOtherFiles(t *testing.T) {
	m := newMigration(t)
	m.from.put("dir/public", "x")
	m.to.put("private", "x")
	for path, doc := range map[string]string{
		"/box?policy":    `{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/*"}]}`,
		"/box?lifecycle": `<LifecycleConfiguration><Rule><ID>r</ID><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>`,
	} {
		if status, text := m.from.asAdmin("PUT", path, doc); status/100 != 2 {
			t.Fatal(path, status, text)
		}
	}
	for _, overwrite := range []bool{false, true} {
		m.run(s3migrate.Options{Overwrite: overwrite}, 2, "setting policy: it would also apply", "setting lifecycle: it would also apply")
	}
	for _, path := range []string{"/box?policy", "/box?lifecycle"} {
		if status, text := m.to.asAdmin("GET", path, ""); status != http.StatusNotFound {
			t.Fatal(path, status, text)
		}
	}
	m.to.drop("private", nil)
	m.run(s3migrate.Options{}, 0)
}

// damaged changes the first byte that is written.
type damaged struct {
	http.ResponseWriter
	by byte
}

func (d *damaged) Write(p []byte) (int, error) {
	p = bytes.Clone(p)
	p[0], d.by = p[0]+d.by, 0
	return d.ResponseWriter.Write(p)
}

func TestImportChecksAndResumes(t *testing.T) {
	m := newMigration(t)
	m.from.versioning("Enabled")
	for i := range 6 {
		m.from.put(fmt.Sprint("key", i%2), fmt.Sprint("content", i))
	}
	_, err := m.from.PutBucketLifecycleConfiguration(t.Context(), &s3.PutBucketLifecycleConfigurationInput{
		Bucket: aws.String("box"), LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{
			{ID: aws.String("r"), Status: "Enabled", Filter: &types.LifecycleRuleFilter{}, Expiration: &types.LifecycleExpiration{Days: aws.Int32(1)}},
		}},
	})
	must(t, err)
	var reads atomic.Int32
	garble := func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet || r.URL.Path != "/box/key1" || r.URL.Query().Has("tagging") {
			return false
		}
		m.from.door.ServeHTTP(&damaged{w, byte(reads.Add(1))}, r)
		return true
	}
	m.fromFilter.Store(&garble)
	m.run(s3migrate.Options{}, 2, "true key1: ", "setting lifecycle: it waits")
	if got := m.to.everything(); len(got) != 3 {
		t.Fatalf("damaged content was stored: %q", got)
	}
	m.fromFilter.Store(nil)
	m.run(s3migrate.Options{}, 0)
	m.equal()

	// The server stores a version, and dies before it answers.
	m.from.put("key0", "more")
	m.from.put("key0", "and more")
	var dead atomic.Bool
	die := func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/box/key0" && !dead.Swap(true) {
			m.to.door.ServeHTTP(httptest.NewRecorder(), r)
		}
		if dead.Load() {
			panic(http.ErrAbortHandler)
		}
		return false
	}
	m.toFilter.Store(&die)
	if _, err := m.try(s3migrate.Options{}); err == nil {
		t.Fatal("the run succeeds without its server")
	}
	m.toFilter.Store(nil)
	m.to.clock.SetOffset(72 * time.Hour)
	applyLifecycles(t.Context(), m.to.door, nil) // which waits
	m.to.clock.SetOffset(0)
	if run := m.run(s3migrate.Options{}, 0); run.Versions.Load() != 1 {
		t.Fatalf("%d versions were copied again", run.Versions.Load())
	}
	m.equal()
	m.to.clock.SetOffset(72 * time.Hour)
	applyLifecycles(t.Context(), m.to.door, nil)
	m.to.clock.SetOffset(0)
	_, err = m.to.GetObject(t.Context(), &s3.GetObjectInput{Bucket: aws.String("box"), Key: aws.String("key0")})
	refused(t, err, "NoSuchKey")
}

func TestImportRefusals(t *testing.T) {
	m := newMigration(t)
	key := make([]byte, 32)
	sum := md5.Sum(key)
	_, err := m.from.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: aws.String("box"), Key: aws.String("secret"), Body: strings.NewReader("x"), SSECustomerAlgorithm: aws.String("AES256"),
		SSECustomerKey: aws.String(base64.StdEncoding.EncodeToString(key)), SSECustomerKeyMD5: aws.String(base64.StdEncoding.EncodeToString(sum[:])),
	})
	must(t, err)
	m.from.put("plain", "x")
	m.key = m.to.user("writer", "readwrite")
	m.run(s3migrate.Options{}, 1, "Only an administrator")
	m.key = m.to.admin
	m.run(s3migrate.Options{}, 1, "true secret: version null: it cannot be read without its customer key")
	if m.to.get("plain") != "x" {
		t.Fatal("the other object is missing")
	}
}

func TestImportReportsEventHolds(t *testing.T) {
	m := newMigration(t)
	m.from.versioning("Enabled")
	id := *m.from.put("held", "x").VersionId
	source := func(w http.ResponseWriter, r *http.Request) bool {
		switch query := r.URL.Query(); {
		case query.Has("object-lock"):
			io.WriteString(w, `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>
				<Mode>COMPLIANCE</Mode><Years>7</Years><DefaultEventHold><Years>7</Years></DefaultEventHold>
				</DefaultRetention></Rule></ObjectLockConfiguration>`)
		case query.Has("retention"):
			io.WriteString(w, "<Retention><Mode>COMPLIANCE</Mode><EventHold>ON</EventHold></Retention>")
		case query.Has("legal-hold"):
			io.WriteString(w, "<LegalHold><Status>OFF</Status></LegalHold>")
		default:
			return false
		}
		return true
	}
	m.fromFilter.Store(&source)
	m.run(s3migrate.Options{}, 2, "its event hold becomes a legal hold", "its default event hold is not carried")
	if status, text := m.to.asAdmin("DELETE", "/box/held?versionId="+id, ""); status != http.StatusForbidden {
		t.Errorf("deleting the held version: %d %s", status, text)
	}
	if _, text := m.to.asAdmin("GET", "/box?object-lock", ""); !strings.Contains(text, "<Years>7<") {
		t.Errorf("the default retention is lost: %s", text)
	}
}
