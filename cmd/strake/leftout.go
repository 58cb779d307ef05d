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

// endOfAll are errors that all files would have.
var endOfAll = []error{
	client.ErrNoServer, fsapi.Unauthorized, fsapi.NoSpace, fsapi.Quota, fsapi.ReadOnly, fsapi.Closed, fsapi.Interrupted,
	syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS,
}

func endsAll(ctx context.Context, err error) bool {
	return ctx.Err() != nil || slices.ContainsFunc(endOfAll, func(all error) bool { return errors.Is(err, all) })
}

// eachArg calls fn for every argument of a command. As coreutils do, it reports one that fails and goes on,
// and the command fails in the end.
func eachArg(ctx context.Context, args []string, fn func(arg string) error) error {
	var failed error
	for _, arg := range args {
		switch err := fn(arg); {
		case err == nil:
		case len(args) == 1 || endsAll(ctx, err):
			return err
		default:
			if code := exitCode(ctx, err); failed == nil {
				failed = exitError{code: code}
			}
		}
	}
	return failed
}

// leftOut counts what a copy of many files had to leave out. One that cannot be read keeps
// nobody from the others.
type leftOut struct{ n int64 }

// goOn tells why one of many was left out. It returns an error that ends the copy: all
// others would have it, too.
func (l *leftOut) goOn(ctx context.Context, bar *progress, err error) error {
	if err == nil || endsAll(ctx, err) {
		return err
	}
	bar.clear()
	l.n++
	fmt.Fprintln(onTerminal(os.Stderr), "strake:", worded(err))
	return nil
}

// err is what the copy ends with.
func (l *leftOut) err() error {
	if l.n == 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.IO, "%s could not be copied: see the errors above", number(l.n, "file"))
}

// worded leaves out of an error of a local file what was asked of the system: "lstat x: …"
// helps nobody.
func worded(err error) error {
	if file, ok := errors.AsType[*fs.PathError](err); ok && file.Error() == err.Error() {
		return fmt.Errorf("%s: %w", inert.Line(file.Path), file.Err)
	}
	return err
}
