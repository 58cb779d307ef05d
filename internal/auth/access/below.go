package access

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// MayListAll reports whether a listing of a directory has all its entries, without a check of each.
func (v *View) MayListAll(ctx context.Context, dir fsapi.Ino) bool {
	d, path, _, err := v.beginInode(ctx, dir)
	return err == nil && d.allow(path, true, ListBucket) == nil
}

// MayChangeAllBelow reports whether the principal may list a directory, and create, rename and remove any name in it, and
// likewise in the directories that it creates there. The names of S3's internal files are the exception. It returns false when in doubt.
func (v *View) MayChangeAllBelow(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino) bool {
	d, path, _, err := v.beginInode(ctx, dir)
	if err != nil || d.Confined() && dir == fsapi.RootIno || d.allow(path, true, ListBucket) != nil {
		return false
	}
	// Only a wildcard at the end of a pattern matches both of these.
	for _, probe := range []string{"/\x01", "/\x02\x02/\x02"} {
		for _, isDir := range []bool{false, true} {
			if d.allow(path+probe, isDir, GetObject, PutObject, DeleteObject) != nil {
				return false
			}
		}
	}
	if d.User == nil {
		return true
	}
	p, err := d.bucketAt(path, true)
	if err != nil || d.User.Name == "" {
		return false
	}
	who := d.User
	if who.HasShares() {
		if who, err = d.bucket.Locate(who); err != nil {
			return false
		}
	}
	if who.DeniesPartOf(strings.TrimSuffix(p.Resource(), "/")+"/", d.bucket.policy) {
		return false
	}
	c = d.cred(c)
	a, err := v.fs.Getattr(ctx, dir)
	ownsEntries := a.Mode&fsapi.ModeSticky == 0 || c.Uid == 0 || c.Uid == a.Uid
	return err == nil && ownsEntries && v.fs.Access(ctx, c, dir, mayRead|mayWrite|maySearch) == nil
}
