package fsal

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/vfs"
)

// types maps file types to their NFS numbers.
var types = map[fsapi.FileType]nfs3.Type{
	fsapi.TypeRegular: nfs3.Regular, fsapi.TypeDirectory: nfs3.Directory, fsapi.TypeSymlink: nfs3.Symlink, fsapi.TypeFIFO: nfs3.FIFO,
	fsapi.TypeSocket: nfs3.Socket, fsapi.TypeCharDev: nfs3.CharDevice, fsapi.TypeBlockDev: nfs3.BlockDevice,
}

// TypeOf returns the NFS number of a file type, which is the same in all versions.
func TypeOf(t fsapi.FileType) nfs3.Type { return types[t] }

// FileTypeOf is the inverse of TypeOf. It returns false for an unknown type.
func FileTypeOf(t nfs3.Type) (fsapi.FileType, bool) {
	for ours, theirs := range types {
		if theirs == t {
			return ours, true
		}
	}
	return 0, false
}

// ChangedOnce reports whether the caller's own change is the only one since the change counter was before.
func ChangedOnce(before uint64, after *fsapi.Attr) bool {
	return after.Change == before+1 || after.Type == fsapi.TypeRegular && vfs.WroteOnce(before, after.Change)
}

// SplitDev decodes a device number in Linux's 32-bit dev_t format.
func SplitDev(rdev uint32) (major, minor uint32) {
	return rdev >> 8 & 0xfff, rdev&0xff | rdev>>12&0xfff00
}

// JoinDev is the reverse of SplitDev.
func JoinDev(major, minor uint32) uint32 { return minor&0xff | major<<8 | minor&^0xff<<12 }
