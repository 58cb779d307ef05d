package fuseconn

import (
	"encoding/binary"
	"errors"
	"slices"
	"syscall"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Notifications update or invalidate the kernel's caches (enum fuse_notify_code in linux/fuse.h). The caller must hold
// no lock that a request needs, because the kernel may wait for a reply first.

// notify sends a notification: a struct, and a name if there is one.
func (c *Conn) notify(code int32, body []byte, name string) fuse.Status {
	n := outHeaderSize + len(body)
	if name != "" {
		n += len(name) + 1
	}
	msg := make([]byte, outHeaderSize, n)
	binary.NativeEndian.PutUint32(msg, uint32(n))
	binary.NativeEndian.PutUint32(msg[4:], uint32(-code))
	msg = append(msg, body...)
	msg = append(msg, name...)
	defer c.WaitsForRequests()()
	if count := c.o.Notifying; count != nil {
		count.Add(1)
		defer count.Add(-1)
	}
	err := c.send(msg[:n])
	var errno syscall.Errno
	if err != nil && !errors.As(err, &errno) {
		errno = syscall.EIO
	}
	return fuse.Status(errno)
}

// bytesOf is the memory of a struct.
func bytesOf[T any](v *T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(v)), unsafe.Sizeof(*v))
}

// InodeNotify invalidates an inode's cached attributes. With off ≥ 0 it also drops the pages of a range; a length ≤
// 0 means to the end. It returns fuse.ENOENT if the kernel does not know the inode.
func (c *Conn) InodeNotify(node uint64, off, length int64) fuse.Status {
	return c.notify(fuse.NOTIFY_INVAL_INODE, bytesOf(&fuse.NotifyInvalInodeOut{Ino: node, Off: off, Length: length}), "")
}

// StoreNotify writes data into the page cache, and extends the cached file size to cover it. It returns fuse.ENOENT if
// the kernel does not know the inode.
func (c *Conn) StoreNotify(node uint64, off int64, data []byte) fuse.Status {
	head := bytesOf(&fuse.NotifyStoreOut{Nodeid: node, Offset: uint64(off), Size: uint32(len(data))})
	return c.notify(fuse.NOTIFY_STORE_CACHE, slices.Concat(head, data), "")
}

// EntryNotify invalidates a positive or negative directory entry.
func (c *Conn) EntryNotify(parent uint64, name string) fuse.Status {
	return c.notify(fuse.NOTIFY_INVAL_ENTRY, bytesOf(&fuse.NotifyInvalEntryOut{Parent: parent, NameLen: uint32(len(name))}), name)
}

// ExpireNotify has the kernel look a name up again before it is used. Unlike EntryNotify it leaves a valid entry as it is,
// with the working directories and mounts below it. Kernels before Linux 6.2 get fuse.ENOSYS.
func (c *Conn) ExpireNotify(parent uint64, name string) fuse.Status {
	if c.offered&fuse.CAP_HAS_EXPIRE_ONLY == 0 {
		return fuse.ENOSYS
	}
	return c.notify(fuse.NOTIFY_INVAL_ENTRY, bytesOf(&fuse.NotifyInvalEntryOut{Parent: parent, NameLen: uint32(len(name)), Flags: fuse.EXPIRE_ONLY}), name)
}

// DeleteNotify reports that a name was removed, even if its inode is in use.
func (c *Conn) DeleteNotify(parent, child uint64, name string) fuse.Status {
	return c.notify(fuse.NOTIFY_DELETE, bytesOf(&fuse.NotifyInvalDeleteOut{Parent: parent, Child: child, NameLen: uint32(len(name))}), name)
}

// EpochNotify has the kernel look up every name again before it is used. Kernels before Linux 6.16 (protocol 7.44)
// refuse.
func (c *Conn) EpochNotify() fuse.Status { return c.notify(fuse.NOTIFY_INC_EPOCH, nil, "") }
