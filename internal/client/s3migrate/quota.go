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

// broughtQuota is the quota that the last run left; 0: none.
func (b *bucketCopy) broughtQuota() int64 {
	bytes, _ := strconv.ParseInt(b.state.Settings["quota"], 10, 64) // 0 without a note
	return bytes
}

// copyQuota carries MinIO's quota. onlyMore leaves it alone unless that makes room.
func (b *bucketCopy) copyQuota(ctx context.Context, onlyMore bool) error {
	if b.run.o.Quotas == nil || !b.from.minio {
		return nil
	}
	want, err := b.from.quota(ctx)
	switch {
	case errors.Is(err, errNoAdminAPI):
		b.run.noteOnce("quotas are not read: MinIO's admin API is not reachable at this address")
		return nil
	case err != nil, onlyMore && want != 0 && want <= b.broughtQuota():
		return err
	}
	return b.carryQuota(ctx, want)
}

// carryQuota is carry for the quota.
func (b *bucketCopy) carryQuota(ctx context.Context, want int64) (err error) {
	var has int64
	if b.exists {
		if has, err = b.run.o.Quotas.Quota(ctx, b.to.name); err != nil {
			return err
		}
	}
	switch brought := b.broughtQuota(); {
	case has == want && want == brought:
		return nil
	case has == want:
	case want == 0 && brought == 0:
		b.findOnce(OnlyInStrake, "it has a quota in Strake and none at the source: strake quota set changes it")
		return nil
	case has == brought || b.run.o.Overwrite:
		if b.would("set quota of", "", "") {
			return nil
		}
		if err := b.run.o.Quotas.SetQuota(ctx, b.to.name, want); err != nil {
			return err
		}
	case want == brought:
		b.noteOnce("setting quota was changed in Strake, and stays so")
		return nil
	default:
		return fmt.Errorf("%d bytes at the source (0: none) and %d in Strake: %w", want, has, errSettingConflict)
	}
	return b.noteSetting(ctx, "quota", strconv.FormatInt(want, 10))
}
