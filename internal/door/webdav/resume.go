package webdav

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// A folder's MOVE between volumes can end with a part of the files deleted at the source: after a 207, or a crash.
// Replacing the destination would then delete the only copy of those. So the destination names its source until that
// is gone, and the same MOVE adds to it instead.

// mark identifies the source, even if it or its volume is renamed.
func (t *transfer) mark() []byte {
	return fmt.Appendf(nil, "%d %d", t.src.attr.Ino, t.src.attr.Btime.UnixNano())
}

// isResumed reports whether the destination comes from an unfinished MOVE of the same source.
func (t *transfer) isResumed() bool {
	if !t.move || t.src.fs == t.dst.fs || !t.src.isDir() || !t.dst.isDir() {
		return false
	}
	mark, err := t.dst.fs.Getxattr(t.ctx, cred, t.dst.attr.Ino, httpdoor.MoveXattr)
	if err != nil {
		return !errors.Is(err, fsapi.NoAttr) // in doubt, delete nothing
	}
	return bytes.Equal(mark, t.mark())
}

// unmark ends a folder's MOVE between volumes. A mark that stays matches nothing, since its source is gone.
func (t *transfer) unmark() {
	if !t.src.isDir() {
		return
	}
	if a, err := t.dst.fs.Lookup(t.ctx, cred, t.dst.dir.Ino, t.dst.name); err == nil {
		_ = t.dst.fs.Removexattr(t.ctx, cred, a.Ino, httpdoor.MoveXattr)
	}
}

// resume copies what is left of the source into the destination, and makes it durable.
func (t *transfer) resume() error {
	t.copier = &httpdoor.Copier{Cred: cred, From: t.src.fs, To: t.dst.fs, Move: true, Sync: true}
	t.merged, t.stays = map[fsapi.Ino]bool{}, map[fsapi.Ino]error{}
	if err := t.merge(t.src.attr.Ino, t.dst.attr.Ino); err != nil {
		return err
	}
	return t.dst.fs.Syncfs(t.ctx)
}

// merge copies the entries of from into to. An entry that fails stays in the source, and the response reports it.
func (t *transfer) merge(from, to fsapi.Ino) error {
	t.merged[from] = true
	return httpdoor.EachEntry(t.ctx, t.src.fs, cred, from, func(e *fsapi.Dirent) error {
		if !httpdoor.IsContent(e.Name) {
			return nil
		}
		if err := t.mergeEntry(from, e, to); err != nil {
			// Without its kind, because a remover takes NotExist for an entry that is gone.
			t.stays[e.Attr.Ino] = refuse(status(err), "%v", err)
		}
		return vfs.Interrupted(t.ctx)
	})
}

func (t *transfer) mergeEntry(from fsapi.Ino, e *fsapi.Dirent, to fsapi.Ino) error {
	fs, flags := t.dst.fs, vfs.RenameFlags(0)
	old, err := fs.Lookup(t.ctx, cred, to, e.Name)
	switch {
	case errors.Is(err, fsapi.NotExist):
		flags = vfs.RenameNoReplace
	case err != nil:
		return err
	case old.Type == fsapi.TypeDirectory && e.Attr.Type == fsapi.TypeDirectory:
		return t.merge(e.Attr.Ino, old.Ino)
	case old.Type != e.Attr.Type || old.Mtime.After(e.Attr.Mtime):
		return refuse(http.StatusConflict, "the destination has a newer %q: rename or delete one of the two, and move again", e.Name)
	}
	temp := fs.TempName("copy", e.Name)
	if _, err = t.copier.Copy(t.ctx, from, e, to, temp); err == nil {
		err = fs.Rename(t.ctx, cred, to, temp, to, e.Name, flags)
	}
	discardErr := fs.Discard(t.ctx, cred, to, temp) // a rename between hard links of one file leaves both
	return cmp.Or(err, discardErr)
}
