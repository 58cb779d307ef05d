package client

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	rest "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Errors to test for with [errors.Is]. The package comment lists those of the standard library.
var (
	// ErrQuota means that the change would exceed the quota of a volume, directory, user or group.
	ErrQuota = errors.New("quota exceeded")
	// ErrNoSpace means that the server's drives are full.
	ErrNoSpace = errors.New("no space left")
	// ErrPrecondition means that a condition of a change does not hold. Nothing was changed.
	ErrPrecondition = errors.New("precondition failed")
	// ErrChanged means that a file was changed or removed while it was read. The bytes read so far are of one version.
	// Open the file again, or read it from a snapshot.
	ErrChanged = errors.New("file changed while it was read")
	// ErrUnavailable means that the server or its storage cannot be reached, or that it has stopped or has no leader.
	// A change that fails with it may have been carried out.
	ErrUnavailable = errors.New("server unavailable")
	// ErrEventsLost means that the server no longer has the events at a position. See [Volume.Events].
	ErrEventsLost = errors.New("events are no longer retained")
)

// classes are the errors that each kind of the server's errors matches.
var classes = map[fsapi.Kind][]error{
	fsapi.NotExist:     {fs.ErrNotExist},
	fsapi.Stale:        {fs.ErrNotExist},
	fsapi.Exist:        {fs.ErrExist},
	fsapi.NotEmpty:     {fs.ErrExist, syscall.ENOTEMPTY},
	fsapi.NotDir:       {syscall.ENOTDIR},
	fsapi.IsDir:        {syscall.EISDIR},
	fsapi.Loop:         {syscall.ELOOP},
	fsapi.Access:       {fs.ErrPermission},
	fsapi.NotPermitted: {fs.ErrPermission},
	fsapi.Unauthorized: {fs.ErrPermission},
	fsapi.ReadOnly:     {fs.ErrPermission},
	fsapi.Immutable:    {fs.ErrPermission},
	fsapi.Invalid:      {fs.ErrInvalid},
	fsapi.NameTooLong:  {fs.ErrInvalid},
	fsapi.TooBig:       {fs.ErrInvalid},
	fsapi.FileTooBig:   {fs.ErrInvalid},
	fsapi.NotSupported: {errors.ErrUnsupported},
	fsapi.Quota:        {ErrQuota},
	fsapi.NoSpace:      {ErrNoSpace},
	fsapi.Precondition: {ErrPrecondition},
	fsapi.TimedOut:     {ErrUnavailable}, // as when the metadata group of the volume does not answer
}

// classified is a message and the documented errors that it matches. It hides the real cause, which would mislead: a
// missing socket is no missing file, and a cut connection is no io.EOF.
type classified struct {
	text    string
	classes []error
}

func (e *classified) Error() string   { return e.text }
func (e *classified) Unwrap() []error { return e.classes }

// classify converts an error of a request that was made with ctx. The messages of the command line name its flags, so
// it rewords the common ones.
func classify(ctx context.Context, err error) error {
	_, untrusted := errors.AsType[x509.UnknownAuthorityError](err)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case untrusted:
		return errors.New("the server's certificate is not signed by a trusted authority: set Options.CA")
	case errors.Is(err, rest.ErrEventsLost):
		return ErrEventsLost
	case errors.Is(err, rest.ErrNoServer):
		where, _, _ := strings.Cut(err.Error(), ": ")
		where, _, _ = strings.Cut(where, ". ")
		return &classified{where, []error{ErrUnavailable}}
	case rest.Unavailable(err), errors.Is(err, fsapi.CodeOutage):
		return &classified{err.Error(), []error{ErrUnavailable}}
	}
	kind := fsapi.KindOf(err)
	if e, ok := errors.AsType[rest.CopyError](err); ok {
		kind = e.Kind
	}
	return &classified{err.Error(), classes[kind]}
}

// pathError adds the operation and the name to an error that is classified already. nil stays nil.
func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// opError is pathError for an operation that has no name.
func opError(op string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", op, err)
}
