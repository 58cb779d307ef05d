package device

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Traits says how the file system of a directory differs from an ordinary local one. It is zero if that is not known.
type Traits struct {
	// Type is as in the mount table: "ext4", "fuse.rclone".
	Type string
	// Shared is set if other machines may have mounted it, too. A lock on a file there does not prove that none of them uses the file.
	Shared bool
	// Soft is set if it reports a timeout as EIO, like a bad sector.
	Soft bool
	// InlineData is set if small files may be stored in its metadata, which no read gets past the cache.
	InlineData bool
	// UnstableInodes is set if files may get other inode numbers each time that it is mounted.
	UnstableInodes bool
	// Union is nil unless it is a union of other directories.
	Union *Union
}

// TraitsOf reads the mount table for the Traits of a directory.
func TraitsOf(path string) Traits {
	path = resolve(path)
	on := mountOf(system.mounts(), path)
	if on == nil {
		return Traits{}
	}
	is := func(kinds ...string) bool { return slices.Contains(kinds, on.kind) }
	t := Traits{
		Type: on.kind,
		Shared: strings.HasPrefix(on.kind, "fuse.") ||
			is("fuse", "nfs", "nfs4", "cifs", "smb3", "9p", "virtiofs", "ceph", "lustre", "vboxsf", "smbfs", "afpfs", "webdav", "macfuse"),
		Soft:           is("smbfs", "fuse.rclone") || slices.Contains(strings.Split(on.options, ","), "soft"),
		InlineData:     is("btrfs", "bcachefs", "f2fs", "ntfs", "ntfs3", "fuseblk"),
		UnstableInodes: is("exfat", "vfat", "fuseblk"),
	}
	if is("fuse.mergerfs") {
		t.Union = &Union{mount: on.at, dir: strings.TrimPrefix(path, on.at)}
	}
	return t
}

// Shared returns Traits.Shared of a directory.
func Shared(path string) bool { return TraitsOf(path).Shared }

// Union is a directory on mergerfs, which goes on without a word when one of its disks has gone. Safe for concurrent use.
type Union struct {
	mount, dir string   // dir is relative to mount
	seen       sync.Map // the branches that have had a part of dir, each with its branchDisk
}

// branchDisk is the device number and the mount point of a branch.
type branchDisk struct{ dev, mount string }

// Check returns an error if a branch fails or is not mounted, so that a missing file may only be out of reach. It knows the
// latter from fstab(5) and from earlier calls. Without probe, the kernel's caches may answer. A nil Union is always complete.
func (u *Union) Check(probe bool) error {
	if u == nil {
		return nil
	}
	for _, branch := range system.branches(u.mount) {
		dev := deviceNumber(branch)
		names, err := os.ReadDir(filepath.Join(branch, u.dir))
		if err == nil && probe {
			err = probeFiles(filepath.Join(branch, u.dir))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("branch %s of %s fails: %w", branch, u.mount, err)
		}
		if !u.hasDisk(branch, dev, len(names) > 0) {
			return fmt.Errorf("the disk of branch %s of %s is missing: mount it, or remove the branch. If you have replaced it, restart the server", branch, u.mount)
		}
	}
	return nil
}

// hasDisk reports whether a branch is on its disk. dev is its device number from before it was found to have files or none.
// Files alone prove nothing, since mergerfs also writes into an empty mount point.
func (u *Union) hasDisk(branch, dev string, hasFiles bool) bool {
	v, _ := u.seen.Load(branch)
	was, seen := v.(branchDisk)
	if seen && was.dev == dev {
		return dev == deviceNumber(branch)
	}
	now := branchDisk{dev, Of(branch).Mount}
	if Missing(branch) != "" || seen && (!hasFiles || now.mount != was.mount) || dev != deviceNumber(branch) {
		return false
	}
	if hasFiles {
		u.seen.Store(branch, now)
	}
	return true
}

// probeFiles returns an error if the disk below dir delivers neither end of its first few files. A bad sector does not hit them all.
func probeFiles(dir string) (failure error) {
	tries := 4
	_ = filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error { // failure is the result
		if err == nil && (!info.Mode().IsRegular() || info.Size() <= osfs.DirectAlign) { // a small file may be inline
			return nil
		}
		if err == nil {
			err = readEitherEnd(name, info.Size())
		}
		if osfs.Absent(err) || errors.Is(err, io.EOF) { // it has just been changed
			return nil
		}
		if failure, tries = err, tries-1; err == nil || tries == 0 {
			return fs.SkipAll
		}
		return nil
	})
	return failure
}

func readEitherEnd(name string, size int64) error {
	f, err := osfs.OS{}.OpenFile(name, os.O_RDONLY|osfs.NoCache, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err = f.ReadAt(make([]byte, 1), 0); err != nil {
		_, err = f.ReadAt(make([]byte, 1), size-1)
	}
	return err
}
