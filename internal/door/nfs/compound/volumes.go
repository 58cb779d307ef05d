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

// This file makes the other volumes reachable under an export of /, whose root is that of the default volume.
//
// A client mounts /VOLUME with an ordinary LOOKUP in the root, so the root needs an entry for each volume.
// The entry is a synthetic symbolic link into volumesDir, called a volume link. Linux follows it when
// mounting, but programs that copy, mirror or empty the root do not descend into it. A real entry with the
// same name hides the link.
//
// Other clients look up their whole mount path in the compound that starts with PUTROOTFH, and do not follow
// links. Such a LOOKUP returns the volume's root directly.

// volumesDir is a pseudo directory with the roots of the other volumes.
const volumesDir = "/" + vfs.VirtualName + "/volumes"

// linkTarget returns the target of a volume link, relative to the root.
func (o *object) linkTarget() string { return o.pseudo[1:] }

// isVolumesParent reports whether a directory is the parent of volumesDir.
func isVolumesParent(c *compound, t *fsal.Target) bool {
	return t.Ino == fsapi.FirstVirtualIno && inRootVolume(c, t)
}

// needsOwnExport reports whether the named volume is unreachable through the export of /. A volume with its
// own export is reserved for that export's clients, and the default volume would form a loop inside itself.
func needsOwnExport(c *compound, root *fsal.Target, name string) (bool, error) {
	volume, err := c.s.volumes().Number(name)
	if err != nil {
		return false, nfs4.ErrNoEnt
	}
	return volume == root.Volume || exportAt(c.s.o.Layer.Exports(), "/"+name) != nil, nil
}

// volumeLink returns the volume link for a name that the root directory does not contain.
func volumeLink(c *compound, root *fsal.Target, name string) (object, error) {
	own, err := needsOwnExport(c, root, name)
	if own && !slices.Contains(namesBelow(clientExports(c), "/"), name) {
		_, err = resolvePath(c, "/"+name) // chooses between NFS4ERR_ACCESS and NFS4ERR_NOENT
	}
	return object{pseudo: path.Join(volumesDir, name), link: root}, err
}

// enterVolume returns the directory that a volume link points to.
func enterVolume(c *compound, name string) (object, error) {
	root, err := resolvePath(c, "/")
	if err != nil || root.Target == nil {
		return object{}, nfs4.ErrNoEnt
	}
	switch _, err := root.FS.Lookup(&c.call, fsapi.Root, root.Ino, name); {
	case err == nil: // a real entry hides the volume
		return object{}, nfs4.ErrNoEnt
	case !errors.Is(err, fsapi.NotExist):
		return object{}, err
	}
	switch own, err := needsOwnExport(c, root.Target, name); {
	case err != nil:
		return object{}, err
	case own:
		return resolvePath(c, "/"+name)
	}
	return exportRoot(c, root.Rule, "/"+name)
}

// volumeNames returns the sorted names of the volumes that the client may enter from the root, including
// those that a real entry hides.
func volumeNames(c *compound, root *fsal.Target) []string {
	if c.s.o.Names == nil {
		return nil
	}
	exported := namesBelow(clientExports(c), "/")
	return slices.DeleteFunc(c.s.o.Names(), func(name string) bool {
		own, err := needsOwnExport(c, root, name)
		return err != nil || own && !slices.Contains(exported, name)
	})
}

// pseudoNames returns the sorted names in a pseudo directory.
func pseudoNames(c *compound, dir string) ([]string, error) {
	if dir != volumesDir {
		return namesBelow(clientExports(c), dir), nil
	}
	root, err := resolvePath(c, "/")
	if err != nil || root.Target == nil {
		return nil, err
	}
	return volumeNames(c, root.Target), nil
}

// syntheticNames returns the names that NFSv4 adds to a real directory. Stored entries take precedence.
func syntheticNames(c *compound, dir *fsal.Target) []string {
	switch {
	case isRoot(c, dir):
		return volumeNames(c, dir)
	case isVolumesParent(c, dir):
		return []string{path.Base(volumesDir)}
	}
	return nil
}

// changeOffset returns the value to add to the change attribute of t. For the root it is a hash of the volume
// names, so that clients drop their cached listing when a volume is created or deleted. Otherwise it is 0.
func changeOffset(c *compound, t *fsal.Target) uint64 {
	if !isRoot(c, t) {
		return 0
	}
	names := volumeNames(c, t)
	if len(names) == 0 {
		return 0
	}
	return pathHash(strings.Join(names, "/")) >> 2 // the sum must not wrap around
}

// volumeLinkError corrects the error of removing or renaming a volume link. The volume reports that the name
// does not exist, but the client can see it, so it gets NFS4ERR_PERM.
func volumeLinkError(c *compound, dir *fsal.Target, name string, err error) error {
	if errors.Is(err, fsapi.NotExist) && isRoot(c, dir) && slices.Contains(volumeNames(c, dir), name) {
		return nfs4.ErrPerm
	}
	return err
}

// volumeObject resolves the filehandle of volumesDir or of a volume link.
func volumeObject(c *compound, filehandle []byte) (object, error) {
	if exportAt(clientExports(c), "/") == nil {
		return object{}, nfs4.ErrStale
	}
	if bytes.Equal(filehandle, pseudoHandle(volumesDir)) {
		return object{pseudo: volumesDir}, nil
	}
	root, err := resolvePath(c, "/")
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
