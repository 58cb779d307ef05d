package device

import (
	"slices"
	"strings"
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
		t.Union = &Union{mount: on.at, dir: path}
	}
	return t
}

// Shared returns Traits.Shared of a directory.
func Shared(path string) bool { return TraitsOf(path).Shared }
