package osfs

import (
	"errors"
	"io/fs"
	"os"
	"path"
)

// ReplaceFile atomically creates or replaces a file. After a power cut the file has either the old or the new
// content, and the new content if ReplaceFile had returned nil. It writes through name.tmp, overwriting any that
// a crash has left, so calls for the same name must not overlap.
func ReplaceFile(fsys FS, name string, data []byte, perm fs.FileMode) error {
	tmp := name + ".tmp"
	err := WriteSynced(fsys, tmp, data, perm)
	if err == nil {
		err = Rename(fsys, tmp, name)
	}
	if err != nil {
		if rmErr := fsys.Remove(tmp); rmErr != nil && !errors.Is(rmErr, fs.ErrNotExist) {
			err = errors.Join(err, rmErr)
		}
		return err
	}
	return fsys.SyncDir(path.Dir(name))
}

// WriteSynced creates or truncates a file, writes data and syncs it. A new name is durable only after SyncDir.
// After an error a partial file may remain.
func WriteSynced(fsys FS, name string, data []byte, perm fs.FileMode) error {
	f, err := fsys.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
