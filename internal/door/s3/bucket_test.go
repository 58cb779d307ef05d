package s3

import (
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// openBox lets everybody do everything with the bucket, for requests as they are.
func (r *rig) openBox() {
	r.t.Helper()
	_, err := r.PutBucketPolicy(r.t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: aws.String(
		`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::box","arn:aws:s3:::box/*"]}]}`)})
	must(r.t, err)
}

// Scripts of other sites may do what the first rule that fits says.
func TestCORS(t *testing.T) {
	r := newRig(t)
	r.openBox()
	r.put("f", "hello")
	_, err := r.PutBucketCors(t.Context(), &s3.PutBucketCorsInput{Bucket: box(), CORSConfiguration: &types.CORSConfiguration{CORSRules: []types.CORSRule{
		{AllowedOrigins: []string{"http://a.example"}, AllowedMethods: []string{"PUT"}, AllowedHeaders: []string{"X-*"}},
		{AllowedOrigins: []string{"*"}, AllowedMethods: []string{"GET"}},
	}}})
	must(t, err)
	for _, tt := range []struct {
		method, asked, headers string
		status                 int
		origin, allowed        string
	}{
		{"OPTIONS", "PUT", "X-One, x-two", http.StatusOK, "http://a.example", "x-one, x-two"},
		{"OPTIONS", "PUT", "Other", http.StatusForbidden, "", ""},
		{"OPTIONS", "GET", "", http.StatusOK, "*", ""},
		{"GET", "", "", http.StatusOK, "*", ""},
		{"GET", "PUT", "x-one", http.StatusOK, "http://a.example", ""},
		{"GET", "DELETE", "", http.StatusOK, "", ""},
	} {
		header := []string{"Origin", "http://a.example"}
		if tt.asked != "" {
			header = append(header, "Access-Control-Request-Method", tt.asked)
		}
		if tt.headers != "" {
			header = append(header, "Access-Control-Request-Headers", tt.headers)
		}
		resp, _ := r.do(tt.method, "/box/f", "", header...)
		origin, allowed := resp.Header.Get("Access-Control-Allow-Origin"), resp.Header.Get("Access-Control-Allow-Headers")
		if resp.StatusCode != tt.status || origin != tt.origin || allowed != tt.allowed {
			t.Errorf("%s for %q with %q: %d, origin %q, headers %q", tt.method, tt.asked, tt.headers, resp.StatusCode, origin, allowed)
		}
	}
}

// A bucket can be created again by its owner in the first region of AWS alone.
func TestBucketAgain(t *testing.T) {
	r := newRig(t)
	_, err := r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: box()})
	must(t, err)
	r.door.opts.Region = "eu-central-1"
	_, err = r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: box()})
	refused(t, err, "BucketAlreadyOwnedByYou")
}

// rclone creates the bucket before an upload, and goes on only if it is told that the bucket is its own.
func TestBucketAgainByAnotherUser(t *testing.T) {
	r := newRig(t)
	_, err := r.PutBucketAcl(t.Context(), &s3.PutBucketAclInput{Bucket: box(), ACL: "public-read"}) // which makes it nobody else's
	must(t, err)
	for policy, code := range map[string]string{"readwrite": "BucketAlreadyOwnedByYou", "ownbuckets": "BucketAlreadyExists"} {
		_, err = r.as(r.user("with-"+policy, policy)).CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: box()})
		refused(t, err, code)
	}
}

// Programs compare the words of S3 for a bucket that is not there.
func TestNoBucket(t *testing.T) {
	r := newRig(t)
	_, err := r.ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: aws.String("missing")})
	refused(t, err, "NoSuchBucket")
	if !strings.HasSuffix(err.Error(), ": The specified bucket does not exist") {
		t.Error(err)
	}
}
