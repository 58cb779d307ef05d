package osfs

import (
	"errors"
	"io/fs"
	"path"
)

// MkdirSynced is like MkdirAll, but also makes the directory and all new ancestors durable.
func MkdirSynced(fsys FS, name string, perm fs.FileMode) error {
	parents := []string{path.Dir(name)}
	for dir := path.Dir(name); ; dir = path.Dir(dir) {
		_, err := fsys.Stat(dir)
		if err == nil || dir == path.Dir(dir) {
			break
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		parents = append(parents, path.Dir(dir))
	}
	if err := MkdirAll(fsys, name, perm); err != nil {
		return err
	}
	for _, dir := range parents {
		if err := fsys.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}
