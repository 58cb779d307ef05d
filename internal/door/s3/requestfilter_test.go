package s3

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/test/s3sign"
)

// signedBy makes a request that is signed for a region other than the server's.
func (r *rig) signedBy(k iam.AccessKey, method, path, body string, header ...string) *http.Request {
	r.t.Helper()
	req, err := http.NewRequestWithContext(r.t.Context(), method, r.url+path, strings.NewReader(body))
	must(r.t, err)
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	must(r.t, s3sign.Signer{ID: k.ID, Secret: k.Secret, Region: "eu-north-7"}.S3(req))
	return req
}

// asAdmin is do with the administrator's signature.
func (r *rig) asAdmin(method, path, body string, header ...string) (status int, text string) {
	r.t.Helper()
	resp, err := http.DefaultClient.Do(r.signedBy(r.admin, method, path, body, header...))
	must(r.t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	must(r.t, err)
	return resp.StatusCode, string(b)
}

// A request that asks for more than its operation does is refused, and changes nothing.
func TestNoWrongSuccess(t *testing.T) {
	r := newRig(t)
	r.put("a", "kept")
	_, err := r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: aws.String("empty")})
	must(t, err)
	for line := range strings.Lines(`GET /?usage
		GET /box?frobnicate
		GET /box?replication-metrics=2
		GET /box?list-type=2 X-Minio-Extract true
		GET /box/a?frobnicate
		GET /box/a?lambdaArn=x
		GET /box/a/inner X-Minio-Extract true
		PUT /empty?abac
		PUT /empty X-Minio-Force-Create true
		DELETE /empty?versioning
		DELETE /empty?metadataTable
		DELETE /empty?versionId=1
		DELETE /box X-Minio-Force-Delete true
		DELETE /box/a X-Minio-Force-Delete true
		DELETE /box/a?acl
		DELETE /box/a?retention
		PUT /box/a?attributes
		PUT /box/a?encryption
		PUT /box/a?append&position=4
		PUT /box/a?partNumber=1
		PUT /box/a?versionId=1
		PUT /box/a?renameObject
		PUT /box/a?x-minio-source-etag=1
		PUT /box/a X-Amz-Rename-Source /box/b
		PUT /box/a X-Amz-Meta-Snowball-Auto-Extract true
		PUT /box/a X-Minio-Source-Mtime 2020-01-01T00:00:00Z
		PUT /box/a X-Minio-Unheard-Of 1
		PUT /box/b X-Amz-Copy-Source /box/a X-Amz-Copy-Source-Range bytes=0-1
		PUT /box/a X-Amz-Object-Lock-Unheard-Of ON
		PUT /box/a X-Amz-Server-Side-Encryption-Unheard-Of 1
		PUT /box/a X-Amz-If-Match-Size 1
		PUT /box/a?X-Amz-Object-Lock-Event-Hold=ON
		PUT /box/a?retention X-Amz-Object-Lock-Mode COMPLIANCE
		PUT /box/b X-Amz-Copy-Source /box/a X-Amz-Checksum-Crc32 AAAAAQ==
		DELETE /box/a?tagging If-Match other
		DELETE /box/a?annotation=1
		POST /box?delete If-Match other
		POST /?Action=AssumeRole&PolicyArns.member.1.arn=readonly
		POST /box/a?select
		POST /box/a?restore`) {
		f := strings.Fields(line)
		if status, text := r.asAdmin(f[0], f[1], "", f[2:]...); status != http.StatusNotImplemented || !strings.Contains(text, "<Code>NotImplemented<") {
			t.Errorf("%v: %d %s", f, status, text)
		}
	}
	if got := r.get("a"); got != "kept" {
		t.Errorf("the object has %q", got)
	}
	for line := range strings.Lines(`GET /?x-id=ListBuckets
		GET /box?list-type=2&prefix=&delimiter=&start-after=&encoding-type=&fetch-owner=&_=17
		GET /box/a?x-id=GetObject&response-content-type=&v=3&1699999999&cors=1&location=x
		PUT /box/b?x-id=PutObject&trace=7&versionId= X-Amz-Foo bar X-Amz-Request-Payer requester X-Minio-Extract false
		PUT /box/b X-Amz-Object-Lock-Event-Hold OFF
		DELETE /box/b?versionId=null
		DELETE /empty X-Minio-Force-Delete true`) {
		f := strings.Fields(line)
		if status, text := r.asAdmin(f[0], f[1], "", f[2:]...); status/100 != 2 {
			t.Errorf("%v: %d %s", f, status, text)
		}
	}
	r.asAdmin("PUT", "/box/public", "x", "X-Amz-Acl", "public-read")
	if resp, text := r.do("GET", "/box/public?download&cors&v2", ""); resp.StatusCode != http.StatusOK {
		t.Errorf("a browser gets %s", text)
	}
	_, err = r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: box(), ObjectLockEnabledForBucket: aws.Bool(true)})
	refused(t, err, "BucketAlreadyOwnedByYou")
}

func TestAnotherRegion(t *testing.T) {
	r := newRig(t)
	far := aws.String("far")
	create := &s3.CreateBucketInput{Bucket: far, CreateBucketConfiguration: &types.CreateBucketConfiguration{LocationConstraint: "eu-west-3"}}
	_, err := r.CreateBucket(t.Context(), create)
	must(t, err)
	_, err = r.CreateBucket(t.Context(), create)
	refused(t, err, "BucketAlreadyOwnedByYou")
	at, err := r.GetBucketLocation(t.Context(), &s3.GetBucketLocationInput{Bucket: far})
	must(t, err)
	head, err := r.HeadBucket(t.Context(), &s3.HeadBucketInput{Bucket: far})
	must(t, err)
	if at.LocationConstraint != "eu-west-3" || *head.BucketRegion != "eu-west-3" {
		t.Errorf("it is in %s and %s", at.LocationConstraint, *head.BucketRegion)
	}
	if _, text := r.asAdmin("GET", "/?bucket-region=eu-west-3", ""); !strings.Contains(text, ">far<") || strings.Contains(text, ">box<") {
		t.Errorf("that region has %s", text)
	}
}

func TestServerOrigins(t *testing.T) {
	r := newRig(t)
	allowed := func(method, path, origin string) bool {
		resp, _ := r.do(method, path, "", "Origin", origin, "Access-Control-Request-Method", "GET")
		return resp.Header.Get("Access-Control-Allow-Origin") == origin
	}
	const app, own = "https://app.example.org", "https://own.example.com"
	if allowed("OPTIONS", "/box/a", app) {
		t.Error("an origin is allowed by default")
	}
	r = newRig(t, func(o *Options) { o.CORSOrigins = func() []string { return []string{"https://*.example.org"} } })
	for _, method := range []string{"OPTIONS", "GET"} {
		for _, path := range []string{"/", "/box/a", "/missing"} {
			if !allowed(method, path, app) || allowed(method, path, own) {
				t.Errorf("%s %s does not follow the server's origins", method, path)
			}
		}
	}
	_, err := r.PutBucketCors(t.Context(), &s3.PutBucketCorsInput{Bucket: box(), CORSConfiguration: &types.CORSConfiguration{
		CORSRules: []types.CORSRule{{AllowedOrigins: []string{own}, AllowedMethods: []string{"GET"}}},
	}})
	must(t, err)
	for _, method := range []string{"OPTIONS", "GET"} {
		if allowed(method, "/box/a", app) || !allowed(method, "/box/a", own) {
			t.Errorf("%s does not follow the bucket's rules", method)
		}
	}
}

// MinIO's admin API names Strake's command, and leaves a bucket named minio its keys.
func TestMinioAdmin(t *testing.T) {
	r := newRig(t)
	names := func(command, path string, header ...string) {
		t.Helper()
		status, text := r.asAdmin("PUT", path, "x", header...)
		var e struct{ Code, Message string }
		if err := json.Unmarshal([]byte(text), &e); err != nil || status != http.StatusNotImplemented || !strings.Contains(e.Message, command) {
			t.Errorf("%s: %d %s", path, status, text)
		}
	}
	names("strake user", "/minio/admin/v3/add-user?accessKey=ann")
	names("/metrics", "/minio/v2/metrics/cluster")
	r.asAdmin("PUT", "/minio", "")
	names("strake access-key", "/minio/admin/v3/add-service-account", "User-Agent", "MinIO (linux; amd64) madmin-go/3.0.0")
	for _, path := range []string{"/minio/admin/v3/info", "/minio/health/live"} {
		r.asAdmin("PUT", path, "mine")
		if _, text := r.asAdmin("GET", path, ""); text != "mine" {
			t.Errorf("%s has %q", path, text)
		}
	}
}
