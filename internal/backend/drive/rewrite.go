package drive

import (
	"context"
	"errors"
)

// rewriteKey carries the name of the blob that a Create may replace. It travels in the context so that every decorator
// passes it on. A drive that ignores it fails safely, with fsapi.Exist.
type rewriteKey struct{}

// Rewrite is like d.Create, but Commit atomically replaces a blob of that name, if there is one. Readers get the old
// blob until then. After an error or a crash the drive has the old blob or the new one, never neither. The drive needs
// space for both.
//
// It is for repairs only: the new bytes must be those that the blob had before it was damaged (D3). Commit checks the
// drive's owner as Delete does. No grant allows a rewrite.
func Rewrite(ctx context.Context, d Drive, name string, size int64) (Writer, error) {
	return d.Create(context.WithValue(ctx, rewriteKey{}, name), name, size)
}

// IsRewrite reports whether a Create of name with ctx comes from Rewrite.
func IsRewrite(ctx context.Context, name string) bool { return ctx.Value(rewriteKey{}) == name }

// ErrCannotRewrite is wrapped by the error of a Rewrite's Commit on a node of release 0.24.0 or older. The old blob stays.
var ErrCannotRewrite = errors.New("its node runs an older release, which cannot replace a damaged blob: upgrade that node")
