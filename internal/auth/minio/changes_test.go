package minio

import (
	"strings"
	"testing"
)

// test/minio compares the notes with the decisions of a real MinIO. These tests follow their advice.

func TestAdviceEndsTheChange(t *testing.T) {
	const (
		objects = `{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:PutObject"],"Resource":"arn:aws:s3:::b/*"}`
		advised = `,{"Effect":"Allow","Principal":"*","Action":["s3:ListBucket","s3:ListBucketVersions"],"Resource":"arn:aws:s3:::b"},` +
			`{"Effect":"Allow","Principal":"*","Action":["s3:GetObjectVersion","s3:PutObjectTagging","s3:PutObjectVersionTagging","s3:PutObjectAcl"],"Resource":"arn:aws:s3:::b/*"}`
	)
	notes := strings.Join(BucketPolicyChanges([]byte(`{"Statement":[`+objects+`]}`), "b"), "\n")
	for _, advice := range []string{"allow s3:ListBucket on the bucket", "allow s3:GetObjectVersion", "in b/*: to keep them, allow s3:PutObjectTagging", "allow s3:PutObjectAcl"} {
		if !strings.Contains(notes, advice) {
			t.Errorf("%q is not in:\n%s", advice, notes)
		}
	}
	want(t, BucketPolicyChanges([]byte(`{"Statement":[`+objects+advised+`]}`), "b"), forUsers(false, true))
}

// A policy that only denies has an effect beside others.
func TestChangeOfADenial(t *testing.T) {
	_, remarks := translate([]byte(`{"Statement":[{"Effect":"Deny","Action":"s3:PutObjectTagging","Resource":["arn:aws:s3:::b/*","arn:aws:s3:::b/x/*"]}]}`))
	want(t, remarks.Notes, "uploads with tags are now refused in b/*: to keep them, do not deny s3:PutObjectTagging")
}
