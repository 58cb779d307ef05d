package recovery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// owner is the user who will run the server, where root recovers for another one, as under sudo.
type owner struct {
	uid, gid int
	top      string // the data directory, or the highest directory above it that did not exist
	existed  bool
}

// ownerOf returns the owner of a data directory, or of the directory in which it will be made; nil unless this
// process is root's and that is another user.
func ownerOf(data string) *owner {
	if os.Geteuid() != 0 {
		return nil
	}
	for at, top := data, data; at != filepath.Dir(at); at, top = filepath.Dir(at), at {
		fi, err := os.Stat(at)
		if err != nil {
			continue
		}
		if st, ok := fi.Sys().(*syscall.Stat_t); ok && st.Uid != 0 {
			return &owner{uid: int(st.Uid), gid: int(st.Gid), top: top, existed: at == data}
		}
		break
	}
	return nil
}

// give hands the data directory to the owner, and what Strake keeps in the directories among the drives. These
// may come from a machine with other user ids. Unless the recovery has begun, it hands over only what looking at
// the directory has made. It does nothing for a nil owner.
func (o *owner) give(begun bool, places []string) error {
	if o == nil {
		return nil
	}
	trees := []string{"."}
	if !begun && o.existed {
		trees = []string{"lock", "reserve", "meta"}
	}
	errs := []error{o.giveTrees(o.top, trees...)}
	for _, where := range places {
		if begun && !drives.IsURL(where) {
			errs = append(errs, o.giveDrive(where))
		}
	}
	return fsapi.Wrap(fsapi.NotPermitted, errors.Join(errs...), "give the files to the owner of the data directory")
}

func (o *owner) giveDrive(root string) error {
	trees := []string{dir.Private(""), blob.SegmentPrefix, blob.ShardPrefix, checkpoint.Prefix, filepath.Dir(rollback.KnockName)}
	return errors.Join(o.giveTrees(root, trees...), os.Chown(root, o.uid, o.gid))
}

// giveTrees changes the owner of some trees in a directory. It follows no link out of that directory.
func (o *owner) giveTrees(path string, trees ...string) error {
	root, err := os.OpenRoot(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, tree := range trees {
		err = errors.Join(err, fs.WalkDir(root.FS(), strings.TrimSuffix(tree, "/"), func(name string, _ fs.DirEntry, err error) error {
			if err == nil {
				err = root.Lchown(name, o.uid, o.gid)
			}
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			return err
		}))
	}
	return errors.Join(err, root.Close())
}
