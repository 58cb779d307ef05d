package fsapi

import (
	"errors"
	"io/fs"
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
	case NoDevice:
		if c := CodeOf(err); c == CodeOtherStore || c == CodeTakenByStore || c == CodeTakenByClone || c == CodeBucketKeys {
			return FailureRefused
		}
		return FailureUnavailable
	case TimedOut, IO, Busy, Conflict:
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
		if errors.Is(err, fs.ErrNotExist) {
			return FailureAbsent
		}
	}
	return FailureNone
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

// hasMediaErrno reports whether err holds EIO, or what ext4 and XFS return for a damaged inode or extent tree.
func hasMediaErrno(err error) bool {
	const euclean = syscall.Errno(117)
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) || runtime.GOOS == "linux" && errors.Is(err, euclean)
}
