package compound

import (
	"bytes"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// A client mounts /VOLUME by looking that name up in the root, as a program would. So under an export of /, the root lists each
// other volume. It is a symbolic link into volumesDir: Linux follows that when it mounts, and programs that copy, mirror or empty
// the root do not descend into it.
//
// Other clients walk their whole mount path in the compound that begins with PUTROOTFH, and follow no links. Such a lookup
// gets the volume itself.

// volumesDir is a pseudo directory with the roots of the other volumes.
const volumesDir = "/" + vfs.VirtualName + "/volumes"

// linkTarget is the text of a link to a volume.
func (o *object) linkTarget() string { return o.pseudo[1:] }

// holdsVolumes reports whether a directory is the parent of volumesDir.
func holdsVolumes(c *compound, t *fsal.Target) bool {
	return t.Ino == fsapi.FirstVirtualIno && inRootVolume(c, t)
}

// byOwnExport reports whether the export of / does not lead to a volume. One with an export of its own is only for the clients
// of that. The default volume is not found in itself: that would be a loop.
func byOwnExport(c *compound, root *fsal.Target, name string) (bool, error) {
	volume, err := c.s.volumes().Number(name)
	if err != nil {
		return false, nfs4.ErrNoEnt
	}
	return volume == root.Volume || exportAt(c.s.o.Layer.Exports(), "/"+name) != nil, nil
}

// volumeLink is what a name stands for that the root does not have.
func volumeLink(c *compound, root *fsal.Target, name string) (object, error) {
	own, err := byOwnExport(c, root, name)
	if own && !slices.Contains(below(admitted(c), "/"), name) {
		_, err = walk(c, "/"+name) // it says why not
	}
	return object{pseudo: path.Join(volumesDir, name), link: root}, err
}

// enterVolume is the directory that a link to a volume leads to.
func enterVolume(c *compound, name string) (object, error) {
	root, err := walk(c, "/")
	if err != nil || root.Target == nil {
		return object{}, nfs4.ErrNoEnt
	}
	switch _, err := root.FS.Lookup(&c.call, fsapi.Root, root.Ino, name); {
	case err == nil: // it hides the volume
		return object{}, nfs4.ErrNoEnt
	case !errors.Is(err, fsapi.NotExist):
		return object{}, err
	}
	switch own, err := byOwnExport(c, root.Target, name); {
	case err != nil:
		return object{}, err
	case own:
		return walk(c, "/"+name)
	}
	return mount(c, root.Rule, "/"+name)
}

// volumeNames are the volumes that the client may enter from the root, sorted. Names in the root may hide some.
func volumeNames(c *compound, root *fsal.Target) []string {
	if c.s.o.Names == nil {
		return nil
	}
	exported := below(admitted(c), "/")
	return slices.DeleteFunc(c.s.o.Names(), func(name string) bool {
		own, err := byOwnExport(c, root, name)
		return err != nil || own && !slices.Contains(exported, name)
	})
}

// pseudoNames are the names in a pseudo directory, sorted.
func pseudoNames(c *compound, dir string) ([]string, error) {
	if dir != volumesDir {
		return below(admitted(c), dir), nil
	}
	root, err := walk(c, "/")
	if err != nil || root.Target == nil {
		return nil, err
	}
	return volumeNames(c, root.Target), nil
}

// addedNames are the names that a directory of a volume has only in version 4, unless it has them itself.
func addedNames(c *compound, dir *fsal.Target) []string {
	switch {
	case isRoot(c, dir):
		return volumeNames(c, dir)
	case holdsVolumes(c, dir):
		return []string{path.Base(volumesDir)}
	}
	return nil
}

// changeOffset is added to the change attribute of a file. It has clients list the root again when a volume comes or goes.
func changeOffset(c *compound, t *fsal.Target) uint64 {
	if !isRoot(c, t) {
		return 0
	}
	names := volumeNames(c, t)
	if len(names) == 0 {
		return 0
	}
	return pathSum(strings.Join(names, "/")) >> 2 // the sum must not wrap around
}

// unlessLink is the error of a removal or rename of a name. A link to a volume exists, though the volume has not found it.
func unlessLink(c *compound, dir *fsal.Target, name string, err error) error {
	if errors.Is(err, fsapi.NotExist) && isRoot(c, dir) && slices.Contains(volumeNames(c, dir), name) {
		return nfs4.ErrPerm
	}
	return err
}

// volumeObject is volumesDir or a link to a volume, by its filehandle.
func volumeObject(c *compound, filehandle []byte) (object, error) {
	if exportAt(admitted(c), "/") == nil {
		return object{}, nfs4.ErrStale
	}
	if bytes.Equal(filehandle, pseudoHandle(volumesDir)) {
		return object{pseudo: volumesDir}, nil
	}
	root, err := walk(c, "/")
	if err != nil || root.Target == nil {
		return object{}, err
	}
	for _, name := range volumeNames(c, root.Target) {
		if bytes.Equal(filehandle, pseudoHandle(path.Join(volumesDir, name))) {
			return volumeLink(c, root.Target, name)
		}
	}
	return object{}, nfs4.ErrStale
}
