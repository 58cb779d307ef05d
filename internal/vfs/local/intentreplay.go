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
	// RolledBack, if set, reports whether the owner has rolled the store back since a start with that Intents.Start. Its writes
	// then stay out of their files.
	RolledBack func(start uint64) bool
	// Unfinished, if set, says why Copies lacks files. The log then stays for the next start.
	Unfinished error
	// Copies are the files that have been recreated in Dir from logged metadata, by their former numbers. The replay
	// removes those that it completes.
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
		targets, err := fs.replayTargets(ctx, f)
		if err != nil {
			return err
		}
		for _, ino := range targets {
			n, err := fs.names.pinNode(ctx, ino)
			if err != nil {
				return err
			}
			files = append(files, fs.writeback.redirty(n, f))
			n.unpin()
		}
		return nil
	}
	return fs.o.Intents.Log.Replay(apply, func() error {
		fs.o.Log.Info("the intent log has been replayed", "volume", fs.vol, "files", len(files))
		fs.writeback.intents.track(files)
		if err := fs.writeback.intents.update(ctx); err != nil {
			return err
		}
		return fs.o.Intents.Salvage.Unfinished
	})
}

// replayTargets returns the files that are to get the writes of f. It creates one in lost+found if they have no other place.
func (fs *FS) replayTargets(ctx context.Context, f *intent.File) (targets []fsapi.Ino, err error) {
	if c, ok := fs.o.Intents.Salvage.Copies[f.Ino]; ok && buildsOn(f, &c.Former) {
		targets = append(targets, c.Ino)
		delete(fs.o.Intents.Salvage.Copies, f.Ino) // an older log must not overwrite it
	}
	stored, inPlace, err := fs.examineLogged(ctx, f)
	onlyTimes := len(f.Writes) == 0 && f.Base.Content == f.Dirty.Content
	switch wasDeleted := len(f.Path) == 0; {
	case err != nil:
		return nil, err
	case inPlace:
		return append(targets, f.Ino), fs.recordLoggedAppend(f)
	case stored, wasDeleted, onlyTimes, len(targets) > 0:
		return targets, nil
	}
	ino, err := fs.salvageFile(ctx, f)
	return []fsapi.Ino{ino}, err
}

// examineLogged reports whether the file of f has its writes already, or else may get them.
func (fs *FS) examineLogged(ctx context.Context, f *intent.File) (stored, inPlace bool, err error) {
	n, err := fs.names.pinNode(ctx, f.Ino)
	if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
		return false, false, nil
	}
	if err != nil {
		return false, false, err
	}
	defer n.unpin()
	a := n.attr()
	changed := a.Change >= f.Dirty.Change
	if changed && a.Btime.UnixNano() == f.Btime && a.ContentVersion() == f.Dirty.Content && a.Size == f.Dirty.Size {
		return true, false, nil
	}
	var (
		salvage    = &fs.o.Intents.Salvage
		rolledBack = salvage.RolledBack != nil && salvage.RolledBack(f.Start)
		superseded = n.hasUncommittedData() // by a newer log
		retained   = changed && fs.checkMutable(ctx, n) != nil
		deleted    = a.Nlink == 0 && len(f.Path) > 0 // maybe because it looked empty
	)
	// If another server has served the file since, a half-finished change must not come back, and an equal content version may be
	// that of a restore.
	servedSince := fs.o.Intents.Start != f.Start && fs.o.Intents.Start != f.Start+1
	if servedSince && (f.Unclosed || changed) {
		return false, false, nil
	}
	return false, buildsOn(f, &a) && !superseded && !rolledBack && !retained && !deleted, nil
}

// recordLoggedAppend keeps a session from appending its bytes in f a second time, as a flush of them would.
func (fs *FS) recordLoggedAppend(f *intent.File) error {
	if f.Append.Seq == 0 {
		return nil
	}
	applied := fsapi.AppliedWrites{AppendSeq: f.Append.Seq, AppendOff: f.Append.Off}
	return fs.updateShared(func(tx *meta.Tx) error { return tx.SetAppliedWrites(f.Append.Session, f.Ino, applied) })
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

// salvageFile creates an empty file for f in lost+found. f has a path.
func (fs *FS) salvageFile(ctx context.Context, f *intent.File) (fsapi.Ino, error) {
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
		return 0, err
	}
	path, _ := vfs.PathOf(ctx, fs, ino) // only for the log
	fs.o.Log.Warn("a file in the intent log is gone or has changed since, so its writes go to lost+found", "volume", fs.vol, "path", path)
	return ino, nil
}

func (fs *FS) createSalvageFile(ctx context.Context, dirs []string, name, suffix string, f *intent.File) (ino fsapi.Ino, err error) {
	name = name[:min(len(name), fsapi.MaxName-len(suffix))] + suffix
	err = fs.createLost(ctx, dirs, name, meta.NewInode{Type: fsapi.TypeRegular, Mode: f.Mode, Uid: f.Uid, Gid: f.Gid}, func(_ *meta.Tx, in *meta.Inode) error {
		ino = in.Ino
		return nil
	})
	return ino, err
}

// redirty gives n the logged state f, as dirty data. The writes have passed all checks when they were made.
func (wb *writeback) redirty(n *node, f *intent.File) closedFile {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.data == nil {
		n.data = newDirtyData()
	}
	if at := min(f.TruncateAt, f.Dirty.Size); at < n.in.Size {
		n.data.truncate(&wb.pages, at)
	}
	for _, w := range f.Writes {
		wb.supersedeLossLocked(n, w.Off, w.Off+w.Len)
		n.data.write(&wb.pages, w.Data, w.Off, 0)
	}
	now := wb.now()
	n.in.MarkModified(now)
	n.in.Size, n.in.Atime, n.in.Mtime, n.in.Ctime = f.Dirty.Size, f.Atime.Time(), f.Mtime.Time(), nextCtime(wb.volume, n.in.Ctime, now)
	n.in.SetContentVersion(f.Dirty.Content)
	if !f.Unclosed {
		n.closedContent = f.Dirty.Content
	}
	n.dirtyAttrs |= attrSize | attrAtime | attrMtime | attrCtime
	n.bumpChangeCounterLocked()
	wb.queue.pushLocked(n, now)
	return closedFile{n: n, change: n.in.Change}
}
