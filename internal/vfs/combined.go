package vfs

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Combiner is an FS that can save a round trip by adding a second step to a call. The second step is optional: the
// result tells whether it was done, and its failure does not fail the call. Callers use the functions of the same
// names, which work with any FS. A decorator that does not implement Combiner only costs the extra round trip.
type Combiner interface {
	// LookupXattrs is FS.Lookup that may also read extended attributes of the inode, as the superuser.
	LookupXattrs(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (fsapi.Attr, Xattrs, error)
	// BatchAndSync is FS.Batch that may also call SyncDir, as the superuser.
	BatchAndSync(ctx context.Context, c *fsapi.Cred, ops []Op, dir fsapi.Ino) (attrs []fsapi.Attr, synced bool, err error)
	// OpenAndRead is FS.Open with OpenRead and OpenStable that may also read into p at off. n is 0 if it has not.
	OpenAndRead(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (f File, n int, err error)
}

// LookupXattrs calls Combiner.LookupXattrs, or only FS.Lookup.
func LookupXattrs(ctx context.Context, fs FS, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs ...string) (fsapi.Attr, Xattrs, error) {
	if to, ok := fs.(Combiner); ok {
		return to.LookupXattrs(ctx, c, dir, name, xattrs)
	}
	a, err := fs.Lookup(ctx, c, dir, name)
	return a, Xattrs{}, err
}

// BatchAndSync calls Combiner.BatchAndSync, or only FS.Batch, as it does if dir is 0.
func BatchAndSync(ctx context.Context, fs FS, c *fsapi.Cred, ops []Op, dir fsapi.Ino) (attrs []fsapi.Attr, synced bool, err error) {
	if to, ok := fs.(Combiner); ok && dir != 0 {
		return to.BatchAndSync(ctx, c, ops, dir)
	}
	attrs, err = fs.Batch(ctx, c, ops)
	return attrs, false, err
}

// OpenAndRead calls Combiner.OpenAndRead, or only FS.Open.
func OpenAndRead(ctx context.Context, fs FS, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (f File, n int, err error) {
	if to, ok := fs.(Combiner); ok {
		return to.OpenAndRead(ctx, c, ino, p, off)
	}
	f, err = fs.Open(ctx, c, ino, OpenRead|OpenStable)
	return f, 0, err
}

// Xattrs are the extended attributes that a lookup has read, after the inode's own attributes. The zero value has none.
type Xattrs struct {
	Ino    fsapi.Ino
	Names  []string
	Values []*[]byte // of a prefix of Names; nil for a missing attribute
}

// Get returns the value that the lookup has read, or calls FS.Getxattr if it has not read this attribute.
func (x *Xattrs) Get(ctx context.Context, fs FS, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	i := slices.Index(x.Names, name)
	switch {
	case i < 0 || i >= len(x.Values) || x.Ino != ino:
		return fs.Getxattr(ctx, c, ino, name)
	case x.Values[i] == nil:
		return nil, fsapi.Errorf(fsapi.NoAttr, "inode %d has no %s", ino, name)
	}
	return append([]byte{}, *x.Values[i]...), nil
}

// DirSync runs batches and then syncs a directory, in the same round trip if it can. It is for one goroutine.
type DirSync struct {
	Dir  fsapi.Ino
	Done bool // the last batch has synced Dir
}

// Batch runs ops, and records in Done whether the same call has synced Dir.
func (s *DirSync) Batch(ctx context.Context, fs FS, c *fsapi.Cred, ops []Op) (attrs []fsapi.Attr, err error) {
	attrs, s.Done, err = BatchAndSync(ctx, fs, c, ops, s.Dir)
	return attrs, err
}

// Wait syncs Dir, unless the last batch has done so.
func (s *DirSync) Wait(ctx context.Context, fs FS) error {
	if s.Done {
		return nil
	}
	return SyncDir(ctx, fs, fsapi.Root, s.Dir)
}
