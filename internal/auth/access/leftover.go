package access

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Recorded reports whether a bucket of the default volume has an account as its owner or in its ACL.
// It finds what guests, and users whom an earlier release deleted, have left. It reads the whole root.
func (c *Checker) Recorded(ctx context.Context, account string) (found bool, err error) {
	fs, _, err := c.volumes.Volume("")
	if err != nil {
		return false, err
	}
	root, err := fs.OpenDir(ctx, fsapi.Root, fsapi.RootIno)
	if err != nil {
		return false, err
	}
	defer root.Close()
	id := iam.CanonicalID(account)
	err = root.ReadNames(ctx, "", BucketXattr, func(_ fsapi.Dirent, value []byte) bool {
		var r Rules
		if json.Unmarshal(value, &r) == nil {
			found = r.Owner == account || slices.ContainsFunc(r.Grants, func(e objectmeta.Grant) bool { return e.Grantee == id })
		}
		return !found
	})
	return found, err
}
