package fsapi

import (
	"context"
	"io/fs"
	"syscall"
	"testing"
)

func TestIsDamage(t *testing.T) {
	sector := &fs.PathError{Op: "read", Path: "f", Err: syscall.EIO}
	fromNode := &Error{Kind: IO, Code: CodeOf(Wrap(IO, sector, "drive a"))}
	for _, err := range []error{Corrupt, NotExist, syscall.ENOENT, sector, Wrap(IO, sector, "drive a"), fromNode} {
		if !IsDamage(err) {
			t.Errorf("%v is taken for an outage", err)
		}
	}
	for _, err := range []error{
		nil, Busy, context.Canceled, Errorf(IO, "500"), Wrap(IO, syscall.EMFILE, "open"), Wrap(IO, syscall.ECONNRESET, "get"),
		Wrap(NoDevice, sector, "drive a"), Wrap(NoDevice, syscall.ENOENT, "drive a"),
	} {
		if IsDamage(err) {
			t.Errorf("%v is taken for damage", err)
		}
	}
}
