package client

import (
	"cmp"
	"context"
	"io/fs"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
)

// Batch collects changes and conditions for [Volume.Apply]. The zero value is an empty batch. It is not safe for
// concurrent use.
//
// A batch holds at most 10,000 operations, 1 MiB for each file and 8 MiB in all. To publish larger files together,
// upload them under other names and rename them in a batch.
type Batch struct {
	ops []api.BatchOp
	err error // of the first invalid argument
}

func (b *Batch) add(name string, op api.BatchOp) {
	b.err = cmp.Or(b.err, checkName(name))
	op.Path = absolute(name)
	b.ops = append(b.ops, op)
}

// Put creates or replaces a file, and creates missing parent directories. It keeps a copy of data. Unlike [Volume.Put],
// it writes an existing file in place, so other hard links change too, and it fails if name is a symbolic link.
func (b *Batch) Put(name string, data []byte) {
	b.add(name, api.BatchOp{Op: "put", Data: slices.Clone(data), Parents: true})
}

// Create is like Put, but the batch fails with [ErrPrecondition] if the name exists.
func (b *Batch) Create(name string, data []byte) {
	b.add(name, api.BatchOp{Op: "put", Data: slices.Clone(data), Parents: true, IfAbsent: true})
}

// MkdirAll is like [Volume.MkdirAll].
func (b *Batch) MkdirAll(name string) {
	if name != "/" && name != "." {
		b.add(name, api.BatchOp{Op: "mkdir", Parents: true})
	}
}

// Remove is like [Volume.Remove].
func (b *Batch) Remove(name string) { b.add(name, api.BatchOp{Op: "remove"}) }

// Rename is like [Volume.Rename].
func (b *Batch) Rename(from, to string) {
	b.add(from, api.BatchOp{Op: "rename", To: absolute(to)})
	b.err = cmp.Or(b.err, checkName(to))
}

// Symlink creates name as a symbolic link to target.
func (b *Batch) Symlink(target, name string) { b.add(name, api.BatchOp{Op: "symlink", Target: target}) }

// Chmod sets the permission bits of a file or directory.
func (b *Batch) Chmod(name string, mode fs.FileMode) {
	b.add(name, api.BatchOp{Op: "setattr", Mode: unixMode(mode)})
}

// IfMatch makes the batch fail with [ErrPrecondition] unless the file has this [FileInfo.ETag] at this point of it.
func (b *Batch) IfMatch(name, etag string) {
	b.add(name, api.BatchOp{Op: "setattr", IfMatch: etag})
	if etag == "" { // which the server takes for no condition
		b.err = cmp.Or(b.err, invalid("the ETag for %q is empty", name))
	}
}

// Apply carries out the operations of a batch in order, in one transaction: all of them take effect, or none.
func (v *Volume) Apply(ctx context.Context, b *Batch) error {
	if b.err != nil || len(b.ops) == 0 {
		return opError("apply batch", b.err)
	}
	return opError("apply batch", classify(ctx, v.rest.Batch(ctx, v.name, b.ops...)))
}
