package s3

import (
	"bytes"
	"fmt"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Who may only write objects lets nobody else in thereby, and gives them no tags.
func TestWriteOnly(t *testing.T) {
	r := newRig(t)
	// Where files are made is for their permissions: the bucket is its own.
	k := r.user("scribe", "ownbuckets")
	_, err := r.as(k).CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: aws.String("desk")})
	must(t, err)
	_, err = r.PutBucketPolicy(t.Context(), &s3.PutBucketPolicyInput{Bucket: aws.String("desk"), Policy: aws.String(
		`{"Statement":{"Effect":"Deny","Principal":"*","Action":["s3:PutObjectAcl","s3:PutObjectTagging"],"Resource":"arn:aws:s3:::desk/*"}}`)})
	must(t, err)
	for _, c := range []struct {
		name    string
		in      s3.PutObjectInput
		refused bool
	}{
		{"plain", s3.PutObjectInput{}, false},
		{"private", s3.PutObjectInput{ACL: types.ObjectCannedACLPrivate}, false},
		{"for the bucket's owner", s3.PutObjectInput{ACL: types.ObjectCannedACLBucketOwnerFullControl}, false},
		{"public", s3.PutObjectInput{ACL: types.ObjectCannedACLPublicRead}, true},
		{"with tags", s3.PutObjectInput{Tagging: aws.String("a=b")}, true},
	} {
		c.in.Bucket, c.in.Key = aws.String("desk"), aws.String("f")
		if _, err := r.as(k).PutObject(t.Context(), &c.in); (err != nil) != c.refused {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// A body in chunks is stored without their marks, though nobody signed it.
func TestChunksOfNobody(t *testing.T) {
	r := newRig(t)
	_, err := r.PutBucketAcl(t.Context(), &s3.PutBucketAclInput{Bucket: box(), ACL: types.BucketCannedACLPublicReadWrite})
	must(t, err)
	send := func(kind string) (int, string) {
		resp, answer := r.do("PUT", "/box/f", "5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n",
			"Content-Encoding", "aws-chunked", "X-Amz-Content-Sha256", kind, "X-Amz-Decoded-Content-Length", "5", "X-Amz-Trailer", "x-amz-checksum-crc32")
		return resp.StatusCode, answer
	}
	if status, answer := send("STREAMING-UNSIGNED-PAYLOAD-TRAILER"); status != http.StatusOK {
		t.Errorf("%d: %s", status, answer)
	}
	if got := r.get("f"); got != "hello" {
		t.Errorf("it has %q", got)
	}
	if status, answer := send("STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"); status != http.StatusForbidden {
		t.Errorf("signed chunks of nobody: %d: %s", status, answer)
	}
}

// The rule of a bucket holds for all objects, however they come, and not for folders.
func TestLockRule(t *testing.T) {
	r := newUnversionedRig(t).rig
	name := aws.String("ledger")
	_, err := r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: name, ObjectLockEnabledForBucket: aws.Bool(true), ACL: types.BucketCannedACLPublicReadWrite})
	must(t, err)
	_, err = r.PutObjectLockConfiguration(t.Context(), &s3.PutObjectLockConfigurationInput{Bucket: name, ObjectLockConfiguration: &types.ObjectLockConfiguration{
		ObjectLockEnabled: types.ObjectLockEnabledEnabled,
		Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeGovernance, Days: aws.Int32(1)}},
	}})
	must(t, err)
	lockMode := func(key string) types.ObjectLockMode {
		h, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: name, Key: &key})
		must(t, err)
		return h.ObjectLockMode
	}
	_, err = r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: name, Key: aws.String("folder/")})
	must(t, err)
	if mode := lockMode("folder/"); mode != "" {
		t.Errorf("the folder has the lock mode %q", mode)
	}
	for ino := range r.held.Range {
		t.Errorf("inode %v was locked in a second step", ino)
	}
	var b bytes.Buffer
	w := multipart.NewWriter(&b)
	must(t, w.WriteField("key", "form"))
	f, err := w.CreateFormFile("file", "name")
	must(t, err)
	_, err = fmt.Fprint(f, "content")
	must(t, err)
	must(t, w.Close())
	if resp, answer := r.do("POST", "/ledger", b.String(), "Content-Type", w.FormDataContentType()); resp.StatusCode != http.StatusNoContent {
		t.Fatalf("%s: %s", resp.Status, answer)
	}
	if mode := lockMode("form"); mode != types.ObjectLockModeGovernance {
		t.Errorf("the object of a form has the lock mode %q", mode)
	}
}

// What a presigned URL says of an object holds, though the client sends no headers.
func TestPresignedHeaders(t *testing.T) {
	r := newRig(t)
	end := fmt.Sprint(time.Now().Add(time.Minute).Unix())
	sign := sigv4.SignV2(r.admin.Secret, "PUT\n\n\n"+end+"\nx-amz-meta-a:b\n/box/f")
	resp, answer := r.do("PUT", "/box/f?x-amz-meta-a=b&AWSAccessKeyId="+r.admin.ID+"&Expires="+end+"&Signature="+url.QueryEscape(sign), "hello")
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", resp.Status, answer)
	}
	head, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	if head.Metadata["a"] != "b" {
		t.Errorf("it has the metadata %v", head.Metadata)
	}
}

// A request of nobody takes no more memory than there may be keys in it.
func TestEndlessDocument(t *testing.T) {
	r := newRig(t)
	_, err := r.PutBucketAcl(t.Context(), &s3.PutBucketAclInput{Bucket: box(), ACL: "public-read-write"}) // or the body is not read at all
	must(t, err)
	resp, answer := r.do("POST", "/box?delete", "<Delete>"+strings.Repeat("<Object/>", objectmeta.MaxParts+1))
	if resp.StatusCode != http.StatusBadRequest || !strings.Contains(answer, "more than 10000 elements") {
		t.Errorf("%s: %s", resp.Status, answer)
	}
}

// Tools that read all settings of a bucket get an answer for those that there are not.
func TestOtherSettings(t *testing.T) {
	r := newRig(t)
	_, err := r.GetBucketWebsite(t.Context(), &s3.GetBucketWebsiteInput{Bucket: box()})
	refused(t, err, "NoSuchWebsiteConfiguration")
	_, err = r.GetBucketLogging(t.Context(), &s3.GetBucketLoggingInput{Bucket: box()})
	must(t, err)
	_, err = r.GetBucketAccelerateConfiguration(t.Context(), &s3.GetBucketAccelerateConfigurationInput{Bucket: box()})
	must(t, err)
	payer, err := r.GetBucketRequestPayment(t.Context(), &s3.GetBucketRequestPaymentInput{Bucket: box()})
	must(t, err)
	if payer.Payer != types.PayerBucketOwner {
		t.Errorf("%q pays", payer.Payer)
	}
	_, err = r.PutBucketAccelerateConfiguration(t.Context(), &s3.PutBucketAccelerateConfigurationInput{Bucket: box(), AccelerateConfiguration: &types.AccelerateConfiguration{Status: "Enabled"}})
	refused(t, err, "NotImplemented")
}

// An error has nothing of the object that it is about.
func TestErrorHeaders(t *testing.T) {
	r := newRig(t)
	_, err := r.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("x"), ACL: types.ObjectCannedACLPublicRead, ContentEncoding: aws.String("gzip"), CacheControl: aws.String("max-age=100"),
	})
	must(t, err)
	resp, answer := r.do("GET", "/box/f?response-expires=0", "", "Accept-Encoding", "identity")
	if h := resp.Header; resp.StatusCode != http.StatusBadRequest || h.Get("Content-Encoding")+h.Get("Cache-Control")+h.Get("ETag") != "" {
		t.Errorf("%s, %v: %s", resp.Status, h, answer)
	}
}

// Keys with parts that are no names have versions as all others.
func TestLongNamesVersions(t *testing.T) {
	r := newUnversionedRig(t).rig
	r.versioning(types.BucketVersioningStatusEnabled)
	keys := []string{"d/" + strings.Repeat("l", 300), ".s3~self", "a//b", "a/..", "a/..b", "a/-"}
	for _, key := range keys {
		r.put(key, "content")
		_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: &key})
		must(t, err)
	}
	got, in := map[string]int{}, &s3.ListObjectVersionsInput{Bucket: box(), MaxKeys: aws.Int32(2)}
	for more := true; more; {
		out, err := r.ListObjectVersions(t.Context(), in)
		must(t, err)
		for _, v := range out.Versions {
			got[*v.Key]++
		}
		more, in.KeyMarker, in.VersionIdMarker = *out.IsTruncated, out.NextKeyMarker, out.NextVersionIdMarker
	}
	for _, key := range keys {
		if got[key] != 1 {
			t.Errorf("%.20q has %d versions in the list, want 1", key, got[key])
		}
	}
}
