package groups

import (
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/test/harness"
)

// Quotas and retention hold for the doors of one group on a volume of another.
func TestRulesInAnotherGroup(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.run("volume", "create", "far", "--group", "1")
	r.run("mkdir", "/small", "-V", "far")
	r.run("quota", "set", "/small", "--bytes", "6MiB", "-V", "far")
	c, _ := r.admin()
	ways, ctx, bucket, key := r.ways("far"), t.Context(), aws.String("far"), aws.String("small/big")

	upload, err := c.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: bucket, Key: key})
	r.ok(err)
	part := func(n int32) (*s3.UploadPartOutput, error) {
		return c.UploadPart(ctx, &s3.UploadPartInput{Bucket: bucket, Key: key, UploadId: upload.UploadId, PartNumber: &n, Body: strings.NewReader(strings.Repeat("x", 5<<20))})
	}
	first, err := part(1)
	r.ok(err)
	if _, err := part(2); err == nil {
		t.Error("a part beyond the quota was stored")
	}
	_, err = c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: bucket, Key: key, UploadId: upload.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: aws.Int32(1), ETag: first.ETag}}},
	})
	r.ok(err)

	_, err = c.PutBucketVersioning(ctx, &s3.PutBucketVersioningInput{Bucket: bucket, VersioningConfiguration: &types.VersioningConfiguration{Status: "Enabled"}})
	r.ok(err)
	_, err = c.PutObjectLockConfiguration(ctx, &s3.PutObjectLockConfigurationInput{Bucket: bucket, ObjectLockConfiguration: &types.ObjectLockConfiguration{ObjectLockEnabled: "Enabled"}})
	r.ok(err)
	key = aws.String("locked/k")
	locked, err := c.PutObject(ctx, &s3.PutObjectInput{
		Bucket: bucket, Key: key, Body: strings.NewReader("kept"), ObjectLockMode: "COMPLIANCE", ObjectLockRetainUntilDate: aws.Time(time.Now().Add(time.Hour)),
	})
	r.ok(err)
	if _, err := r.try("mv", "/locked", "/elsewhere", "-V", "far"); err == nil {
		t.Error("the folder of a locked object was renamed")
	}
	for door, w := range ways {
		if err := w.put(*key, door); err != nil {
			t.Errorf("%s: a newer version: %v", door, err)
		}
	}
	if _, err := c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: bucket, Key: key, VersionId: locked.VersionId}); err == nil {
		t.Error("a locked version was deleted")
	}
	o, err := c.HeadObject(ctx, &s3.HeadObjectInput{Bucket: bucket, Key: key, VersionId: locked.VersionId})
	if err != nil || *o.ETag != *locked.ETag {
		t.Errorf("the locked version is %v: %v", o, err)
	}

	// The legal hold of an old version outlasts an extension and a bypass, and ends when it is released.
	key = aws.String("held")
	held, err := c.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key})
	r.ok(err)
	_, err = c.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key})
	r.ok(err)
	hold := &s3.PutObjectLegalHoldInput{Bucket: bucket, Key: key, VersionId: held.VersionId, LegalHold: &types.ObjectLockLegalHold{Status: "ON"}}
	_, err = c.PutObjectLegalHold(ctx, hold)
	r.ok(err)
	_, err = c.PutObjectRetention(ctx, &s3.PutObjectRetentionInput{
		Bucket: bucket, Key: key, VersionId: held.VersionId,
		Retention: &types.ObjectLockRetention{Mode: "GOVERNANCE", RetainUntilDate: aws.Time(time.Now().Add(time.Hour))},
	})
	r.ok(err)
	bypass := &s3.DeleteObjectInput{Bucket: bucket, Key: key, VersionId: held.VersionId, BypassGovernanceRetention: aws.Bool(true)}
	if _, err := c.DeleteObject(ctx, bypass); err == nil {
		t.Error("a version under legal hold was deleted")
	}
	hold.LegalHold.Status = "OFF"
	_, err = c.PutObjectLegalHold(ctx, hold)
	r.ok(err)
	_, err = c.DeleteObject(ctx, bypass)
	r.ok(err)
}
