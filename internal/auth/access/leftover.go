package access

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// ReferencesAccount reports whether any bucket of the default volume names account as its owner or in its ACL. This
// detects rights left behind by guests and by users whom an earlier release deleted, which a new user of the
// same name must not inherit. It scans the whole root directory.
func (c *Checker) ReferencesAccount(ctx context.Context, account string) (found bool, err error) {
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
