//go:build linux

package fuse

import (
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ioSize is st_blksize. It sets the size of stdio's buffers, and not that of FUSE requests.
const ioSize = 4096

// formats maps file types to the S_IFMT bits of st_mode.
var formats = [8]uint32{
	fsapi.TypeRegular:   syscall.S_IFREG,
	fsapi.TypeDirectory: syscall.S_IFDIR,
	fsapi.TypeSymlink:   syscall.S_IFLNK,
	fsapi.TypeCharDev:   syscall.S_IFCHR,
	fsapi.TypeBlockDev:  syscall.S_IFBLK,
	fsapi.TypeFIFO:      syscall.S_IFIFO,
	fsapi.TypeSocket:    syscall.S_IFSOCK,
}

// format returns the S_IFMT bits of a file type.
func format(t fsapi.FileType) uint32 { return formats[t&7] }

// typeOf returns the file type in an st_mode, or 0 if it has no valid one.
func typeOf(mode uint32) fsapi.FileType {
	for t, f := range formats {
		if f != 0 && f == mode&syscall.S_IFMT {
			return fsapi.FileType(t)
		}
	}
	return 0
}

// fillAttr converts a to the kernel's struct fuse_attr.
func fillAttr(out *fuse.Attr, a *fsapi.Attr) {
	out.Ino = a.Serial()
	out.Size = uint64(a.Size)
	out.Blocks = uint64(a.Used+511) / 512
	out.Atime, out.Atimensec = uint64(a.Atime.Unix()), uint32(a.Atime.Nanosecond())
	out.Mtime, out.Mtimensec = uint64(a.Mtime.Unix()), uint32(a.Mtime.Nanosecond())
	out.Ctime, out.Ctimensec = uint64(a.Ctime.Unix()), uint32(a.Ctime.Nanosecond())
	out.Mode = format(a.Type) | a.Mode&fsapi.ModeMask
	out.Nlink = a.Nlink
	out.Uid, out.Gid = a.Uid, a.Gid
	out.Rdev = a.Rdev
	out.Blksize = ioSize
}

// fillStatx converts a to the result of statx(2), which includes the birth time.
func fillStatx(out *fuse.Statx, a *fsapi.Attr) {
	out.Mask = unix.STATX_BASIC_STATS | unix.STATX_BTIME
	out.Blksize = ioSize
	out.Nlink = a.Nlink
	out.Uid, out.Gid = a.Uid, a.Gid
	out.Mode = uint16(format(a.Type) | a.Mode&fsapi.ModeMask)
	out.Ino = a.Serial()
	out.Size = uint64(a.Size)
	out.Blocks = uint64(a.Used+511) / 512
	out.Atime, out.Btime = sxTime(a.Atime), sxTime(a.Btime)
	out.Ctime, out.Mtime = sxTime(a.Ctime), sxTime(a.Mtime)
	// Rdev is encoded as by the kernel's new_encode_dev.
	out.RdevMajor = a.Rdev >> 8 & 0xfff
	out.RdevMinor = a.Rdev&0xff | a.Rdev>>12&0xfff00
}

func sxTime(t time.Time) fuse.SxTime {
	return fuse.SxTime{Sec: uint64(t.Unix()), Nsec: uint32(t.Nanosecond())}
}

// cacheable reports whether the kernel may cache an inode. Virtual inodes are generated on each access, so they
// are excluded. The inodes of snapshots never change, and may be cached.
func cacheable(i fsapi.Ino) bool { return i < fsapi.FirstVirtualIno || i >= fsapi.FirstSnapshotIno }

// fillEntry fills in the reply to a lookup of name in dir. An entry that races with another door's change gets no
// timeout, so that the kernel does not cache it (K1).
func (r *raw) fillEntry(out *fuse.EntryOut, a *fsapi.Attr, dir fsapi.Ino, name string) {
	r.inval.awaitRecall(a)
	out.NodeId = uint64(a.Ino)
	fillAttr(&out.Attr, a)
	r.noteMode(a)
	if r.o.Shared {
		r.versions.noteAttr(a)
	}
	if !cacheable(a.Ino) {
		return
	}
	r.inval.history.noteInode(a.Ino)
	// The kernel shares cached names among all users, but the trash shows a name only to its owner.
	if k := inodeKey(a.Ino); cacheable(dir) && r.inval.history.mayCache(k, k) {
		out.SetEntryTimeout(r.cacheTimeout(r.o.EntryTimeout, dir))
	}
	out.SetAttrTimeout(r.cacheTimeout(r.o.AttrTimeout, a.Ino))
	r.cached.note(cachedEntry{dir, a.Ino}, name, max(r.o.EntryTimeout, r.o.AttrTimeout))
}

// cacheTimeout returns t, or 0 if the inode is contended. The writers of a contended inode do not wait for this
// mount to invalidate its cache, so the kernel must not cache it.
func (r *raw) cacheTimeout(t time.Duration, i fsapi.Ino) time.Duration {
	if r.contended(i) {
		return 0
	}
	return t
}

// contended reports whether other clients are currently changing an inode.
func (r *raw) contended(i fsapi.Ino) bool {
	fs, ok := r.fs.(interface{ Contended(ino fsapi.Ino) bool })
	return ok && fs.Contended(i)
}

// fillAttrOut fills in the reply to GETATTR or SETATTR.
func (r *raw) fillAttrOut(out *fuse.AttrOut, a *fsapi.Attr) {
	r.inval.awaitRecall(a)
	fillAttr(&out.Attr, a)
	r.noteMode(a)
	if r.o.Shared {
		r.versions.noteAttr(a)
	}
	if cacheable(a.Ino) {
		out.SetTimeout(r.cacheTimeout(r.o.AttrTimeout, a.Ino))
		r.cached.note(cachedEntry{Ino: a.Ino}, "", r.o.AttrTimeout)
	}
}
