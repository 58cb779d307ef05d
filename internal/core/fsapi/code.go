package fsapi

import (
	"errors"
	"fmt"
)

// Code identifies a condition that callers must tell from others of the same Kind. Like a Kind, it is a
// target for errors.Is and survives an RPC. The numbers cross the wire: append only, never renumber.
type Code uint16

// The codes. Zero means none.
const (
	CodeShareDenied  Code = 1 // vfs.ErrShareDenied
	CodeGrace        Code = 2 // vfs.ErrGrace
	CodeNoGrace      Code = 3 // vfs.ErrNoGrace
	CodeRecalling    Code = 4 // vfs.ErrRecalling
	CodeChanged      Code = 5 // vfs.ErrChanged
	CodeOtherStore   Code = 6 // a drive cannot be opened, because another store owns it
	CodeTakenByStore Code = 7 // another store has taken over an open drive
	CodeTakenByClone Code = 8 // a clone of this store has taken over an open drive (D17)
	CodeBucketKeys   Code = 9 // a bucket's keys are missing or rejected, and the message says how to give them

	CodeMediaError Code = 10 // see IsMediaError
	// CodeOutage marks a file operation that gave up waiting for unavailable storage. It may succeed later unchanged.
	CodeOutage Code = 11
	// CodeRefused marks a drive's refusal whose kind must not blame the user, such as EACCES or EROFS from its directory.
	CodeRefused Code = 12
)

// Error implements error.
func (c Code) Error() string { return fmt.Sprintf("error code %d", uint16(c)) }

// Codef is like Errorf for an error with a code. All errors with that code match it under errors.Is.
func Codef(k Kind, c Code, format string, args ...any) error {
	e := newError(k, format, args...)
	e.Code = c
	return e
}

// CodeOf returns the outermost code in err's tree, or 0. A disk's errno counts as CodeMediaError or CodeRefused.
func CodeOf(err error) Code {
	c, _ := errors.AsType[Code](err)
	if c == 0 {
		return codeOfErrno(err)
	}
	return c
}
