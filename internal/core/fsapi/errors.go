package fsapi

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/core/inert"
)

// Kind is the class of an error. Kinds are themselves errors, so that
// errors.Is(err, fsapi.NotExist) asks for the class of a wrapped error. The
// numbers cross the wire: append only, never renumber.
type Kind uint8

// The kinds. Each comment names the errno(3) that a POSIX frontend returns.
const (
	Other        Kind = 0  // EIO: nothing better is known
	NotExist     Kind = 1  // ENOENT
	Exist        Kind = 2  // EEXIST
	NotEmpty     Kind = 3  // ENOTEMPTY
	NotDir       Kind = 4  // ENOTDIR
	IsDir        Kind = 5  // EISDIR
	Access       Kind = 6  // EACCES: mode bits or ACL refuse
	NotPermitted Kind = 7  // EPERM: only the owner or root may
	Stale        Kind = 8  // ESTALE: the inode or handle is gone
	NoSpace      Kind = 9  // ENOSPC
	Quota        Kind = 10 // EDQUOT
	Corrupt      Kind = 11 // EIO: stored bytes failed verification
	IO           Kind = 12 // EIO: a drive failed
	Fenced       Kind = 13 // EIO: the caller's fence token is old
	Busy         Kind = 14 // EBUSY
	Invalid      Kind = 15 // EINVAL
	NameTooLong  Kind = 16 // ENAMETOOLONG: over 255 bytes
	Loop         Kind = 17 // ELOOP
	TooManyLinks Kind = 18 // EMLINK
	CrossDevice  Kind = 19 // EXDEV
	NotSupported Kind = 20 // EOPNOTSUPP
	NoAttr       Kind = 21 // ENODATA: no such extended attribute
	Range        Kind = 22 // ERANGE: the caller's buffer is too small
	FileTooBig   Kind = 23 // EFBIG
	WouldBlock   Kind = 24 // EAGAIN: a lock is held by another
	Deadlock     Kind = 25 // EDEADLK
	Interrupted  Kind = 26 // EINTR: the context ended
	BadHandle    Kind = 27 // EBADF
	ReadOnly     Kind = 28 // EROFS
	TimedOut     Kind = 29 // ETIMEDOUT
	NoDevice     Kind = 30 // ENXIO; also SEEK_DATA past the last data
	Conflict     Kind = 31 // EAGAIN: a transaction lost against another; retry
	Lost         Kind = 32 // EIO: unsynced writes were lost (D6)
	Immutable    Kind = 33 // EPERM: under retention
	TooBig       Kind = 34 // E2BIG: value over its bound
	Closed       Kind = 35 // EIO: the store is shutting down
	Unauthorized Kind = 36 // EACCES: no or wrong credentials of a door
	Precondition Kind = 37 // EAGAIN: a condition given with the request does not hold
	Archived     Kind = 38 // EIO: the object must first be restored from an archive storage class

	// KindCount is one past the last kind. Tests of door tables range over it.
	KindCount = 39
)

var kindText = [KindCount]string{
	"error", "no such file or directory", "file exists", "directory not empty", "not a directory",
	"is a directory", "permission denied", "operation not permitted", "stale file handle",
	"no space left on device", "disk quota exceeded", "stored data is corrupt", "input/output error",
	"fenced: another writer has taken over", "device or resource busy", "invalid argument",
	"file name too long", "too many levels of symbolic links", "too many links", "invalid cross-device link",
	"operation not supported", "no such attribute", "result too large for the buffer", "file too large",
	"resource temporarily unavailable", "resource deadlock avoided", "interrupted", "bad file handle",
	"read-only file system", "timed out", "no such device or address", "transaction conflict",
	"unsynced writes were lost", "under retention", "argument too long", "shutting down",
	"not authorized", "precondition failed", "in an archive",
}

// Error is the text of the kind, as strerror(3) would say it.
func (k Kind) Error() string {
	if int(k) < len(kindText) {
		return kindText[k]
	}
	return fmt.Sprintf("error kind %d", uint8(k))
}

// Error is an error with a kind, a message that names the thing concerned, and
// a cause (nil where there is none).
type Error struct {
	Kind Kind
	Code Code // 0 if the kind says enough
	Msg  string
	Err  error

	msgHasCause bool // Msg includes Err's text
}

// Error returns "message: cause", with the kind's text in place of an empty message. It drops a prefix that the
// cause repeats, so that "/data/keyring: keyring: damaged" becomes "/data/keyring: damaged".
func (e *Error) Error() string {
	msg := e.Msg
	if msg == "" {
		msg = e.Kind.Error()
	}
	if e.Err != nil && !e.msgHasCause {
		msg += ": " + e.Err.Error()
	}
	if prefix, rest, ok := strings.Cut(msg, ": "); ok && e.Err != nil {
		return prefix + ": " + strings.TrimPrefix(strings.TrimPrefix(rest, prefix+": "), path.Base(prefix)+": ")
	}
	return msg
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is reports whether target is e's kind, e's code, or an Error with e's code.
func (e *Error) Is(target error) bool {
	switch t := target.(type) {
	case Kind:
		return t == e.Kind
	case Code:
		return t != 0 && t == e.Code
	case *Error:
		return t.Code != 0 && t.Code == e.Code
	}
	return false
}

// As lets errors.As find e's Code.
func (e *Error) As(target any) bool {
	c, ok := target.(*Code)
	if !ok || e.Code == 0 {
		return false
	}
	*c = e.Code
	return true
}

// Errorf makes an error of kind k. Each %w in the format becomes a cause. String arguments
// are often names that users chose, so they are escaped as by inert.Args, unless one is the
// whole message.
func Errorf(k Kind, format string, args ...any) error { return newError(k, format, args...) }

func newError(k Kind, format string, args ...any) *Error {
	var w error
	if format == "%s" {
		w = fmt.Errorf(format, args...)
	} else {
		w = fmt.Errorf(format, inert.Args(args)...)
	}
	cause := errors.Unwrap(w)
	if _, several := w.(interface{ Unwrap() []error }); several {
		cause = w
	}
	return &Error{Kind: k, Msg: w.Error(), Err: cause, msgHasCause: true}
}

// Wrap gives err the kind k and a leading verb phrase. A nil err stays nil.
func Wrap(k Kind, err error, msg string) error {
	if err == nil {
		return nil
	}
	return &Error{Kind: k, Msg: inert.Line(msg), Err: err}
}

// KindOf is the kind of the outermost error in err's chain that has one.
// Context errors are Interrupted and TimedOut; anything else is Other, and so
// is nil.
func KindOf(err error) Kind {
	if err == nil {
		return Other
	}
	var k Kind
	var e *Error
	for x := err; x != nil; x = errors.Unwrap(x) { // the outermost, of either type
		switch x := x.(type) { //nolint:errorlint // the loop unwraps
		case Kind:
			return x
		case *Error:
			return x.Kind
		}
	}
	switch {
	case errors.As(err, &e): // joined errors
		return e.Kind
	case errors.As(err, &k):
		return k
	case errors.Is(err, context.Canceled):
		return Interrupted
	case errors.Is(err, context.DeadlineExceeded):
		return TimedOut
	}
	return Other
}
