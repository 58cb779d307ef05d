package fsapi

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"syscall"
)

// Failure is what a failed call to a drive or an object store means (D28). Drives choose the Kind and Code of their errors
// so that FailureOf is right, and callers act on that instead of listing kinds. It survives an RPC.
type Failure uint8

// The failures. Only FailureAbsent and FailureCorrupt say anything about the data.
const (
	FailureNone        Failure = iota // no error, or one that is not the drive's: cancelled, fenced, closed, a name that is taken
	FailureUnavailable                // no answer, or "try later": a timeout, a dropped connection, a 5xx, a missing mount
	FailureRefused                    // the drive declines until somebody acts: wrong keys, a request cap, read-only, archived, another owner
	FailureFull                       // no room, on the disk or within a quota
	FailureAbsent                     // the drive is present and lacks the object
	FailureCorrupt                    // the bytes are wrong, or the medium cannot read or write them
)

// String returns the failure's name.
func (f Failure) String() string {
	return [...]string{"none", "unavailable", "refused", "full", "absent", "corrupt"}[f]
}

// FailureOf classifies an error of a drive, an object store or package os.
func FailureOf(err error) Failure {
	if IsMediaError(err) {
		return FailureCorrupt
	}
	switch KindOf(err) {
	case NoDevice, TimedOut, IO, Busy, Conflict:
		switch CodeOf(err) {
		case CodeRefused, CodeOtherStore, CodeTakenByStore, CodeTakenByClone, CodeBucketKeys:
			return FailureRefused
		}
		return FailureUnavailable
	case Access, NotPermitted, Unauthorized, ReadOnly, Archived:
		return FailureRefused
	case NoSpace, Quota:
		return FailureFull
	case NotExist:
		return FailureAbsent
	case Corrupt:
		return FailureCorrupt
	case Other:
		return failureOfOS(err)
	}
	return FailureNone
}

// failureOfOS classifies an error that no drive has given a kind.
func failureOfOS(err error) Failure {
	switch errno, _ := errors.AsType[syscall.Errno](err); {
	case errors.Is(err, fs.ErrNotExist):
		return FailureAbsent
	case errno == 0, errors.Is(err, fs.ErrExist):
		return FailureNone
	case errno == syscall.ENOSPC, errno == syscall.EDQUOT:
		return FailureFull
	case codeOfErrno(err) == CodeRefused:
		return FailureRefused
	}
	return FailureUnavailable // network file systems have many errnos for it
}

// IsInaccessible reports whether a drive was unavailable or refused a call, which leaves the state of its data unknown.
func IsInaccessible(err error) bool {
	f := FailureOf(err)
	return f == FailureUnavailable || f == FailureRefused
}

// IsDamage reports whether a failed read shows a stored file or object to be absent or corrupt, so that it should be
// rewritten from another copy.
//
// A dead disk fails every read as a bad sector does. Before data is declared lost, check that the disk still responds.
func IsDamage(err error) bool {
	f := FailureOf(err)
	return f == FailureAbsent || f == FailureCorrupt
}

// IsMediaError reports whether a disk or its file system has failed a call, on this node or another.
func IsMediaError(err error) bool {
	k := KindOf(err)
	return (k == IO || k == Other) && CodeOf(err) == CodeMediaError
}

// codeOfErrno returns the code that an errno in err stands for, or 0.
func codeOfErrno(err error) Code {
	const euclean = syscall.Errno(117) // like EBADMSG, from ext4 and XFS for a damaged inode or extent tree
	switch {
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.EBADMSG), runtime.GOOS == "linux" && errors.Is(err, euclean):
		return CodeMediaError
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		if _, socket := errors.AsType[*os.SyscallError](err); !socket { // a firewall fails connect(2) with these
			return CodeRefused
		}
	}
	return 0
}
