package s3

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/age"
)

func TestLifecycle(t *testing.T) {
	r := newUnversionedRig(t).rig
	const day = 24 * time.Hour
	rule := func(id string, f *types.LifecycleRuleFilter) types.LifecycleRule {
		return types.LifecycleRule{ID: &id, Status: types.ExpirationStatusEnabled, Filter: f}
	}
	logs := rule("logs", &types.LifecycleRuleFilter{Prefix: aws.String("logs/")})
	logs.Expiration = &types.LifecycleExpiration{Days: aws.Int32(3)}
	tagged := rule("tagged", &types.LifecycleRuleFilter{Tag: &types.Tag{Key: aws.String("keep"), Value: aws.String("no")}})
	tagged.Expiration = &types.LifecycleExpiration{Days: aws.Int32(1)}
	old := rule("old", &types.LifecycleRuleFilter{Prefix: aws.String("")})
	old.NoncurrentVersionExpiration = &types.NoncurrentVersionExpiration{NoncurrentDays: aws.Int32(5), NewerNoncurrentVersions: aws.Int32(1)}
	old.AbortIncompleteMultipartUpload = &types.AbortIncompleteMultipartUpload{DaysAfterInitiation: aws.Int32(7)}
	_, err := r.PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{Bucket: box(), VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled}})
	must(t, err)
	_, err = r.PutBucketLifecycleConfiguration(t.Context(), &s3.PutBucketLifecycleConfigurationInput{Bucket: box(), LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{logs, tagged, old}}})
	must(t, err)
	r.put("logs/a", "x")
	for i := range 4 {
		r.put("data", fmt.Sprint(i))
	}
	_, err = r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("tagged"), Tagging: aws.String("keep=no")})
	must(t, err)
	_, err = r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: aws.String("big")})
	must(t, err)
	for _, step := range []struct {
		after    time.Duration
		keys     []string
		versions int // delete markers are not counted
		uploads  int
	}{
		{0, []string{"data", "logs/a", "tagged"}, 6, 1},
		{2*day + time.Minute, []string{"data", "logs/a"}, 6, 1},
		{4*day + time.Minute, []string{"data"}, 6, 1},
		{6*day + time.Minute, []string{"data"}, 4, 1}, // one old version of each key stays
		{8*day + time.Minute, []string{"data"}, 4, 0},
	} {
		r.clock.SetOffset(step.after)
		applyLifecycles(t.Context(), r.door, nil)
		r.clock.SetOffset(0) // for signatures
		keys, _ := r.pages("", "", 100)
		all, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
		must(t, err)
		left, err := r.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: box()})
		must(t, err)
		if !slices.Equal(keys, step.keys) || len(all.Versions) != step.versions || len(left.Uploads) != step.uploads {
			t.Errorf("after %v: %d versions, want %d; %d uploads, want %d; keys (-want +got):\n%s", step.after, len(all.Versions), step.versions, len(left.Uploads), step.uploads, cmp.Diff(step.keys, keys))
		}
	}
}

func TestWrongDateExpiresNothing(t *testing.T) {
	const day = 24 * time.Hour
	var uptime time.Duration
	r := newRig(t, func(o *Options) {
		o.Ages = age.New(age.Options{Clock: o.Clock, Uptime: func() time.Duration { return uptime }}).Read
	})
	for _, when := range []types.LifecycleExpiration{{Days: aws.Int32(30)}, {Date: new(time.Now().UTC().Truncate(day).Add(70 * day))}} {
		must(t, r.lifecycle(types.LifecycleRule{Expiration: &when}))
		r.put("doc", "x")
		for _, want := range []int{1, 0} {
			if want == 0 {
				uptime += 40 * day
			}
			r.expireAfter(365 + uptime/day)
			if keys, _ := r.pages("", "", 100); len(keys) != want {
				t.Errorf("a year ahead, after %v, the keys are %q", uptime, keys)
			}
		}
	}
}
