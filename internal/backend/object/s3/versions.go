package s3

import (
	"context"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
)

var _ provider.Versioned = (*bucket)(nil)

// Versioning implements provider.Versioned. While versioning is suspended, a deletion removes the object.
func (b *bucket) Versioning(ctx context.Context) (bool, error) {
	out, err := b.client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: &b.name})
	if err != nil {
		return false, classify(err)
	}
	return out.Status == types.BucketVersioningStatusEnabled, nil
}

func (b *bucket) lifecycleRules(ctx context.Context) ([]types.LifecycleRule, error) {
	out, err := b.client.GetBucketLifecycleConfiguration(ctx, &s3.GetBucketLifecycleConfigurationInput{Bucket: &b.name})
	if code(err) == "NoSuchLifecycleConfiguration" {
		return nil, nil
	}
	if err != nil {
		return nil, classify(err)
	}
	return out.Rules, nil
}

// rulePrefix returns the prefix of the keys to which a rule applies. ok is false if it applies to none of ours, which have no tags.
func rulePrefix(r *types.LifecycleRule) (prefix string, ok bool) {
	prefix = aws.ToString(r.Prefix) //nolint:staticcheck // older rules have no filter
	if f := r.Filter; f != nil {
		if f.Tag != nil || f.And != nil && len(f.And.Tags) > 0 {
			return "", false
		}
		if prefix += aws.ToString(f.Prefix); f.And != nil {
			prefix += aws.ToString(f.And.Prefix)
		}
	}
	return prefix, r.Status == types.ExpirationStatusEnabled
}

// Expires implements provider.Versioned. A deleted segment has one version, so a rule that keeps the newest versions
// removes none.
func (b *bucket) Expires(ctx context.Context, prefix string) (bool, error) {
	rules, err := b.lifecycleRules(ctx)
	return slices.ContainsFunc(rules, func(r types.LifecycleRule) bool {
		below, ok := rulePrefix(&r)
		e := r.NoncurrentVersionExpiration
		return ok && e != nil && aws.ToInt32(e.NewerNoncurrentVersions) == 0 && strings.HasPrefix(prefix, below)
	}), err
}

// Expiry implements provider.Versioned. An expiration without days or a date removes only delete markers.
func (b *bucket) Expiry(ctx context.Context, prefix string) (worst object.Expiry, err error) {
	rules, err := b.lifecycleRules(ctx)
	archives := func(t types.Transition) bool {
		return t.StorageClass == types.TransitionStorageClassGlacier || t.StorageClass == types.TransitionStorageClassDeepArchive
	}
	for _, r := range rules {
		switch below, ok := rulePrefix(&r); {
		case !ok || !provider.PrefixesOverlap(prefix, below):
		case r.Expiration != nil && (aws.ToInt32(r.Expiration.Days) > 0 || r.Expiration.Date != nil):
			return object.Deletes, nil
		case slices.ContainsFunc(r.Transitions, archives):
			worst = object.Archives
		}
	}
	return worst, err
}
