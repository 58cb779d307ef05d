package recovery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/drives"
)

// owner is the user who will run the server when root recovers a store for another user, as under sudo.
type owner struct {
	uid, gid int
	top      string // the data directory, or the highest directory above it that did not exist
	existed  bool
}

// ownerOf returns the owner of a data directory, or of its nearest existing ancestor. It returns nil unless
// this process runs as root and the owner is another user.
func ownerOf(data string) *owner {
	if os.Geteuid() != 0 {
		return nil
	}
	for at, top := data, data; at != filepath.Dir(at); at, top = filepath.Dir(at), at {
		fi, err := os.Stat(at)
		if err != nil {
			continue
		}
		if uid, gid := osfs.OwnerOf(fi); uid != 0 {
			return &owner{uid: uid, gid: gid, top: top, existed: at == data}
		}
		break
	}
	return nil
}

// chown gives the owner the data directory and Strake's files on the directory drives among places, which may
// come from a machine with other user IDs. If the recovery has not begun, it covers only the files that
// inspecting the data directory may have created. It does nothing if o is nil.
func (o *owner) chown(begun bool, places []string) error {
	if o == nil {
		return nil
	}
	trees := []string{"."}
	if !begun && o.existed {
		trees = []string{"lock", "reserve", "meta"}
	}
	errs := []error{o.chownTrees(o.top, trees...)}
	for _, where := range places {
		if begun && !drives.IsURL(where) {
			errs = append(errs, o.chownDrive(where))
		}
	}
	return fsapi.Wrap(fsapi.NotPermitted, errors.Join(errs...), "give the files to the owner of the data directory")
}

func (o *owner) chownDrive(root string) error {
	trees := []string{dir.Private(""), blob.SegmentPrefix, blob.ShardPrefix, checkpoint.Prefix, checkpoint.FormerPrefix, filepath.Dir(rollback.KnockName)}
	return errors.Join(o.chownTrees(root, trees...), os.Chown(root, o.uid, o.gid))
}

// chownTrees changes the owner of some trees in a directory. It follows no link out of that directory.
func (o *owner) chownTrees(path string, trees ...string) error {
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
