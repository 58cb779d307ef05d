package s3

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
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
// Options.SetRetention locks nothing, as if the server crashed before a second step.
func TestLockedWithItsCommit(t *testing.T) {
	r, ctx, key := newVolumeRig(t), t.Context(), aws.String("d/k")
	r.put("source", "copied")
	r.lockByDefault()
	r.put("d/k", "small")
	r.put("d/k", strings.Repeat("x", maxSmallPutBytes+1))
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
	_, err = r.local.Batch(ctx, &fsapi.Cred{Door: fsapi.ParseDoor(doorName)}, release)
	fails(t, fsapi.Invalid, err)
}

// Tags and ACLs change under every kind of lock, through S3 alone. Nothing else of the record does.
func TestLabelsOfLocked(t *testing.T) {
	r, ctx := newVolumeRig(t), t.Context()
	must(t, r.mount.write("plain", "text", 0))
	must(t, r.local.SetRetention(ctx, fsapi.Root, r.mount.ino("plain"), policy.Retained{Hold: true}, policy.Override{}))
	r.lockByDefault()
	must(t, r.web.put("web", "text"))
	old, err := r.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: aws.String("k"), Metadata: map[string]string{"a": "<b>"}, Body: strings.NewReader("old")})
	must(t, err)
	r.put("k", "new")
	for _, in := range []s3.HeadObjectInput{{Key: aws.String("k")}, {Key: aws.String("k"), VersionId: old.VersionId}, {Key: aws.String("plain")}, {Key: aws.String("web")}} {
		in.Bucket = box()
		described := func(tags int32) string {
			h, err := r.HeadObject(ctx, &in)
			must(t, err)
			if aws.ToInt32(h.TagCount) != tags {
				t.Errorf("%s has %d tags, want %d", *in.Key, aws.ToInt32(h.TagCount), tags)
			}
			return fmt.Sprint(*h.ETag, *h.LastModified, *h.VersionId, h.Metadata, h.ObjectLockMode, aws.ToTime(h.ObjectLockRetainUntilDate), h.ObjectLockLegalHoldStatus)
		}
		before := described(0)
		_, err = r.PutObjectTagging(ctx, &s3.PutObjectTaggingInput{Bucket: box(), Key: in.Key, VersionId: in.VersionId,
			Tagging: &types.Tagging{TagSet: []types.Tag{{Key: aws.String("scanned"), Value: aws.String("yes")}}}})
		must(t, err)
		_, err = r.PutObjectAcl(ctx, &s3.PutObjectAclInput{Bucket: box(), Key: in.Key, VersionId: in.VersionId, ACL: types.ObjectCannedACLAuthenticatedRead})
		must(t, err)
		tagged := described(1)
		_, err = r.DeleteObjectTagging(ctx, &s3.DeleteObjectTaggingInput{Bucket: box(), Key: in.Key, VersionId: in.VersionId})
		must(t, err)
		if after := described(0); tagged != before || after != before {
			t.Errorf("%s was %s, then %s and %s", *in.Key, before, tagged, after)
		}
	}
	r.has("k", "new old")

	ino, keeper := r.mount.ino("k"), otherDoor{t, r.local, &fsapi.Cred{Door: fsapi.ParseDoor(doorName)}}
	stored, err := r.local.Getxattr(ctx, fsapi.Root, ino, vfs.ObjectXattr)
	must(t, err)
	set := func(d otherDoor, from, to string) error {
		return d.batch(vfs.Op{Kind: vfs.OpXattr, Path: "/box/k", To: vfs.ObjectXattr, Data: []byte(strings.Replace(string(stored), from, to, 1))})
	}
	const tags = `{"tags":[{"key":"a","value":"b"}],`
	fails(t, fsapi.Immutable, set(r.mount, "{", tags))
	fails(t, fsapi.Immutable, set(r.web, "{", tags))
	for from, to := range map[string]string{"{": tags + `"meta":{"a":"c"},`, " ": "0 ", `"etag":"`: `"etag":"0`, `"version"`: `"tags"`, "}": ""} {
		fails(t, fsapi.Immutable, set(keeper, from, to))
	}
	fails(t, fsapi.Immutable, r.local.Removexattr(ctx, keeper.c, ino, vfs.ObjectXattr))
	must(t, set(keeper, "{", tags))
}

// A deletion that bypasses governance clears the whole retention, and so must exclude a concurrent legal hold.
func TestBypassAndLegalHoldShareALock(t *testing.T) {
	r, ctx, key := newVolumeRig(t), t.Context(), aws.String("k")
	var locked atomic.Int32
	r.door.opts.SetRetention = func(ctx context.Context, _ string, ino fsapi.Ino, p policy.Retained, override policy.Override) error {
		if unlock, free := r.door.locks.TryLock("versions/box/k"); free {
			unlock()
		} else {
			locked.Add(1)
		}
		return r.local.SetRetention(ctx, fsapi.Root, ino, p, override)
	}
	r.lockByDefault()
	put, err := r.PutObject(ctx, &s3.PutObjectInput{
		Bucket: box(), Key: key, ObjectLockMode: types.ObjectLockModeGovernance, ObjectLockRetainUntilDate: aws.Time(time.Now().Add(time.Hour)),
	})
	must(t, err)
	_, err = r.PutObjectLegalHold(ctx, &s3.PutObjectLegalHoldInput{Bucket: box(), Key: key, LegalHold: &types.ObjectLockLegalHold{Status: types.ObjectLockLegalHoldStatusOff}})
	must(t, err)
	_, err = r.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: box(), Key: key, VersionId: put.VersionId, BypassGovernanceRetention: aws.Bool(true)})
	must(t, err)
	if n := locked.Load(); n != 2 {
		t.Errorf("%d of 2 requests held the lock", n)
	}
}

// Another door sets a legal hold after the request has read the retention.
func TestConcurrentLegalHoldSurvives(t *testing.T) {
	key, until := aws.String("k"), time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	held := policy.Retained{Mode: policy.Governance, Until: until, Hold: true}
	for name, request := range map[string]func(r *rig, version *string) error{
		"bypass": func(r *rig, version *string) error {
			_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: key, VersionId: version, BypassGovernanceRetention: aws.Bool(true)})
			return err
		},
		"extension": func(r *rig, version *string) error {
			longer := &types.ObjectLockRetention{Mode: "GOVERNANCE", RetainUntilDate: aws.Time(until.Add(time.Hour))}
			_, err := r.PutObjectRetention(t.Context(), &s3.PutObjectRetentionInput{Bucket: box(), Key: key, VersionId: version, Retention: longer})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newVolumeRig(t)
			r.door.opts.SetRetention = func(ctx context.Context, _ string, ino fsapi.Ino, p policy.Retained, override policy.Override) error {
				if err := r.local.SetRetention(ctx, fsapi.Root, ino, held, policy.Override{}); err != nil {
					return err
				}
				return r.local.SetRetention(ctx, fsapi.Root, ino, p, override)
			}
			r.lockByDefault()
			put, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: key, ObjectLockMode: "GOVERNANCE", ObjectLockRetainUntilDate: &until})
			must(t, err)
			if request(r.rig, put.VersionId) == nil {
				t.Fatal("the request succeeded")
			}
			if got, err := r.local.Retention(t.Context(), r.mount.ino("k")); got != held || err != nil {
				t.Errorf("retention %v, want %v: %v", got, held, err)
			}
		})
	}
}
