package follower

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

var errAskLeader = fsapi.Errorf(fsapi.Busy, "only the leader can answer this")

// isDefinitive reports whether err follows from the metadata alone, so that the leader would return it too.
func isDefinitive(err error) bool {
	kind := fsapi.KindOf(err)
	return kind == fsapi.NotExist || kind == fsapi.NoAttr || kind == fsapi.Access || kind == fsapi.NotDir
}

// pinned reads one volume from a fixed snapshot of the local replica, and keeps no handles open between calls. If
// a call fails with an error that is not definitive, the caller must repeat it at the leader.
type pinned struct {
	fs      *local.FS
	dirty   local.InoRanges
	changed map[fsapi.Ino]bool // see laterChanges
}

func (p *pinned) isDirty(ino fsapi.Ino) bool {
	return ino >= fsapi.FirstVirtualIno || p.dirty.Contains(ino) || p.changed[ino]
}

func (p *pinned) lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (a fsapi.Attr, err error) {
	if a, err = p.fs.Lookup(ctx, c, dir, name); err == nil && p.isDirty(a.Ino) {
		err = errAskLeader
	}
	return a, err
}

// maxFileBytes is the size of the largest file that is read without the leader. A handle may keep that much in memory.
const maxFileBytes = 1 << 20

// readFile opens a file, fills into from off, and closes it. It refuses the files whose policy asks for
// exact access times, which only the leader can store.
func (p *pinned) readFile(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, into []byte, off int64) (a fsapi.Attr, n int, err error) {
	if a, err = p.fs.Getattr(ctx, ino); err != nil || a.Size > maxFileBytes {
		return a, 0, errAskLeader
	}
	if _, holds, err := p.fs.EffectivePolicy(ctx, ino); err != nil || holds.Atime == policy.StrictAtime {
		return a, 0, errAskLeader
	}
	f, err := p.fs.Open(ctx, c, ino, flags)
	if err != nil {
		return a, 0, err
	}
	n, err = f.ReadAt(ctx, into, off)
	if errors.Join(err, f.Close()) != nil { // a missing chunk must not be reported as a missing file
		return a, 0, errAskLeader
	}
	return a, n, nil
}

// readNames opens a directory, calls vfs.Dir.ReadNames unless fn is nil, and closes it.
func (p *pinned) readNames(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	return p.list(ctx, c, ino, func(d vfs.Dir, clean func(fsapi.Ino) bool) error {
		if fn == nil {
			return nil
		}
		return d.ReadNames(ctx, after, xattr, func(e fsapi.Dirent, value []byte) bool { return clean(e.Ino) && fn(e, value) })
	})
}

// list opens a directory for read, which must stop at the first entry that is not clean.
func (p *pinned) list(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, read func(d vfs.Dir, clean func(fsapi.Ino) bool) error) error {
	d, err := p.fs.OpenDir(ctx, c, ino)
	if err != nil {
		return err
	}
	defer d.Close()
	dirty := false
	err = read(d, func(ino fsapi.Ino) bool {
		dirty = p.isDirty(ino)
		return !dirty
	})
	if err != nil || dirty {
		return errAskLeader
	}
	return nil
}
