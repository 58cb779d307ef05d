package fsapi

import (
	"context"
	"io/fs"
	"os"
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

func TestFailureOf(t *testing.T) {
	for want, errs := range map[Failure][]error{
		FailureNone: {nil, context.Canceled, Closed, Fenced, Exist, syscall.EEXIST},
		FailureUnavailable: {
			Busy, TimedOut, syscall.ESTALE, Wrap(IO, syscall.EHOSTDOWN, "read"), Wrap(NoDevice, syscall.EIO, "read"),
			Wrap(IO, os.NewSyscallError("connect", syscall.EPERM), "get"),
		},
		FailureRefused: {Access, Archived, syscall.EROFS, Wrap(IO, syscall.EACCES, "read"), Codef(Busy, CodeOtherStore, "open")},
		FailureFull:    {NoSpace, syscall.EDQUOT},
		FailureAbsent:  {NotExist, syscall.ENOENT},
		FailureCorrupt: {Corrupt, Wrap(IO, syscall.EIO, "read")},
	} {
		for _, err := range errs {
			if got := FailureOf(err); got != want {
				t.Errorf("%v is %v, want %v", err, got, want)
			}
			if sent := (&Error{Kind: KindOf(err), Code: CodeOf(err)}); sent.Kind != Other && FailureOf(sent) != want {
				t.Errorf("%v is %v after an RPC, want %v", err, FailureOf(sent), want)
			}
		}
	}
}
