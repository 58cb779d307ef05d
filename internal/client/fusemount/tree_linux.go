package fusemount

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Tree is a detached bind mount from open_tree(2). It must be closed whether or not it was attached.
type Tree struct{ fd int }

// attributeOf maps the per-mount options that a container may have to mount_setattr(2) flags.
var attributeOf = map[string]uint64{
	"ro": unix.MOUNT_ATTR_RDONLY, "nosuid": unix.MOUNT_ATTR_NOSUID, "nodev": unix.MOUNT_ATTR_NODEV, "noexec": unix.MOUNT_ATTR_NOEXEC,
	"noatime": unix.MOUNT_ATTR_NOATIME, "nodiratime": unix.MOUNT_ATTR_NODIRATIME,
}

// Clone returns a detached bind mount of from, with flags added to its mount options. Unlike a bind mount made by
// mount(2), it is private: mounts do not propagate between it and its origin. It fails with ENOSYS before Linux
// 5.12.
func Clone(from string, flags ...string) (Tree, error) {
	t, err := openTree(from)
	if err != nil {
		return t, err
	}
	a := unix.MountAttr{Propagation: unix.MS_PRIVATE}
	for _, f := range flags {
		a.Attr_set |= attributeOf[f]
	}
	if a.Attr_set&unix.MOUNT_ATTR_NOATIME != 0 {
		a.Attr_clr = unix.MOUNT_ATTR__ATIME // the kernel requires this for any change of the atime mode
	}
	if err := unix.MountSetattr(t.fd, "", unix.AT_EMPTY_PATH, &a); err != nil {
		t.Close()
		return t, os.NewSyscallError("mount_setattr", err)
	}
	return t, nil
}

// openTree returns a detached, non-recursive bind mount in the peer group of its origin.
func openTree(from string) (Tree, error) {
	fd, err := unix.OpenTree(unix.AT_FDCWD, from, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	return Tree{fd}, os.NewSyscallError("open_tree", err)
}

// Attach mounts the tree at a path, on top of what is there. It succeeds once at most.
func (t Tree) Attach(at string) error {
	return os.NewSyscallError("move_mount", unix.MoveMount(t.fd, "", unix.AT_FDCWD, at, unix.MOVE_MOUNT_F_EMPTY_PATH))
}

// Close releases the tree. One that was attached stays mounted.
func (t Tree) Close() { _ = unix.Close(t.fd) }

// Graft bind-mounts from on top of the mount to, in the mount namespace of process pid. The new mount gets the
// options of the old one. It needs Linux 5.12.
func Graft(pid, from string, to mountinfo.Mount) error {
	there, err := openNamespaces(pid, "mnt")
	if err != nil {
		return err
	}
	defer there.close()
	return attachElsewhere(from, to, there.enter)
}

// mountBeneath bind-mounts from beneath all mounts at to.At, with the options of to. It has no effect unless the
// parent directory is in a mount with shared propagation.
//
// MOVE_MOUNT_BENEATH would need Linux 6.5. However, the kernel puts a mount that arrives by propagation beneath
// the existing ones. So mountBeneath mounts in a scratch namespace, on a peer of the parent directory.
func mountBeneath(from string, to mountinfo.Mount) error {
	return attachElsewhere(from, to, func() error {
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		dir := filepath.Dir(to.At)
		peer, err := openTree(dir)
		if err != nil {
			return err
		}
		defer peer.Close()
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil { // the peer itself must not propagate
			return os.NewSyscallError("mount", err)
		}
		return peer.Attach(dir)
	})
}

// attachElsewhere clones from in this namespace, and attaches it at to.At in the namespace that enter switches
// to.
func attachElsewhere(from string, to mountinfo.Mount, enter func() error) error {
	t, err := Clone(from, to.Flags...)
	if err != nil {
		return err
	}
	defer t.Close()
	done := make(chan error, 1)
	go onOwnThread(func() {
		err := enter()
		if err == nil {
			err = t.Attach(to.At)
		}
		done <- err
	})
	return <-done
}
