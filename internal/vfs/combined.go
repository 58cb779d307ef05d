package vfs

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Each call of a remote FS is a round trip. The types below ask for two steps in one call. They travel in the
// context, so decorators pass them on; where the FS does not act on them, they make the second call themselves.

// Xattrs is a lookup that also wants extended attributes of the inode, as the superuser sees them. It is for one
// goroutine. The zero value has none.
type Xattrs struct {
	Dir   fsapi.Ino
	Name  string
	Names []string
	// Ino and Values are set by an FS that has read the attributes after the inode's own. A nil value: it has
	// none of that name.
	Ino    fsapi.Ino
	Values []*[]byte
}

type xattrsKey struct{}

// LookupXattrs is FS.Lookup for a caller that may want extended attributes of the inode next.
func LookupXattrs(ctx context.Context, fs FS, c *fsapi.Cred, dir fsapi.Ino, name string, names ...string) (fsapi.Attr, Xattrs, error) {
	x := &Xattrs{Dir: dir, Name: name, Names: names}
	a, err := fs.Lookup(context.WithValue(ctx, xattrsKey{}, x), c, dir, name)
	return a, *x, err
}

// XattrsWanted is what the caller of a lookup wants besides; never nil.
func XattrsWanted(ctx context.Context, dir fsapi.Ino, name string) *Xattrs {
	if x, ok := ctx.Value(xattrsKey{}).(*Xattrs); ok && x.Dir == dir && x.Name == name {
		return x
	}
	return &Xattrs{}
}

// Get is FS.Getxattr, as of the lookup if that has brought the attribute.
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

type namesKey struct{}

// WithNamesWanted says that the function given to Dir.ReadNames will probably stop at the n-th entry, so
// that the FS reads that many at once, and no more.
func WithNamesWanted(ctx context.Context, n int) context.Context {
	return context.WithValue(ctx, namesKey{}, n)
}

// NamesWanted is what WithNamesWanted was told, and at least 1; or else usual.
func NamesWanted(ctx context.Context, usual int) int {
	if n, ok := ctx.Value(namesKey{}).(int); ok {
		return max(n, 1)
	}
	return usual
}

// DirSync is a batch that is followed by SyncDir, as the superuser. It is for one goroutine.
type DirSync struct {
	Dir  fsapi.Ino
	Done bool // set by an FS that has synced the directory after the last batch
}

type dirSyncKey struct{}

// Batch is FS.Batch.
func (s *DirSync) Batch(ctx context.Context, fs FS, c *fsapi.Cred, ops []Op) ([]fsapi.Attr, error) {
	s.Done = false
	return fs.Batch(context.WithValue(ctx, dirSyncKey{}, s), c, ops)
}

// Wait is SyncDir, unless the batch has done that.
func (s *DirSync) Wait(ctx context.Context, fs FS) error {
	if s.Done {
		return nil
	}
	return SyncDir(ctx, fs, fsapi.Root, s.Dir)
}

// DirSyncWanted is what the caller of a batch wants after it; never nil. Its Dir is 0 for nothing.
func DirSyncWanted(ctx context.Context) *DirSync {
	if s, ok := ctx.Value(dirSyncKey{}).(*DirSync); ok {
		return s
	}
	return &DirSync{}
}

// FirstRead is an FS.Open for reading that is followed by File.ReadAt of P at Off, and then by File.Attr. Where the
// three are called with its context, all may be answered as of the Open. It is for one goroutine.
type FirstRead struct {
	P   []byte
	Off int64
	// File is set by an FS whose Open has read N bytes into P, and the attributes after them.
	File File
	N    int
}

type firstReadKey struct{}

// WithFirstRead returns the context for the three calls of r.
func WithFirstRead(ctx context.Context, r *FirstRead) context.Context {
	return context.WithValue(ctx, firstReadKey{}, r)
}

// FirstReadOf is the FirstRead of a context, or nil.
func FirstReadOf(ctx context.Context) *FirstRead {
	r, _ := ctx.Value(firstReadKey{}).(*FirstRead)
	return r
}

type readEndKey struct{}

// WithReadEnd returns the context for the File.ReadAt calls of a reader that will read on up to the offset
// end, and no further. It is a hint for read-ahead.
func WithReadEnd(ctx context.Context, end int64) context.Context {
	return context.WithValue(ctx, readEndKey{}, end)
}

// ReadEnd is the offset that WithReadEnd was given, if any.
func ReadEnd(ctx context.Context) (end int64, ok bool) {
	end, ok = ctx.Value(readEndKey{}).(int64)
	return end, ok
}
