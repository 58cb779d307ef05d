package s3

import (
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// lockByDefault gives the bucket a default retention.
func (r *rig) lockByDefault() {
	_, err := r.PutObjectLockConfiguration(r.t.Context(), &s3.PutObjectLockConfigurationInput{Bucket: box(), ObjectLockConfiguration: &types.ObjectLockConfiguration{
		ObjectLockEnabled: types.ObjectLockEnabledEnabled,
		Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeCompliance, Days: aws.Int32(1)}},
	}})
	must(r.t, err)
}

// TestLockedWithItsCommit: however an object is written, the transaction that makes it visible locks it. The rig's
// Options.Retain locks nothing, as if the server crashed before a second step.
func TestLockedWithItsCommit(t *testing.T) {
	r, ctx, key := newVolumeRig(t), t.Context(), aws.String("d/k")
	r.put("source", "copied")
	r.lockByDefault()
	r.put("d/k", "small")
	r.put("d/k", strings.Repeat("x", smallPut+1))
	_, err := r.CopyObject(ctx, &s3.CopyObjectInput{Bucket: box(), Key: key, CopySource: aws.String("box/source")})
	must(t, err)
	u, err := r.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: box(), Key: key})
	must(t, err)
	part, err := r.UploadPart(ctx, &s3.UploadPartInput{Bucket: box(), Key: key, UploadId: u.UploadId, PartNumber: aws.Int32(1), Body: strings.NewReader("part")})
	must(t, err)
	_, err = r.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{Bucket: box(), Key: key, UploadId: u.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{ETag: part.ETag, PartNumber: aws.Int32(1)}}}})
	must(t, err)
	versions := r.history("d/k")
	if len(versions) != 4 {
		t.Fatalf("%d versions, want 4", len(versions))
	}
	for _, v := range versions {
		_, err := r.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: box(), Key: key, VersionId: &v.ID})
		refused(t, err, "AccessDenied")
	}

	until := time.Now().Add(time.Hour).Truncate(time.Second)
	put, err := r.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: aws.String("held"), Body: strings.NewReader("text"),
		ObjectLockMode: types.ObjectLockModeGovernance, ObjectLockRetainUntilDate: &until, ObjectLockLegalHoldStatus: types.ObjectLockLegalHoldStatusOn})
	must(t, err)
	h, err := r.HeadObject(ctx, &s3.HeadObjectInput{Bucket: box(), Key: aws.String("held")})
	must(t, err)
	if *h.ETag != *put.ETag || h.ObjectLockMode != types.ObjectLockModeGovernance || !until.Equal(aws.ToTime(h.ObjectLockRetainUntilDate)) ||
		h.ObjectLockLegalHoldStatus != types.ObjectLockLegalHoldStatusOn {
		t.Errorf("ETag %s, mode %q until %v, legal hold %q", *h.ETag, h.ObjectLockMode, h.ObjectLockRetainUntilDate, h.ObjectLockLegalHoldStatus)
	}
	release := []vfs.Op{{Kind: vfs.OpXattr, Path: "/box/held", To: vfs.RetentionXattr, Data: []byte(policy.Retained{Mode: policy.Governance, Until: until}.String())}}
	_, err = r.local.Batch(ctx, &fsapi.Cred{Door: door}, release)
	fails(t, fsapi.Invalid, err)
}

// TestLockedAtEarlierLeader: where a batch cannot set a retention, as that of the model, a second step does.
func TestLockedAtEarlierLeader(t *testing.T) {
	r := newRig(t)
	r.versioning(types.BucketVersioningStatusEnabled)
	r.lockByDefault()
	r.put("k", "text")
	a, err := r.fs.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "box")
	must(t, err)
	a, err = r.fs.Lookup(t.Context(), fsapi.Root, a.Ino, "k")
	must(t, err)
	if _, ok := r.held.Load(a.Ino); !ok {
		t.Error("the object has no retention")
	}
}
