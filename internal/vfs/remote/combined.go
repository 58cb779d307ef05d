package remote

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// lookaheadOf returns the call's lookahead, or nil. It is disabled with directory leases, since the server does not
// know the deferred changes.
func lookaheadOf(ctx context.Context, fs *FS) *vfs.Lookahead {
	if fs.o.DirLeases {
		return nil
	}
	return vfs.LookaheadOf(ctx)
}

// prefetchedSteps returns the further lookups of a path that a reply has resolved.
func prefetchedSteps(fs *FS, p *vfs.PathAhead, a *message.Found) (steps []vfs.LookupStep) {
	dir := a.Attr.Ino
	for i := range min(len(a.Below), len(p.Names)) {
		e := &a.Below[i]
		x := vfs.Xattrs{Dir: dir, Name: p.Names[i], Names: p.Xattrs, Ino: e.Attr.Ino, Values: e.Values}
		steps, dir = append(steps, vfs.LookupStep{FS: fs, Cred: p.Cred, Attr: e.Attr, Xattrs: x}), e.Attr.Ino
	}
	return steps
}

// lookupFromStep answers a lookup with what an earlier one has brought.
func lookupFromStep(ctx context.Context, s *vfs.LookupStep) (fsapi.Attr, error) {
	if s.Attr.Ino == 0 {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.NotExist, "directory %d has no %q", s.Dir, s.Name)
	}
	if x := vfs.XattrsWanted(ctx, s.Dir, s.Name); slices.Equal(x.Names, s.Names) {
		x.Ino, x.Values = s.Ino, s.Values
	}
	return s.Attr, nil
}

// firstRead is the vfs.FirstRead of a call if the Open of f has done it, or nil.
func firstRead(ctx context.Context, f *file) *vfs.FirstRead {
	if r := vfs.FirstReadOf(ctx); r != nil && r.File == vfs.File(f) {
		return r
	}
	return nil
}
