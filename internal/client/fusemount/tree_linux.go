package fusemount

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Tree is a bind mount that has no place yet. It must be closed, whether it was attached or not.
type Tree struct{ fd int }

// attributeOf are the options of a single mount that a container may have set.
var attributeOf = map[string]uint64{
	"ro": unix.MOUNT_ATTR_RDONLY, "nosuid": unix.MOUNT_ATTR_NOSUID, "nodev": unix.MOUNT_ATTR_NODEV, "noexec": unix.MOUNT_ATTR_NOEXEC,
	"noatime": unix.MOUNT_ATTR_NOATIME, "nodiratime": unix.MOUNT_ATTR_NODIRATIME,
}

// Clone makes a bind mount of a path, with flags besides those that it has there. Unlike one by mount(2), it is no peer of
// its origin: mounts on either do not propagate to the other. Linux before 5.12 gives ENOSYS.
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
		a.Attr_clr = unix.MOUNT_ATTR__ATIME // it must be cleared whole to be set
	}
	if err := unix.MountSetattr(t.fd, "", unix.AT_EMPTY_PATH, &a); err != nil {
		t.Close()
		return t, os.NewSyscallError("mount_setattr", err)
	}
	return t, nil
}

// openTree makes a bind mount that is a peer of its origin, without the mounts below that.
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

// Graft puts the mount at from on top of another one in the namespace of a process, with the options of that (Linux 5.12).
func Graft(pid, from string, to mountinfo.Mount) error {
	there, err := openPlace(pid, "mnt")
	if err != nil {
		return err
	}
	defer there.close()
	return attachElsewhere(from, to, there.enter)
}

// tuck puts the mount at from beneath all that are at the place of another one, with the options of that. It has an effect
// only where the directory of that place is in a shared mount.
//
// The kernel puts a mount that arrives by propagation beneath those that are there. So it is made in a scratch namespace, on a
// peer of the directory. MOVE_MOUNT_BENEATH would need Linux 6.5.
func tuck(from string, to mountinfo.Mount) error {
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

// attachElsewhere mounts from at the place of another mount, on a thread that enter has taken to another namespace.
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
