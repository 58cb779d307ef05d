package s3

import (
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"
)

// classes are the storage classes of all versions in a bucket, by key, the newest first.
func (r *rig) classes() map[string]string {
	r.t.Helper()
	all, err := r.ListObjectVersions(r.t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
	must(r.t, err)
	out := map[string]string{}
	for _, v := range all.Versions {
		out[*v.Key] = strings.TrimSpace(out[*v.Key] + " " + string(v.StorageClass))
	}
	return out
}

func lifecycle(rules ...types.LifecycleRule) *s3.PutBucketLifecycleConfigurationInput {
	for i := range rules {
		rules[i].Status = types.ExpirationStatusEnabled
		if rules[i].Filter == nil {
			rules[i].Filter = &types.LifecycleRuleFilter{Prefix: aws.String("")}
		}
	}
	return &s3.PutBucketLifecycleConfigurationInput{Bucket: box(), LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: rules}}
}

func TestTransitions(t *testing.T) {
	r := newUnversionedRig(t).rig
	const day = 24 * time.Hour
	_, err := r.PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{Bucket: box(), VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled}})
	must(t, err)
	in := lifecycle(types.LifecycleRule{
		ID: aws.String("slow"),
		Transitions: []types.Transition{
			{Days: aws.Int32(3), StorageClass: types.TransitionStorageClassStandardIa},
			{Days: aws.Int32(6), StorageClass: types.TransitionStorageClassDeepArchive},
		},
		NoncurrentVersionTransitions: []types.NoncurrentVersionTransition{{NoncurrentDays: aws.Int32(1), NewerNoncurrentVersions: aws.Int32(1), StorageClass: types.TransitionStorageClassGlacierIr}},
	})
	put, err := r.PutBucketLifecycleConfiguration(t.Context(), in)
	must(t, err)
	if put.TransitionDefaultMinimumObjectSize != types.TransitionDefaultMinimumObjectSizeAllStorageClasses128k {
		t.Errorf("the smallest size is %q", put.TransitionDefaultMinimumObjectSize)
	}
	got, err := r.GetBucketLifecycleConfiguration(t.Context(), &s3.GetBucketLifecycleConfigurationInput{Bucket: box()})
	must(t, err)
	if diff := cmp.Diff(in.LifecycleConfiguration.Rules[0].Transitions, got.Rules[0].Transitions, cmp.AllowUnexported(types.Transition{})); diff != "" {
		t.Errorf("transitions come back otherwise (-want +got):\n%s", diff)
	}
	large := strings.Repeat("x", 128<<10)
	for range 3 {
		r.put("large", large)
	}
	r.put("small", "x")
	for _, step := range []struct {
		after time.Duration
		want  map[string]string
	}{
		{0, map[string]string{"large": "STANDARD STANDARD STANDARD", "small": "STANDARD"}},
		{2*day + time.Minute, map[string]string{"large": "STANDARD STANDARD GLACIER_IR", "small": "STANDARD"}}, // the oldest of three
		{4*day + time.Minute, map[string]string{"large": "STANDARD_IA STANDARD GLACIER_IR", "small": "STANDARD"}},
		{7*day + time.Minute, map[string]string{"large": "GLACIER_IR STANDARD GLACIER_IR", "small": "STANDARD"}},
		{8 * day, map[string]string{"large": "GLACIER_IR STANDARD GLACIER_IR", "small": "STANDARD"}}, // none is moved twice
	} {
		r.clock.SetOffset(step.after)
		applyLifecycles(t.Context(), r.door, nil)
		r.clock.SetOffset(0)
		if diff := cmp.Diff(step.want, r.classes()); diff != "" {
			t.Errorf("after %v, classes (-want +got):\n%s", step.after, diff)
		}
	}

	// What cannot go yet keeps its class, and goes when it can.
	r.stuck.Store(true)
	r.put("new", large)
	r.clock.SetOffset(4 * day)
	applyLifecycles(t.Context(), r.door, nil)
	r.clock.SetOffset(0)
	if c := r.classes()["new"]; c != "STANDARD" {
		t.Errorf("what did not move has the class %s", c)
	}
	r.stuck.Store(false)
	r.clock.SetOffset(5 * day)
	applyLifecycles(t.Context(), r.door, nil)
	r.clock.SetOffset(0)
	if c := r.classes()["new"]; c != "STANDARD_IA" {
		t.Errorf("what could move then has the class %q", c)
	}
}

// A lifecycle that could not be carried out is refused when it is set.
func TestTransitionsRefused(t *testing.T) {
	r := newRig(t)
	move := func(days int32, c types.TransitionStorageClass) []types.Transition {
		return []types.Transition{{Days: &days, StorageClass: c}}
	}
	r.stuck.Store(true)
	for name, c := range map[string]struct {
		rule types.LifecycleRule
		code string
	}{
		"class":     {types.LifecycleRule{Transitions: move(1, "WARM")}, "MalformedXML"},
		"negative":  {types.LifecycleRule{Transitions: move(-1, "STANDARD_IA")}, "InvalidArgument"},
		"no time":   {types.LifecycleRule{Transitions: []types.Transition{{StorageClass: "STANDARD_IA"}}}, "MalformedXML"},
		"too late":  {types.LifecycleRule{Transitions: move(5, "STANDARD_IA"), Expiration: &types.LifecycleExpiration{Days: aws.Int32(5)}}, "InvalidArgument"},
		"no policy": {types.LifecycleRule{Transitions: move(1, "GLACIER")}, "InvalidRequest"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := r.PutBucketLifecycleConfiguration(t.Context(), lifecycle(c.rule))
			refused(t, err, c.code)
		})
	}
	_, err := r.GetBucketLifecycleConfiguration(t.Context(), &s3.GetBucketLifecycleConfigurationInput{Bucket: box()})
	refused(t, err, "NoSuchLifecycleConfiguration")
}
