package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// fatalErrors abort a command that handles many files, because every remaining file would fail in the same way.
var fatalErrors = []error{
	client.ErrNoServer, fsapi.Unauthorized, fsapi.NoSpace, fsapi.Quota, fsapi.ReadOnly, fsapi.Closed, fsapi.Interrupted,
	syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS,
}

func isFatal(ctx context.Context, err error) bool {
	return ctx.Err() != nil || slices.ContainsFunc(fatalErrors, func(all error) bool { return errors.Is(err, all) })
}

// eachArg calls fn for every argument of a command. Like coreutils, it reports a failure and continues, unless the
// error is fatal. The command then exits with the code of the first failure.
func eachArg(ctx context.Context, args []string, fn func(arg string) error) error {
	var failed error
	for _, arg := range args {
		switch err := fn(arg); {
		case err == nil:
		case len(args) == 1 || isFatal(ctx, err):
			return err
		default:
			if code := exitCode(ctx, err); failed == nil {
				failed = exitError{code: code}
			}
		}
	}
	return failed
}

// skippedFiles counts the files that a copy has skipped after an error. One unreadable file does not stop the
// copy, but makes the command fail at the end.
type skippedFiles struct{ n int64 }

// skipOrAbort returns err if it is fatal. Otherwise it prints and counts the error, if any, and returns nil.
func (l *skippedFiles) skipOrAbort(ctx context.Context, bar *progress, err error) error {
	if err == nil || isFatal(ctx, err) {
		return err
	}
	bar.clear()
	l.n++
	fmt.Fprintln(onTerminal(os.Stderr), "strake:", withoutSyscall(err))
	return nil
}

// err returns an error if any file was skipped.
func (l *skippedFiles) err() error {
	if l.n == 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.IO, "%s could not be copied: see the errors above", number(l.n, "file"))
}

// withoutSyscall drops the name of the system call from a bare fs.PathError. "lstat" means nothing to a user.
func withoutSyscall(err error) error {
	if file, ok := errors.AsType[*fs.PathError](err); ok && file.Error() == err.Error() {
		return fmt.Errorf("%s: %w", inert.Line(file.Path), file.Err)
	}
	return err
}
