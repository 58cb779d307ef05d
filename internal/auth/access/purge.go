package access

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// MayPurge checks that a user may delete for good what was at a path: that takes the right to delete there, in their
// own private folder. A share or another policy is not enough, because the trash is the owner's protection against
// those who may write. The caller also checks MayRestore. fsapi.Access.
func (v *View) MayPurge(ctx context.Context, path string, dir bool) error {
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	if path = v.clean(path); d.User == nil || !v.checker.isDefault(v.volume) || !InHome(d.User, v.checker.Place(v.volume, path, dir)) {
		return fsapi.Errorf(fsapi.Access, "you can empty the trash only of what was inside your private folder: ask the folder's owner, or an administrator")
	}
	return d.allow(path, dir, DeleteObject)
}

// InHome reports whether a place lies below the private folder of a user.
func InHome(who *iam.Identity, p Place) bool {
	home, ok := who.Home()
	return ok && p.Bucket == home.Bucket && strings.HasPrefix(p.Key, home.Prefix())
}
