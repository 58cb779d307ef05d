package local

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/intent"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Salvage describes where logged writes go if their file is gone, or has changed in another history (in doubt keep, D32).
type Salvage struct {
	// Dir is the directory in lost+found.
	Dir string
	// Always keeps all writes out of their files, because the owner has just rolled the store back.
	Always bool
	// Copies are the files that have been recreated in Dir from logged metadata, by their former numbers.
	Copies map[fsapi.Ino]SalvagedFile
}

// SalvagedFile is a copy of a file whose metadata has never reached the store.
type SalvagedFile struct {
	Former fsapi.Attr
	Ino    fsapi.Ino
}

// replayIntents makes the files of an earlier process's intent log dirty again, and logs them anew. New calls it before
// write-back starts, so no drive is needed. After an error the old log stays for the next start.
func (fs *FS) replayIntents(ctx context.Context) error {
	var files []closedFile
	apply := func(f *intent.File) error {
		n, err := fs.pinReplayTarget(ctx, f)
		if err != nil || n == nil {
			return err
		}
		defer n.unpin()
		files = append(files, fs.writeback.redirty(n, f))
		return nil
	}
	return fs.o.Intents.Log.Replay(apply, func() error {
		fs.o.Log.Info("the intent log has been replayed", "volume", fs.vol, "files", len(files))
		fs.writeback.intents.track(files)
		return fs.writeback.intents.update(ctx)
	})
}

// pinReplayTarget returns the node that is to get the writes of f, or nil if they are not needed.
func (fs *FS) pinReplayTarget(ctx context.Context, f *intent.File) (*node, error) {
	if c, ok := fs.o.Intents.Salvage.Copies[f.Ino]; ok && buildsOn(f, &c.Former) {
		return fs.names.pinNode(ctx, c.Ino)
	}
	n, err := fs.names.pinNode(ctx, f.Ino)
	if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
		return fs.pinSalvageFile(ctx, f)
	}
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	a := n.attr()
	stored := a.Btime.UnixNano() == f.Btime && a.ContentVersion() == f.Dirty.Content && a.Size == f.Dirty.Size && a.Change >= f.Dirty.Change
	retainedSince := a.Change >= f.Dirty.Change && fs.checkMutable(ctx, n) != nil
	switch {
	case stored:
		return nil, nil //nolint:nilnil // as the comment says
	case !buildsOn(f, &a), retainedSince, fs.o.Intents.Salvage.Always:
		return fs.pinSalvageFile(ctx, f)
	}
	if last := f.Append; last.Seq != 0 { // as a flush of these bytes would
		applied := fsapi.AppliedWrites{AppendSeq: last.Seq, AppendOff: last.Off}
		if err := fs.updateShared(func(tx *meta.Tx) error { return tx.SetAppliedWrites(last.Session, n.ino, applied) }); err != nil {
			return nil, err
		}
	}
	n.pin()
	return n, nil
}

// buildsOn reports whether a stored file has the content of f.Base plus some of f's writes, and nothing later that was synced.
func buildsOn(f *intent.File, a *fsapi.Attr) bool {
	if a.Type != fsapi.TypeRegular || a.Btime.UnixNano() != f.Btime || a.Size < min(f.Base.Size, f.TruncateAt) {
		return false
	}
	// Mutations, flushes of later writes (N4 in counter.go) and later starts (N3) all store a counter of at least f.Dirty.Change.
	onlyFlushed := f.Base.Change <= a.Change && a.Change < f.Dirty.Change
	sameContent := a.ContentVersion() == f.Base.Content && a.Size == f.Base.Size
	flushedInPart := a.HasContent(int64(vfs.PartialContentVersion(f.Dirty.Content, a.Change)))
	return onlyFlushed || sameContent || flushedInPart
}

// pinSalvageFile creates an empty file for f in lost+found. It returns nil for a file that had been deleted.
func (fs *FS) pinSalvageFile(ctx context.Context, f *intent.File) (*node, error) {
	if len(f.Path) == 0 {
		return nil, nil //nolint:nilnil // as the comment says
	}
	dirs := []string{meta.LostAndFoundName, fs.o.Intents.Salvage.Dir}
	for _, name := range f.Path[:len(f.Path)-1] {
		dirs = append(dirs, string(name))
	}
	suffix := ""
	if !f.IsComplete() {
		suffix = ".partial"
	}
	name := string(f.Path[len(f.Path)-1])
	ino, err := fs.createSalvageFile(ctx, dirs, name, suffix, f)
	if errors.Is(err, fsapi.Exist) || errors.Is(err, fsapi.NotDir) {
		ino, err = fs.createSalvageFile(ctx, dirs[:2], name, fmt.Sprintf("~%d-%d%s", f.Ino, f.Dirty.Change, suffix), f)
	}
	if err != nil {
		return nil, err
	}
	path, _ := vfs.PathOf(ctx, fs, ino) // only for the log
	fs.o.Log.Warn("a file in the intent log is gone or has changed since, so its writes go to lost+found", "volume", fs.vol, "path", path)
	return fs.names.pinNode(ctx, ino)
}

func (fs *FS) createSalvageFile(ctx context.Context, dirs []string, name, suffix string, f *intent.File) (ino fsapi.Ino, err error) {
	name = name[:min(len(name), fsapi.MaxName-len(suffix))] + suffix
	err = fs.createLost(ctx, dirs, name, meta.NewInode{Type: fsapi.TypeRegular, Mode: f.Mode, Uid: f.Uid, Gid: f.Gid}, func(_ *meta.Tx, in *meta.Inode) error {
		ino = in.Ino
		return nil
	})
	return ino, err
}

// redirty gives n the logged state f, as dirty data. The writes have passed all checks when they were made. It consumes f.Writes.
func (wb *writeback) redirty(n *node, f *intent.File) closedFile {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.data == nil {
		n.data = newDirtyData()
	}
	if at := min(f.TruncateAt, f.Dirty.Size); at < n.in.Size {
		n.data.truncate(&wb.pages, at)
	}
	for i, w := range f.Writes {
		n.data.write(&wb.pages, w.Data, w.Off, 0)
		f.Writes[i].Data = nil
	}
	now := wb.now()
	n.in.MarkModified(now)
	n.in.Size, n.in.Atime, n.in.Mtime, n.in.Ctime = f.Dirty.Size, f.Atime.Time(), f.Mtime.Time(), nextCtime(wb.volume, n.in.Ctime, now)
	n.in.SetContentVersion(f.Dirty.Content)
	n.dirtyAttrs |= attrSize | attrAtime | attrMtime | attrCtime
	n.bumpChangeCounterLocked()
	wb.queue.pushLocked(n, now)
	return closedFile{n: n, change: n.in.Change}
}
