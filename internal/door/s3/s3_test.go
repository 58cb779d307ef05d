package s3

import (
	"bytes"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha1"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

func box() *string { return aws.String("box") }

// An object is a file, and a file an object, with an entity tag that is right in both cases.
func TestFiles(t *testing.T) {
	r := newRig(t)
	out := r.put("dir/f", "content")
	sum := md5.Sum([]byte("content"))
	if want := `"` + hex.EncodeToString(sum[:]) + `"`; *out.ETag != want {
		t.Errorf("entity tag %s, want %s", *out.ETag, want)
	}
	a, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/box/dir/f", true)
	must(t, err)
	f, err := r.fs.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenWrite)
	must(t, err)
	_, err = f.WriteAt(t.Context(), []byte("CONTENT of others"), 0)
	must(t, err)
	must(t, f.Close())
	if got := r.get("dir/f"); got != "CONTENT of others" {
		t.Errorf("after a write through another door it has %q", got)
	}
	head, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("dir/f")})
	must(t, err)
	if *head.ETag == *out.ETag || !strings.HasSuffix(*head.ETag, `-1"`) {
		t.Errorf("the entity tag %s says that nothing has changed, or that it is an MD5", *head.ETag)
	}
	_, err = r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("dir/f")})
	must(t, err)
	if _, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/box/dir", true); err == nil {
		t.Error("the directory that was made for the object is there without it")
	}
}

func TestDescription(t *testing.T) {
	r := newRig(t)
	_, err := r.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("0123456789"), ContentType: aws.String("text/x"), CacheControl: aws.String("no-store"),
		Metadata: map[string]string{"colour": "red"}, Tagging: aws.String("a=1&b=x%20y"),
	})
	must(t, err)
	_, err = r.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("g"), CopySource: aws.String("box/f")})
	must(t, err)
	for _, key := range []string{"f", "g"} {
		got, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: &key, Range: aws.String("bytes=2-4")})
		must(t, err)
		b, err := io.ReadAll(got.Body)
		must(t, err)
		if string(b) != "234" || *got.ContentRange != "bytes 2-4/10" || *got.ContentType != "text/x" || *got.CacheControl != "no-store" || got.Metadata["colour"] != "red" || *got.TagCount != 2 {
			t.Errorf("%s: %q, %+v", key, b, got)
		}
	}
	_, err = r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f"), Range: aws.String("bytes=10-")})
	refused(t, err, "InvalidRange")
}

func TestConditions(t *testing.T) {
	r := newRig(t)
	put := func(match, none string) error {
		in := &s3.PutObjectInput{Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("x")}
		if match != "" {
			in.IfMatch = &match
		}
		if none != "" {
			in.IfNoneMatch = &none
		}
		_, err := r.PutObject(t.Context(), in)
		return err
	}
	refused(t, put(`"1"`, ""), "NoSuchKey")
	must(t, put("", "*"))
	refused(t, put("", "*"), "PreconditionFailed")
	refused(t, put(`"1"`, ""), "PreconditionFailed")
	sum := md5.Sum([]byte("x"))
	must(t, put(hex.EncodeToString(sum[:]), ""))
	// Of many who make one object, one does.
	results := make(chan error, 16)
	for range cap(results) {
		go func() {
			_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("race"), Body: strings.NewReader("x"), IfNoneMatch: aws.String("*")})
			results <- err
		}()
	}
	won := 0
	for range cap(results) {
		if err := <-results; err == nil {
			won++
		} else {
			refused(t, err, "PreconditionFailed")
		}
	}
	if won != 1 {
		t.Errorf("%d have made the object", won)
	}
}

// What a request asks for in a header holds or is refused: else a part replaces an object, or
// one client what another wrote.
func TestHeadersThatLoseData(t *testing.T) {
	r := newRig(t)
	r.put("f", "whole object")
	for _, c := range []struct{ name, value, code string }{
		{"Content-Range", "bytes 6-11/12", "NotImplemented"},
		{"X-Amz-Write-Offset-Bytes", "12", "NotImplemented"},
		{"If-Unmodified-Since", "Mon, 01 Jan 2001 00:00:00 GMT", "PreconditionFailed"},
	} {
		with := s3.WithAPIOptions(smithyhttp.SetHeaderValue(c.name, c.value))
		_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("object")}, with)
		refused(t, err, c.code)
		if c.code == "PreconditionFailed" {
			_, err = r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("f")}, with)
			refused(t, err, c.code)
		}
		if got := r.get("f"); got != "whole object" {
			t.Errorf("after %s the object is %q", c.name, got)
		}
	}
	later := s3.WithAPIOptions(smithyhttp.SetHeaderValue("If-Unmodified-Since", "Fri, 01 Jan 2100 00:00:00 GMT"))
	_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("f")}, later)
	must(t, err)
}

// A date that the protocol cannot say hides nothing: SDKs refuse a whole page for one of them.
func TestFarDates(t *testing.T) {
	r := newRig(t)
	for i, at := range []time.Time{time.Unix(3e11, 0), time.Unix(-7e10, 0), time.Unix(1<<62, 0)} {
		key := "f" + strconv.Itoa(i)
		r.put(key, "x")
		_, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpSetattr, Path: "/box/" + key, Set: vfs.SetAttr{Mtime: &at}}})
		must(t, err)
	}
	if keys, _ := r.pages("", "", 10); len(keys) != 3 {
		t.Errorf("there are %q", keys)
	}
	for i := range 3 {
		key := aws.String("f" + strconv.Itoa(i))
		o, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: key})
		must(t, err)
		_, err = r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: key, IfMatchLastModifiedTime: o.LastModified})
		must(t, err)
	}
	if keys, _ := r.pages("", "", 10); len(keys) != 0 {
		t.Errorf("there are still %q", keys)
	}
}

func TestUpload(t *testing.T) {
	r := newRig(t)
	begun, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: aws.String("big"), ContentType: aws.String("text/y")})
	must(t, err)
	first := bytes.Repeat([]byte("a"), minPartBytes)
	in := &types.CompletedMultipartUpload{}
	for i, body := range [][]byte{first, []byte("end")} {
		n := int32(2*i + 1)
		p, err := r.UploadPart(t.Context(), &s3.UploadPartInput{Bucket: box(), Key: aws.String("big"), UploadId: begun.UploadId, PartNumber: &n, Body: bytes.NewReader(body)})
		must(t, err)
		in.Parts = append(in.Parts, types.CompletedPart{ETag: p.ETag, PartNumber: &n})
	}
	keys, _ := r.pages("", "", 10)
	if len(keys) != 0 {
		t.Errorf("%q is there before its end", keys)
	}
	end := &s3.CompleteMultipartUploadInput{Bucket: box(), Key: aws.String("big"), UploadId: begun.UploadId, MultipartUpload: in}
	for range 2 { // who did not hear the answer asks again
		out, err := r.CompleteMultipartUpload(t.Context(), end)
		must(t, err)
		if !strings.HasSuffix(*out.ETag, `-2"`) {
			t.Errorf("entity tag %s", *out.ETag)
		}
	}
	if got := r.get("big"); got != string(first)+"end" {
		t.Errorf("it has %d bytes", len(got))
	}
	got, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("big"), PartNumber: aws.Int32(3)})
	must(t, err)
	if b, err := io.ReadAll(got.Body); err != nil || string(b) != "end" || *got.PartsCount != 2 {
		t.Errorf("part 3 is %q, %v", b, err)
	}
	left, err := r.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: box()})
	must(t, err)
	if len(left.Uploads) != 0 {
		t.Errorf("%d uploads are left", len(left.Uploads))
	}
}

// What a policy denies, nobody gets, whatever allows it.
func TestPolicies(t *testing.T) {
	r := newRig(t)
	r.put("open/f", "x")
	r.put("secret/f", "x")
	ann := r.as(r.user("ann", "readwrite"))
	bob := r.as(r.user("bob"))
	read := func(c *s3.Client, key string) error {
		_, err := c.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: &key})
		return err
	}
	must(t, read(ann, "secret/f"))
	refused(t, read(bob, "open/f"), "AccessDenied")
	_, err := r.PutBucketPolicy(t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: aws.String(`{"Version":"2012-10-17","Statement":[
		{"Effect":"Allow","Principal":{"AWS":"bob"},"Action":"s3:GetObject","Resource":"arn:aws:s3:::box/open/*"},
		{"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::box/secret/*"}]}`)})
	must(t, err)
	must(t, read(bob, "open/f"))
	refused(t, read(bob, "secret/f"), "AccessDenied")
	refused(t, read(ann, "secret/f"), "AccessDenied")
	resp, body := r.do("GET", "/box/open/f", "")
	if resp.StatusCode != http.StatusForbidden {
		t.Errorf("who does not sign in gets %s: %s", resp.Status, body)
	}
}

func TestSignatures(t *testing.T) {
	r := newRig(t)
	r.put("f", "content")
	wrong := r.admin
	wrong.Secret += "x"
	_, err := r.as(wrong).GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f")})
	refused(t, err, "SignatureDoesNotMatch")
	_, err = r.as(iam.AccessKey{ID: "nobody", Secret: "x"}).GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f")})
	refused(t, err, "InvalidAccessKeyId")

	signed, err := s3.NewPresignClient(r.Client).PresignGetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f")}, s3.WithPresignExpires(time.Minute))
	must(t, err)
	path := strings.TrimPrefix(signed.URL, r.url)
	if resp, body := r.do("GET", path, ""); body != "content" {
		t.Errorf("a signed URL gives %s: %s", resp.Status, body)
	}
	for what, path := range map[string]string{
		"another key":       strings.Replace(path, "/box/f", "/box/g", 1),
		"another parameter": path + "&versionId=null",
		"a longer time":     strings.Replace(path, "X-Amz-Expires=60", "X-Amz-Expires=600", 1),
	} {
		if resp, body := r.do("GET", path, ""); resp.StatusCode != http.StatusForbidden || !strings.Contains(body, "SignatureDoesNotMatch") {
			t.Errorf("%s: %s: %s", what, resp.Status, body)
		}
	}
	if resp, body := r.do("PUT", path, "other"); resp.StatusCode != http.StatusForbidden {
		t.Errorf("a URL for reading writes: %s: %s", resp.Status, body)
	}
	if got := r.get("f"); got != "content" {
		t.Errorf("what was refused changed the object to %q", got)
	}
}

// Temporary credentials give what their user may, less what their policy leaves out.
func TestTemporaryCredentials(t *testing.T) {
	r := newRig(t)
	r.put("f", "content")
	client := sts.New(sts.Options{BaseEndpoint: &r.url, Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider(r.admin.ID, r.admin.Secret, "")})
	out, err := client.AssumeRole(t.Context(), &sts.AssumeRoleInput{
		RoleArn: aws.String("arn:aws:iam::000000000000:role/any"), RoleSessionName: aws.String("x"),
		Policy: aws.String(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}]}`),
	})
	must(t, err)
	k := out.Credentials
	c := s3.New(s3.Options{BaseEndpoint: &r.url, UsePathStyle: true, Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider(*k.AccessKeyId, *k.SecretAccessKey, *k.SessionToken)})
	_, err = c.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f")})
	must(t, err)
	_, err = c.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("x")})
	refused(t, err, "AccessDenied")
	again := sts.New(sts.Options{BaseEndpoint: &r.url, Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider(*k.AccessKeyId, *k.SecretAccessKey, *k.SessionToken)})
	_, err = again.GetSessionToken(t.Context(), &sts.GetSessionTokenInput{}) // which would have no such policy
	refused(t, err, "AccessDenied")
	c = s3.New(s3.Options{BaseEndpoint: &r.url, UsePathStyle: true, Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider(*k.AccessKeyId, *k.SecretAccessKey, "")})
	_, err = c.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f")})
	refused(t, err, "InvalidAccessKeyId")
}

// A body that is not what was signed leaves what was there.
func TestTamperedBody(t *testing.T) {
	r := newRig(t)
	r.put("f", "content")
	_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("other"), ContentMD5: aws.String("AAAAAAAAAAAAAAAAAAAAAA==")})
	refused(t, err, "BadDigest")
	_, err = r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("f"), Body: strings.NewReader("other"), ChecksumCRC32: aws.String("AAAAAA==")})
	refused(t, err, "BadDigest")
	large := bytes.Repeat([]byte("x"), 3*maxSmallPutBytes)
	_, err = r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("f"), Body: bytes.NewReader(large), ChecksumSHA256: aws.String(base64.StdEncoding.EncodeToString(make([]byte, 32)))})
	refused(t, err, "BadDigest")
	if got := r.get("f"); got != "content" {
		t.Errorf("it has %d bytes", len(got))
	}
	d, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/box", true)
	must(t, err)
	h, err := r.fs.OpenDir(t.Context(), fsapi.Root, d.Ino)
	must(t, err)
	defer h.Close()
	must(t, h.ReadNames(t.Context(), "", "", func(e fsapi.Dirent, _ []byte) bool {
		if e.Name != "f" {
			t.Errorf("%s is left", e.Name)
		}
		return true
	}))
}

// A browser stores a file by a form whose policy somebody signed.
func TestForm(t *testing.T) {
	r := newRig(t)
	policy := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, `{"expiration":%q,"conditions":[{"bucket":"box"},["starts-with","$key","up/"],["starts-with","$x-amz-checksum-sha256",""],["content-length-range",1,10]]}`,
		time.Now().Add(time.Minute).UTC().Format(time.RFC3339)))
	sign := hmac.New(sha1.New, []byte(r.admin.Secret))
	sign.Write([]byte(policy))
	send := func(key, body string) (int, string) {
		var b bytes.Buffer
		w := multipart.NewWriter(&b)
		for _, f := range [][2]string{{"key", key}, {"AWSAccessKeyId", r.admin.ID}, {"policy", policy}, {"signature", base64.StdEncoding.EncodeToString(sign.Sum(nil))}, {"x-amz-checksum-sha256", sumOf(checksum.SHA256, body)}} {
			must(t, w.WriteField(f[0], f[1]))
		}
		f, err := w.CreateFormFile("file", "name.txt")
		must(t, err)
		_, err = io.WriteString(f, body)
		must(t, err)
		must(t, w.Close())
		resp, answer := r.do("POST", "/box", b.String(), "Content-Type", w.FormDataContentType())
		if got := resp.Header.Get("X-Amz-Checksum-Sha256"); resp.StatusCode == http.StatusNoContent && got != sumOf(checksum.SHA256, body) {
			t.Errorf("the answer has the checksum %q", got)
		}
		return resp.StatusCode, answer
	}
	if status, answer := send("up/${filename}", "hello"); status != http.StatusNoContent {
		t.Errorf("%d: %s", status, answer)
	}
	if got := r.get("up/name.txt"); got != "hello" {
		t.Errorf("it has %q", got)
	}
	if status, answer := send("elsewhere", "hello"); status != http.StatusForbidden {
		t.Errorf("a key against the policy: %d: %s", status, answer)
	}
	if status, answer := send("up/long", "more than ten bytes"); status != http.StatusBadRequest || !strings.Contains(answer, "EntityTooLarge") {
		t.Errorf("a file against the policy: %d: %s", status, answer)
	}
}
