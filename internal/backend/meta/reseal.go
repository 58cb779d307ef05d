package meta

import (
	"bytes"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file lets key rotation find and re-encrypt ("reseal") the file data that is stored in the metadata: inline
// extents. Journal frames are only listed.

// InlinePosition identifies an inline extent by snapshot history, inode and end offset. Live extents sort first, and the zero
// value sorts before all.
type InlinePosition struct {
	Snapshot fsapi.SnapshotID // 0 for a live extent
	Ino      fsapi.Ino
	End      int64
}

// InlineFrame is the sealed frame of an inline extent. Key rotation must reseal every such frame, including those in
// snapshots, before it drops a data key. The caller owns the bytes.
type InlineFrame struct {
	Position InlinePosition
	Chunk    fsapi.ChunkID
	Frame    []byte
	Resealed []byte // the resealed frame, for ReplaceInline
}

// InlineFrames examines up to limit extents after a position, and returns the inline ones: first live extents, including those that
// await Reclaim, then snapshot history. next is the position to resume from, and more reports whether any may remain.
func (s *Store) InlineFrames(ctx context.Context, vol fsapi.VolumeID, after InlinePosition, limit int) (list []InlineFrame, next InlinePosition, more bool, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		f := inlineFinder{r: r, vol: vol, budget: limit, at: after}
		err := f.run()
		list, next, more = f.list, f.at, f.budget == 0
		return err
	})
	return list, next, more, err
}

// inlineFinder holds the state of one InlineFrames call.
type inlineFinder struct {
	r      kv.Reader
	vol    fsapi.VolumeID
	budget int // extents left to examine
	at     InlinePosition
	list   []InlineFrame
}

func (f *inlineFinder) run() error {
	if f.at.Snapshot == 0 {
		from := extentKey(nil, f.vol, f.at.Ino, f.at.End+1)
		prefix := volKey(nil, tabExtent, f.vol)
		err := f.r.Scan(from, prefixEnd(nil, prefix), func(k, v []byte) (bool, error) { return f.visitExtent(0, k, v) })
		if err != nil || f.budget == 0 {
			return err
		}
	}
	for f.budget > 0 {
		found, err := f.scanNextHistory()
		if err != nil || !found {
			return err
		}
	}
	return nil
}

// scanNextHistory examines the extents in the next non-empty snapshot history, and reports whether there was one.
func (f *inlineFinder) scanNextHistory() (found bool, err error) {
	from := snapKey(nil, tabHistory, f.vol, f.at.Snapshot)
	if f.at.Snapshot != 0 {
		from = historyKey(nil, f.at.Snapshot, extentKey(nil, f.vol, f.at.Ino, f.at.End+1))
	}
	id := fsapi.SnapshotID(0)
	err = f.r.Scan(from, prefixEnd(nil, volKey(nil, tabHistory, f.vol)), func(k, _ []byte) (bool, error) {
		if len(k) <= snapKeyLen {
			return false, corrupt(k, "bad key")
		}
		id = keySnapshot(k)
		return false, nil
	})
	if err != nil || id == 0 {
		return false, err
	}
	// A history's extents are contiguous, but need not be its first keys.
	run := append(snapKey(nil, tabHistory, f.vol, id), tabExtent)
	end := prefixEnd(nil, run)
	if id == f.at.Snapshot && string(from) > string(run) {
		run = from
	}
	err = f.r.Scan(run, end, func(k, v []byte) (bool, error) {
		old, existed, err := decodeHistory(k, v)
		if err != nil {
			return false, err
		}
		if !existed {
			old = nil
		}
		return f.visitExtent(id, liveKey(k), old)
	})
	if err == nil && f.budget > 0 { // on to the next snapshot
		f.at = InlinePosition{Snapshot: id + 1}
	}
	return true, err
}

// visitExtent examines one extent. v is nil for a history entry that records an absent key.
func (f *inlineFinder) visitExtent(id fsapi.SnapshotID, k, v []byte) (bool, error) {
	if f.budget == 0 {
		return false, nil
	}
	f.budget--
	if len(k) != extentKeyLen {
		return false, corrupt(k, "bad key")
	}
	f.at = InlinePosition{id, keyIno(k), int64(keyU64(k, inoKeyLen))}
	if v == nil {
		return true, nil
	}
	e, err := decodeExtent(k, v)
	if err != nil {
		return false, err
	}
	if e.Kind == fsapi.ExtentInline {
		f.list = append(f.list, InlineFrame{Position: f.at, Chunk: e.Chunk, Frame: bytes.Clone(e.Inline)})
	}
	return true, nil
}

// ReplaceInline atomically replaces Frame with Resealed in each extent that still holds Frame, and returns how many it
// changed. It skips the extents of deleted files. The change is durable after Sync.
func (s *Store) ReplaceInline(ctx context.Context, vol fsapi.VolumeID, list []InlineFrame) (int, error) {
	changed := 0
	_, err := s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
		changed = 0
		defer tx.hist.preserveInto(-1)() // no copy-on-write for snapshots: the plaintext is unchanged
		for i := range list {
			replace := tx.replaceInline
			if list[i].Position.Snapshot != 0 {
				replace = tx.replaceInlineInHistory
			}
			n, err := replace(&list[i])
			if err != nil {
				return err
			}
			changed += n
		}
		return nil
	})
	return changed, err
}

// replaceInline also rewrites the unchanged inode, to conflict with transactions that read its extents untracked.
func (tx *Tx) replaceInline(in *InlineFrame) (int, error) {
	file, err := tx.Inode(in.Position.Ino)
	if errors.Is(err, fsapi.Stale) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	var found fsapi.Extent
	err = tx.scanExtents(tx.peek, in.Position.Ino, in.Position.End-1, in.Position.End, func(e *fsapi.Extent) (bool, error) {
		if e.End() == in.Position.End && in.matches(e) {
			found = *e
		}
		return false, nil
	})
	if err != nil || found.Len == 0 {
		return 0, err
	}
	found.Inline = in.Resealed
	tx.putExtent(in.Position.Ino, &found)
	tx.putInode(file)
	return 1, nil
}

// matches reports whether e is still the extent that was listed.
func (in *InlineFrame) matches(e *fsapi.Extent) bool {
	return e.Kind == fsapi.ExtentInline && e.Chunk == in.Chunk && bytes.Equal(e.Inline, in.Frame)
}

// replaceInlineInHistory uses a tracked read, to conflict with a concurrent ReclaimSnapshots.
func (tx *Tx) replaceInlineInHistory(in *InlineFrame) (int, error) {
	key := extentKey(nil, tx.vol, in.Position.Ino, in.Position.End)
	histKey := historyKey(nil, in.Position.Snapshot, key)
	v, ok, err := tx.r.Get(histKey)
	if err != nil || !ok {
		return 0, err
	}
	e, err := historyExtent(histKey, key, v)
	if err != nil || e == nil || !in.matches(e) {
		return 0, err
	}
	e.Inline = in.Resealed
	tx.w.Put(histKey, appendExtent([]byte{historyValue}, e))
	return 1, nil
}

// EachJournalFrame calls fn for the sealed frames in a volume's journal, oldest first, until it returns false. frame is
// valid only during the call.
func (s *Store) EachJournalFrame(ctx context.Context, vol fsapi.VolumeID, fn func(frame []byte) bool) error {
	return s.engine.View(ctx, func(r kv.Reader) error {
		return scanPrefix(r, volKey(nil, tabJournal, vol), func(k, v []byte) (bool, error) {
			j, err := decodeJournal(k, v)
			return err == nil && fn(j.Data), err
		})
	})
}

// CheckAllTablesKnown returns fsapi.NotSupported if the metadata has an unknown table, which could hold sealed frames that
// InlineFrames and EachJournalFrame miss. Call it before dropping a data key.
func (s *Store) CheckAllTablesKnown(ctx context.Context) error {
	return s.engine.View(ctx, func(r kv.Reader) error {
		for at := []byte{0}; ; {
			var tab byte
			found := false
			err := r.Scan(at, nil, func(k, _ []byte) (bool, error) {
				tab, found = k[0], true
				return false, nil
			})
			if err != nil || !found {
				return err
			}
			if tables[tab].name == "" {
				return fsapi.Errorf(fsapi.NotSupported, "the metadata has a table %q that this program does not know, which may need any key", tab)
			}
			if tab == 0xff {
				return nil
			}
			at = []byte{tab + 1}
		}
	})
}
