package access

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// LastSeen returns the cached state of a bucket, or nil. The bucket may since have changed or been deleted, so
// a decision based on the result is valid only for a transaction that verifies its Digest.
func (c *Checker) LastSeen(ctx context.Context, name string) *Bucket {
	fs, volume, err := c.volumes.Volume("")
	if err != nil {
		return nil
	}
	c.mu.Lock()
	known, volumeBucket := c.buckets[bucketKey{volume, name}], c.buckets[bucketKey{name, name}]
	c.mu.Unlock()
	// A transaction in another volume cannot verify that no directory of the default volume hides the bucket,
	// so that is checked here.
	if volumeBucket != nil && name != volume && (c.isOwnName(ctx, name) || lacksName(ctx, fs, name)) {
		known = volumeBucket
		if fs, volume, err = c.volumes.Volume(name); err != nil {
			return nil
		}
	}
	if known == nil {
		return nil
	}
	b := *known
	b.FS, b.folders = c.withUmask(fs), &locator{ctx: ctx, checker: c, fs: fs, volume: volume}
	return &b
}

func lacksName(ctx context.Context, fs vfs.FS, name string) bool {
	_, err := fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, name)
	return errors.Is(err, fsapi.NotExist)
}

// Digest returns the bucket's vfs.BucketDigest.
func (b *Bucket) Digest() []byte { return vfs.BucketDigest(&b.Root, b.Settings, b.policyText) }
