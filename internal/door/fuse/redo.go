//go:build linux

package fuse

import (
	"context"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// A crash leaves a file as it was at one of its flushes. Its logged changes since it was last durable, made again in order,
// give the content that programs have seen, whichever flush that was.

// loggedWrite is a record of mountstate.State.Writes.
type loggedWrite struct {
	write
	position uint64
	data     []byte
}

// maxNamedLosses is how many files that have lost changes are logged by name.
const maxNamedLosses = 20

// recover examines the files that an earlier process has listed. It makes their missing changes again if replay is set and
// the log has all of them, and records the others as lost.
func (u *unsyncedFiles) recover(ctx context.Context, replay bool) {
	r, ring := u.r, &u.r.state.Writes
	logged := map[fsapi.Ino][]loggedWrite{}
	for rec := range ring.All() {
		w := loggedWrite{position: rec.Position}
		w.data = rec.Bytes[copy(bytesOf(&w.write), rec.Bytes):]
		logged[w.Ino] = append(logged[w.Ino], w)
	}
	var redone, lost []*unsyncedSlot
	for slot := range r.state.Unsynced.All() {
		s := &slot.Value
		traits := s.Traits.Load()
		switch {
		case traits&mountstate.UnsyncedLost != 0:
			u.keepLoss(slot)
		case u.isStored(ctx, s):
			r.state.Unsynced.Remove(slot)
		case replay && traits&mountstate.UnsyncedLogged != 0 && ring.Has(s.Since) && u.redo(ctx, s, logged[s.Ino]) == nil:
			redone = append(redone, slot)
		default:
			lost = append(lost, slot)
		}
	}
	for i, slot := range lost {
		if i < maxNamedLosses {
			path, _ := vfs.PathOf(ctx, r.fs, slot.Value.Ino) // empty if it has no name
			r.log.Warn("changes that had not been synced may be lost in the crash", "dir", r.o.Dir, "path", path, "inode", slot.Value.Ino, "files", len(lost))
		}
		r.state.Unreported.Store(1)
		slot.Value.Generation = r.state.Generation
		slot.Value.Traits.Store(mountstate.UnsyncedLost)
		u.keepLoss(slot)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, slot := range redone {
		u.listLocked(slot)
	}
}

// isStored reports whether a listed file is known to have all its changes, or has been deleted.
func (u *unsyncedFiles) isStored(ctx context.Context, s *mountstate.Unsynced) bool {
	if s.Change == 0 {
		return false
	}
	a, err := u.r.o.Restart.Backend.Getattr(ctx, s.Ino)
	if kind := fsapi.KindOf(err); kind == fsapi.Stale || kind == fsapi.NotExist {
		return true
	}
	return err == nil && a.ContentVersion() == s.Content && a.Size == s.Size && a.Mtime.UnixNano() == s.Mtime
}

// redo makes the logged changes of a file again.
func (u *unsyncedFiles) redo(ctx context.Context, s *mountstate.Unsynced, logged []loggedWrite) (err error) {
	r := u.r
	writer := r.creds.of(&fuse.InHeader{Caller: fuse.Caller{Owner: fuse.Owner{Uid: s.Uid}}})
	var f vfs.File
	for i := range logged {
		w := &logged[i]
		if w.position < s.Since {
			continue
		}
		if f == nil {
			if f, err = r.fs.Open(ctx, writer, s.Ino, vfs.OpenWrite|vfs.OpenReclaim); err != nil {
				return err
			}
			defer func() { _ = f.Close() }()
		}
		if err := w.apply(ctx, f); err != nil {
			return err
		}
	}
	a, err := r.fs.Setattr(ctx, writer, s.Ino, vfs.SetAttr{Mtime: new(time.Unix(0, s.Mtime))})
	if err == nil { // the size may be that of a request which the kernel will send again
		s.Change = 0
		describe(s, &a)
	}
	return err
}

func (w *loggedWrite) apply(ctx context.Context, f vfs.File) (err error) {
	switch w.Kind {
	case writeData:
		_, err = f.WriteAt(ctx, w.data, w.Off)
	case writeTruncate:
		err = f.Truncate(ctx, w.Off)
	case writeAllocate:
		err = f.Allocate(ctx, w.Mode, w.Off, w.Len)
	case writeTimes, writeOther:
		err = fsapi.Errorf(fsapi.NotSupported, "a change of kind %d cannot be made again", w.Kind)
	}
	return err
}
