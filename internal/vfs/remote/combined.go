package remote

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// lookaheadOf is that of a call, or nil. The server does not know of deferred changes, so an FS that may have some has none.
func lookaheadOf(ctx context.Context, fs *FS) *vfs.Lookahead {
	if fs.o.DirLeases {
		return nil
	}
	return vfs.LookaheadOf(ctx)
}

// stepsOf returns the lookups that an answer has resolved of a path below the name that was asked for.
func stepsOf(fs *FS, p *vfs.PathAhead, a *message.Found) (steps []vfs.LookupStep) {
	dir := a.Attr.Ino
	for i := range min(len(a.Below), len(p.Names)) {
		e := &a.Below[i]
		x := vfs.Xattrs{Dir: dir, Name: p.Names[i], Names: p.Xattrs, Ino: e.Attr.Ino, Values: e.Values}
		steps, dir = append(steps, vfs.LookupStep{FS: fs, Cred: p.Cred, Attr: e.Attr, Xattrs: x}), e.Attr.Ino
	}
	return steps
}

// answerFrom answers a lookup with what an earlier one has brought.
func answerFrom(ctx context.Context, s *vfs.LookupStep) (fsapi.Attr, error) {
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
