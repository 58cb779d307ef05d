package vfs

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// StoreLike gives the temporary file or directory temp the copies and the ack=remote that are set on the inodes like,
// outermost first. An upload calls it before it writes, so that it is acknowledged with the copies of the place where
// its content will end up (D2, D15). c must be allowed to set the policy of temp.
//
// It ignores inodes that are gone, and a policy that the drives no longer allow. Other errors are those of fs.
func StoreLike(ctx context.Context, fs FS, c *fsapi.Cred, temp fsapi.Ino, like ...fsapi.Ino) error {
	var p policy.Policy
	for _, ino := range like {
		text, err := fs.Getxattr(ctx, c, ino, PolicyXattr)
		if errors.Is(err, fsapi.NoAttr) || errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
			continue
		}
		if err != nil {
			return err
		}
		own, err := policy.Parse(string(text))
		if err != nil {
			return err
		}
		p = policy.Policy{Copies: own.Copies, Ack: own.Ack}.Or(p)
	}
	if p.Ack != policy.AckRemote {
		p.Ack = ""
	}
	if p.IsZero() {
		return nil
	}
	if err := fs.Setxattr(ctx, c, temp, PolicyXattr, []byte(p.String()), 0); !errors.Is(err, fsapi.Invalid) {
		return err
	}
	return nil
}
