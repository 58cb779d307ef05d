package s3

import (
	"fmt"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// denyIf opens the bucket to everybody, except for an action under a condition.
func (r *rig) denyIf(action, operator, key, value string) {
	const scope = `"Principal": "*", "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"]`
	text := fmt.Sprintf(`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", %s},
		{"Effect": "Deny", %[1]s, "Action": %q, "Condition": {%q: {%q: %q}}}]}`, scope, action, operator, key, value)
	_, err := r.PutBucketPolicy(r.t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: aws.String(text)})
	must(r.t, err)
}

// uploadOnePart starts an upload of box/k, and returns its path and the body that completes it.
func (r *rig) uploadOnePart(header ...string) (path, completion string) {
	r.t.Helper()
	_, text := r.do("POST", "/box/k?uploads", "", header...)
	path = "/box/k?uploadId=" + between(text, "<UploadId>", "<")
	etag := r.expectCode("", "PUT", path+"&partNumber=1", "x").Get("ETag")
	return path, "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + etag + "</ETag></Part></CompleteMultipartUpload>"
}

func TestLockConditionKeys(t *testing.T) {
	r := newOpenLockRig(t)
	inDays := func(n int) string { return time.Now().UTC().AddDate(0, 0, n).Format(time.RFC3339) }
	lock := func(mode, until string) []string {
		return []string{"X-Amz-Object-Lock-Mode", mode, "X-Amz-Object-Lock-Retain-Until-Date", until}
	}
	retain := func(code, mode, until string) {
		t.Helper()
		r.put("plain", "x")
		r.expectCode(code, "PUT", "/box/k", "x", lock(mode, until)...)
		r.expectCode(code, "PUT", "/box/k", "", append(lock(mode, until), "X-Amz-Copy-Source", "box/plain")...)
		r.expectCode(code, "POST", "/box/k?uploads", "", lock(mode, until)...)
		r.expectCode(code, "PUT", "/box/plain?retention",
			"<Retention><Mode>"+mode+"</Mode><RetainUntilDate>"+until+"</RetainUntilDate></Retention>")

		// A mount sets the retention as an extended attribute.
		view, err := r.door.opts.Access.Open(&access.Principal{Credential: access.Fixed(access.Grant{User: iam.Nobody()})}, "")
		must(t, err)
		a, err := vfs.Walk(t.Context(), r.local, fsapi.Root, "/box/plain", true)
		must(t, err)
		value, err := policy.ParseRetained("mode=" + mode + " until=" + until)
		must(t, err)
		err = view.Setxattr(t.Context(), fsapi.Root, a.Ino, vfs.RetentionXattr, []byte(value.String()), 0)
		if code == "" {
			must(t, err)
		} else {
			fails(t, fsapi.Access, err)
		}
	}
	for _, c := range [][3]string{
		{"NumericGreaterThan", "s3:object-lock-remaining-retention-days", "10"},
		{"NumericNotEquals", "s3:object-lock-remaining-retention-days", "10"},
		{"DateGreaterThan", "s3:object-lock-retain-until-date", inDays(11)},
		{"StringNotEquals", "s3:object-lock-mode", "GOVERNANCE"},
	} {
		r.denyIf("s3:PutObjectRetention", c[0], c[1], c[2])
		retain("AccessDenied", "COMPLIANCE", inDays(12))
		retain("", "GOVERNANCE", inDays(10))
	}

	r.denyIf("s3:PutObjectLegalHold", "StringEquals", "s3:object-lock-legal-hold", "OFF")
	r.expectCode("", "PUT", "/box/k?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>")
	r.expectCode("AccessDenied", "PUT", "/box/k?legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>")

	r.denyIf("s3:PutObject", "Null", "s3:object-lock-mode", "true")
	r.expectCode("AccessDenied", "PUT", "/box/k", "x")
	upload, completion := r.uploadOnePart(lock("GOVERNANCE", inDays(1))...)
	r.expectCode("", "POST", upload, completion)
}

// The object has the same parts as the aborted upload, but not its legal hold.
func TestAbortedUploadDoesNotComplete(t *testing.T) {
	r := newOpenLockRig(t)
	first, completion := r.uploadOnePart()
	r.expectCode("", "POST", first, completion)
	aborted, _ := r.uploadOnePart("X-Amz-Object-Lock-Legal-Hold", "ON")
	r.expectCode("", "DELETE", aborted, "")
	r.expectCode("NoSuchUpload", "POST", aborted, completion)
	r.expectCode("", "POST", first, completion)
}
