package fsapi

import (
	"errors"
	"io/fs"
	"runtime"
	"syscall"
)

// IsDamage reports whether a failed read of a stored file or object shows it to be missing, corrupt or on an unreadable
// sector, so that it should be rewritten from another copy. Any other failure, such as a timeout, a refusal or a bucket's
// server error, is an outage and says nothing about the data (D28). It takes the errors of drives, object stores and package os.
//
// A dead disk fails every read as a bad sector does. Before data is declared lost, check that the disk still responds.
func IsDamage(err error) bool {
	k := KindOf(err)
	return k == Corrupt || k == NotExist || k == Other && errors.Is(err, fs.ErrNotExist) || IsMediaError(err)
}

// IsMediaError reports whether a disk or its file system has failed a call, on this node or another.
func IsMediaError(err error) bool {
	k := KindOf(err)
	return (k == IO || k == Other) && CodeOf(err) == CodeMediaError
}

// hasMediaErrno reports whether err holds EIO, or what ext4 and XFS return for a damaged inode or extent tree.
func hasMediaErrno(err error) bool {
	const euclean = syscall.Errno(117)
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) || runtime.GOOS == "linux" && errors.Is(err, euclean)
}
