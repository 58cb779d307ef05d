package access

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// LastSeen returns a bucket as Checker.Bucket last found it, or nil. It may have changed or gone since, so a decision
// based on it holds only for a transaction that verifies its Digest.
func (c *Checker) LastSeen(ctx context.Context, name string) *Bucket {
	fs, volume, err := c.volumes.Volume("")
	if err != nil {
		return nil
	}
	c.mu.Lock()
	known, whole := c.buckets[bucketKey{volume, name}], c.buckets[bucketKey{name, name}]
	c.mu.Unlock()
	// No transaction of another volume can tell whether a directory of the default one hides it.
	if whole != nil && name != volume && (c.isOwnName(ctx, name) || lacksName(ctx, fs, name)) {
		known = whole
		if fs, volume, err = c.volumes.Volume(name); err != nil {
			return nil
		}
	}
	if known == nil {
		return nil
	}
	b := *known
	b.FS, b.folders = c.masked(fs), &locator{ctx: ctx, checker: c, fs: fs, volume: volume}
	return &b
}

func lacksName(ctx context.Context, fs vfs.FS, name string) bool {
	_, err := fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, name)
	return errors.Is(err, fsapi.NotExist)
}

// Digest is the bucket's vfs.BucketDigest.
func (b *Bucket) Digest() []byte { return vfs.BucketDigest(&b.Root, b.Settings, b.policyText) }
