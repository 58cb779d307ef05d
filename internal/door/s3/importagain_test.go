package s3

import (
	"crypto/md5"
	"encoding/base64"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/client/s3migrate"
)

func TestImportNoticesDeletionsInStrake(t *testing.T) {
	m := newMigration(t)
	m.from.put("deleted", "x")
	m.from.put("stays", "x")
	m.run(s3migrate.Options{}, 0)
	m.to.drop("deleted", nil)
	keep := func() bool { return true }
	m.run(s3migrate.Options{KeepDeleted: keep}, 0, "false deleted: ", "it is not copied")
	m.run(s3migrate.Options{KeepDeleted: keep, Verify: true}, 1, "true deleted: ")
	m.to.wantClass(4, "HEAD", "/box/deleted", "")
	m.run(s3migrate.Options{}, 0, "false deleted: ", "it is copied again")
	m.equal()
}

func TestImportServesNoOlderVersionForSSEC(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		m := newMigration(t)
		if versioned {
			m.from.versioning("Enabled")
		}
		old := m.from.put("secret", "old").VersionId
		m.run(s3migrate.Options{}, 0)
		key := make([]byte, 32)
		sum := md5.Sum(key)
		_, err := m.from.PutObject(t.Context(), &s3.PutObjectInput{
			Bucket: aws.String("box"), Key: aws.String("secret"), Body: strings.NewReader("new"), SSECustomerAlgorithm: aws.String("AES256"),
			SSECustomerKey: aws.String(base64.StdEncoding.EncodeToString(key)), SSECustomerKeyMD5: aws.String(base64.StdEncoding.EncodeToString(sum[:])),
		})
		must(t, err)
		for range 2 {
			m.run(s3migrate.Options{Verify: true}, 1, "customer key")
			m.to.wantClass(4, "GET", "/box/secret", "")
		}
		if versioned {
			m.to.wantClass(2, "GET", "/box/secret?versionId="+*old, "")
		}
		m.to.put("secret", "copied by hand")
		if m.run(s3migrate.Options{Overwrite: true}, 1, "customer key"); m.to.get("secret") != "copied by hand" {
			t.Error("the object that a client copied is hidden")
		}
	}
}

// A source is recognized by its other buckets. A new creation date alone does not make it another.
func TestImportRecognizesItsSource(t *testing.T) {
	m := newMigration(t)
	m.from.put("a", "x")
	m.from.wantClass(2, "PUT", "/second", "")
	m.run(s3migrate.Options{}, 0)
	m.from.wantClass(2, "DELETE", "/second", "")
	m.run(s3migrate.Options{Delete: true}, 0)
	m.to.wantClass(4, "HEAD", "/second", "")

	redated := func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/" {
			w.Write([]byte("<ListAllMyBucketsResult><Buckets><Bucket><Name>box</Name><CreationDate>2040-01-01T00:00:00Z</CreationDate>" +
				"</Bucket></Buckets></ListAllMyBucketsResult>"))
		}
		return r.URL.Path == "/"
	}
	m.fromFilter.Store(&redated)
	m.from.put("b", "y")
	m.run(s3migrate.Options{}, 0)
	m.equal()
}

func TestImportNoticesBucketDeletedInStrake(t *testing.T) {
	m := newMigration(t)
	keep := s3migrate.Options{KeepDeleted: func() bool { return true }}
	m.from.wantClass(2, "PUT", "/second", "")
	m.run(s3migrate.Options{Buckets: []string{"box"}}, 0)
	m.run(keep, 0) // no run has brought it yet
	m.to.wantClass(2, "DELETE", "/second", "")
	for range 2 {
		m.run(keep, 0, "probably deleted in Strake: it is not copied")
		m.to.wantClass(4, "HEAD", "/second", "")
	}
	m.run(s3migrate.Options{KeepDeleted: keep.KeepDeleted, Verify: true}, 1, "probably deleted in Strake")
	m.run(s3migrate.Options{}, 0, "it is copied again")
	m.to.wantClass(2, "HEAD", "/second", "")
}

// One tunnel leads to two servers in turn. The second is the newer one, and has an empty bucket of the same name.
func TestImportFromSecondServerAtOneAddress(t *testing.T) {
	m := newMigration(t)
	first, second := m.from, newUnversionedRig(t).rig
	reach := func(r *rig) {
		tunnel := func(w http.ResponseWriter, req *http.Request) bool {
			if r == second && req.URL.Path == "/" {
				io.WriteString(w, strings.ReplaceAll(r.wantClass(2, "GET", "/", ""), "<CreationDate>2", "<CreationDate>3"))
			} else {
				r.door.ServeHTTP(w, req)
			}
			return true
		}
		m.from = r
		m.fromFilter.Store(&tunnel)
	}
	policy := func(bucket string) string {
		return `{"Statement":[` + strings.ReplaceAll(allowAll, "box", bucket) + `]}`
	}
	for _, bucket := range []string{"first", "second"} {
		r := map[string]*rig{"first": first, "second": second}[bucket]
		r.wantClass(2, "PUT", "/"+bucket, "")
		r.wantClass(2, "PUT", "/"+bucket+"?policy", policy(bucket))
	}
	first.wantClass(2, "PUT", "/box?policy", policy("box"))
	open := func(want string) {
		t.Helper()
		for _, bucket := range []string{"box", "first", "second"} {
			if status, _ := m.to.asAdmin("GET", "/"+bucket+"?policy", ""); (status == http.StatusOK) != strings.Contains(want, bucket) {
				t.Fatalf("the policy of %s has the status %d, want policies for %s:\n%s", bucket, status, want, strings.Join(m.findings, "\n"))
			}
		}
	}
	one := m.run(s3migrate.Options{}, 0).Server()

	reach(second)
	two := m.run(s3migrate.Options{}, 1, "another server at this address", "another bucket of this name").Server()
	open("box first second")
	second.wantClass(2, "DELETE", "/box", "")
	again := m.run(s3migrate.Options{Delete: true}, 2, "it is kept").Server()
	if open("box first second"); two == one || again != two { // --iam follows the users of one name
		t.Fatalf("the first server is %s, and the second %s and then %s", one, two, again)
	}

	reach(first)
	first.wantClass(2, "DELETE", "/first", "")
	if got := m.run(s3migrate.Options{}, 0, "deleted at the source", "another server at this address").Server(); got != one {
		t.Fatalf("the first server was %s, and is now %s", one, got)
	}
	open("box second")
}
