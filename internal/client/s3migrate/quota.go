package s3migrate

import (
	"context"
	"errors"
	"fmt"
	"strconv"
)

// Quotas reads and sets the quotas of Strake's buckets, in bytes; 0: none.
type Quotas interface {
	Quota(ctx context.Context, bucket string) (int64, error)
	SetQuota(ctx context.Context, bucket string, bytes int64) error
}

// importedQuota returns the quota that the last run recorded, or 0.
func (b *bucketCopy) importedQuota() int64 {
	bytes, _ := strconv.ParseInt(b.state.Settings["quota"], 10, 64) // 0 if there is no record
	return bytes
}

// copyQuota copies MinIO's bucket quota. With onlyRaise, it does nothing unless the quota was raised or removed.
func (b *bucketCopy) copyQuota(ctx context.Context, onlyRaise bool) error {
	if b.run.o.Quotas == nil || !b.from.minio {
		return nil
	}
	want, err := b.from.quota(ctx)
	switch {
	case errors.Is(err, errNoAdminAPI):
		b.run.noteOnce("quotas are not read: MinIO's admin API is not reachable at this address")
		return nil
	case err != nil, onlyRaise && want != 0 && want <= b.importedQuota():
		return err
	}
	return b.mergeQuota(ctx, want)
}

// mergeQuota is the three-way merge of mergeSetting, for the quota.
func (b *bucketCopy) mergeQuota(ctx context.Context, want int64) (err error) {
	var current int64
	if b.exists {
		if current, err = b.run.o.Quotas.Quota(ctx, b.to.name); err != nil {
			return err
		}
	}
	switch imported := b.importedQuota(); {
	case current == want && want == imported:
		return nil
	case current == want:
	case want == 0 && imported == 0:
		b.reportOnce(OnlyInStrake, "it has a quota in Strake and none at the source: strake quota set changes it")
		return nil
	case current == imported || b.run.o.Overwrite:
		if b.skipForDryRun("set quota of", "", "") {
			return nil
		}
		if err := b.run.o.Quotas.SetQuota(ctx, b.to.name, want); err != nil {
			return err
		}
	case want == imported:
		b.noteOnce("setting quota was changed in Strake, and stays so")
		return nil
	default:
		return fmt.Errorf("%d bytes at the source (0: none) and %d in Strake: %w", want, current, errSettingConflict)
	}
	return b.recordSetting(ctx, "quota", strconv.FormatInt(want, 10))
}
