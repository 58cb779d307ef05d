package s3

import (
	"bytes"
	"crypto/tls"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func TestWriteOncePolicy(t *testing.T) {
	r := newOpenLockRig(t)
	const scope = `"Principal": "*", "Resource": "arn:aws:s3:::box/*"`
	_, err := r.PutBucketPolicy(t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: aws.String(`{"Statement": [
		{"Effect": "Allow", "Action": "s3:*", ` + scope + `}, {"Effect": "Deny", "Action": "s3:PutObject", ` + scope + `,
		"Condition": {"Null": {"s3:if-none-match": true}, "Bool": {"s3:ObjectCreationOperation": true}}}]}`)})
	must(t, err)

	upload, completion := r.uploadOnePart()
	r.expectCode("AccessDenied", "POST", upload, completion)
	r.expectCode("", "POST", upload, completion, "If-None-Match", "*")
	r.expectCode("PreconditionFailed", "PUT", "/box/k", "other", "If-None-Match", "*")
	r.expectCode("AccessDenied", "PUT", "/box/k", "other")
	r.expectCode("AccessDenied", "PUT", "/box/k", "other", "If-None-Match", "")
	r.expectCode("AccessDenied", "PUT", "/box/k", "other", "If-None-Match", `"another tag"`)
	r.expectCode("", "PUT", "/box/new", "other", "If-None-Match", "*")
	r.expectCode("AccessDenied", "PUT", "/box/k", "", "X-Amz-Copy-Source", "box/new")

	view, err := r.door.opts.Access.Open(&access.Principal{Credential: access.Fixed(access.Grant{User: iam.Nobody()})}, "")
	must(t, err)
	_, err = view.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "/box/k", Data: []byte("other")}})
	fails(t, fsapi.Access, err)
	if got := r.get("k"); got != "x" {
		t.Errorf("the object has %q", got)
	}

	r.expectCode("", "DELETE", "/box/k", "")
	upload, completion = r.uploadOnePart("If-None-Match", "*") // as MinIO's clients send it
	r.expectCode("AccessDenied", "POST", upload, completion, "If-None-Match", `"another tag"`)
	r.expectCode("", "POST", upload, completion)
}

func TestRequiredHeaderAllowsMultipartUploads(t *testing.T) {
	for header, value := range map[string]string{"x-amz-acl": "bucket-owner-full-control", "x-amz-storage-class": "STANDARD_IA"} {
		r := newOpenLockRig(t)
		r.denyIf("s3:PutObject", "StringNotEquals", "s3:"+header, value)
		r.expectCode("AccessDenied", "POST", "/box/k?uploads", "")
		upload, completion := r.uploadOnePart(header, value)
		r.expectCode("", "POST", upload, completion)
	}
}

func TestKeysOfTheConnection(t *testing.T) {
	r := newOpenLockRig(t)
	r.put("k", "x")
	send := func(req *http.Request, want int) {
		t.Helper()
		w := httptest.NewRecorder()
		if r.door.ServeHTTP(w, req); w.Code != want {
			t.Errorf("%s: got %d %s, want %d", req.URL, w.Code, w.Body, want)
		}
	}

	r.denyIf("s3:*Object", "NumericLessThan", "s3:TlsVersion", "1.3")
	for version, want := range map[uint16]int{tls.VersionTLS12: 403, tls.VersionTLS13: 200} {
		req := httptest.NewRequest(http.MethodGet, "/box/k", nil)
		req.TLS = &tls.ConnectionState{Version: version}
		send(req, want)
	}

	signed, err := s3.NewPresignClient(r.Client).PresignGetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("k")},
		s3.WithPresignExpires(time.Hour))
	must(t, err)
	for limit, want := range map[string]int{"0": 403, "600000": 200} {
		r.denyIf("s3:GetObject", "NumericGreaterThanEquals", "s3:signatureAge", limit)
		send(httptest.NewRequest(http.MethodGet, signed.URL, nil), want)
	}

	r.denyIf("s3:PutObject", "StringLike", "aws:Referer", "https://bad.example/*")
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	must(t, form.WriteField("key", "k"))
	file, _ := form.CreateFormFile("file", "f")
	io.WriteString(file, "other")
	form.Close()
	req := httptest.NewRequest(http.MethodPost, "/box", &body)
	req.Header = http.Header{"Content-Type": {form.FormDataContentType()}, "Referer": {"https://bad.example/page"}}
	send(req, 403)
}

func TestDeadDenyOfABucket(t *testing.T) {
	const dead = `{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::box"}}`
	r := newOpenLockRig(t)
	_, err := r.PutBucketPolicy(t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: aws.String(dead)})
	refused(t, err, "MalformedPolicy")

	a, err := vfs.Walk(t.Context(), r.local, fsapi.Root, "/box", true)
	must(t, err)
	must(t, r.local.Setxattr(t.Context(), fsapi.Root, a.Ino, access.PolicyXattr, []byte(dead), 0)) // as an earlier release did
	got := r.door.opts.Access.PolicyProblems(t.Context(), []string{""})
	if len(got) != 1 || !strings.HasPrefix(got[0].Line, "the policy of bucket box: the Deny in statement 1 can never match") {
		t.Errorf("problems: %+v", got)
	}
	r.denyIf("s3:DeleteObject", "Bool", "aws:SecureTransport", "false")
	if got := r.door.opts.Access.PolicyProblems(t.Context(), []string{""}); len(got) != 0 {
		t.Errorf("after the correction: %+v", got)
	}
}
