package daemon

import (
	"context"
	"fmt"
	"os"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// firstUserName is the user that a store has from its first start.
const firstUserName = "admin"

// firstUser creates an administrator if the store has no user, and writes an access key to a file that only its
// owner can read. The user has the uid and gid of the server process, which owns the volume's root.
func (s *server) firstUser(ctx context.Context) (k iam.AccessKey, err error) {
	n := s.store
	if !n.Users.Empty() || n.Follower != nil {
		return k, nil
	}
	err = n.Users.CreateUser(ctx, iam.User{Name: firstUserName, Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid()), Policies: []string{iam.Administrator}})
	if err != nil {
		return k, err
	}
	if k, err = n.Users.CreateKey(ctx, iam.AccessKey{User: firstUserName, Note: "made at the first start"}); err != nil {
		return k, err
	}
	text := fmt.Sprintf("[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", k.ID, k.Secret)
	return k, fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, n.Dir.Credentials(), []byte(text), 0o600), "write the first access key")
}
