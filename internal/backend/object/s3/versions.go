package s3

import (
	"context"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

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

// Expires implements provider.Versioned.
func (b *bucket) Expires(ctx context.Context, prefix string) (bool, error) {
	out, err := b.client.GetBucketLifecycleConfiguration(ctx, &s3.GetBucketLifecycleConfigurationInput{Bucket: &b.name})
	if code(err) == "NoSuchLifecycleConfiguration" {
		return false, nil
	}
	if err != nil {
		return false, classify(err)
	}
	return slices.ContainsFunc(out.Rules, func(r types.LifecycleRule) bool { return expires(&r, prefix) }), nil
}

// expires reports whether a rule removes all noncurrent versions below a prefix. A deleted segment has
// one version and no tags, so a rule that keeps the newest versions, or selects by tag, removes none.
func expires(r *types.LifecycleRule, prefix string) bool {
	e := r.NoncurrentVersionExpiration
	if r.Status != types.ExpirationStatusEnabled || e == nil || aws.ToInt32(e.NewerNoncurrentVersions) > 0 {
		return false
	}
	below := aws.ToString(r.Prefix) //nolint:staticcheck // older rules have no filter
	if f := r.Filter; f != nil {
		if f.Tag != nil || f.And != nil && len(f.And.Tags) > 0 {
			return false
		}
		if below += aws.ToString(f.Prefix); f.And != nil {
			below += aws.ToString(f.And.Prefix)
		}
	}
	return strings.HasPrefix(prefix, below)
}
