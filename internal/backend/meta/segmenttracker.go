package meta

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file tells upkeep what has changed, so that it need not scan for work. It observes the keys that transactions
// write, so no writer can forget to report. Nothing is stored: after a start, everything counts as changed.

// maxTracked bounds the ids of a SegmentTracker. After so many changes a scan costs little more than they did.
const maxTracked = 1 << 16

// SegmentTracker collects the ids of changed segments. A change is noted before the call that made it returns. It may
// also note segments that have not changed. Safe for concurrent use.
type SegmentTracker struct {
	pendingOnly bool

	mu  sync.Mutex
	ids map[fsapi.SegmentID]struct{} // nil: any segment may have changed; guarded by mu
}

// Take returns the ids noted since the last call, in order. With all, the caller must examine every segment instead:
// that is so at the first call, and after very many changes.
func (t *SegmentTracker) Take() (ids []fsapi.SegmentID, all bool) {
	t.mu.Lock()
	noted := t.ids
	if noted != nil && len(noted) == 0 {
		t.mu.Unlock()
		return nil, false
	}
	t.ids = map[fsapi.SegmentID]struct{}{}
	t.mu.Unlock()
	return slices.SortedFunc(maps.Keys(noted), func(a, b fsapi.SegmentID) int { return bytes.Compare(a[:], b[:]) }), noted == nil
}

// Note adds segments, such as those that the caller has taken but could not examine.
func (t *SegmentTracker) Note(ids ...fsapi.SegmentID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.ids)+len(ids) > maxTracked {
		t.ids = nil
	}
	for i := 0; t.ids != nil && i < len(ids); i++ {
		t.ids[ids[i]] = struct{}{}
	}
}

// NoteAll makes the next Take report all.
func (t *SegmentTracker) NoteAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ids = nil
}

// Trackers follows the changes of a store since Open. Safe for concurrent use.
type Trackers struct {
	writes, markWrites, trashWrites atomic.Uint64
	fileWrites                      atomic.Uint64
	volumes                         sync.Map                            // *VolumeChanges by fsapi.VolumeID
	onSegmentChange                 atomic.Pointer[func(SegmentChange)] // see Store.WatchSegments

	mu   sync.Mutex
	list []*SegmentTracker // guarded by mu
}

// Trackers returns the store's trackers.
func (s *Store) Trackers() *Trackers { return &s.trackers }

// TrackSegments returns a new tracker of the records and live bytes of segments. It lasts as long as the store.
func (ts *Trackers) TrackSegments() *SegmentTracker { return ts.add(&SegmentTracker{}) }

// TrackPending is like TrackSegments, for the pending entries.
func (ts *Trackers) TrackPending() *SegmentTracker { return ts.add(&SegmentTracker{pendingOnly: true}) }

// SegmentWrites counts the transactions that have written a segment's record, live bytes or pending entry.
func (ts *Trackers) SegmentWrites() uint64 { return ts.writes.Load() }

// FragmentMarkWrites counts the transactions that have written or deleted a FragmentMark.
func (ts *Trackers) FragmentMarkWrites() uint64 { return ts.markWrites.Load() }

// FileWrites counts the transactions that have changed any volume: its files, snapshots, policies or rechecks.
func (ts *Trackers) FileWrites() uint64 { return ts.fileWrites.Load() }

// TrashWrites counts the transactions that have added, removed or resized an entry of any volume's trash.
func (ts *Trackers) TrashWrites() uint64 { return ts.trashWrites.Load() }

// VolumeChanges counts changes of a volume. Removals and Surplus together can leave data with copies that no file wants.
type VolumeChanges struct {
	// TrashBytes is the net change of the bytes that the inodes in the trash use. It misses repairs and replication.
	TrashBytes atomic.Int64
	// Removals counts the transactions that have removed a name, extent, reference or policy.
	Removals atomic.Uint64
	// Surplus grows whenever data may get, or is found to have, more copies than one of its files or names wants.
	Surplus atomic.Uint64
}

// Volume returns the counters of a volume.
func (ts *Trackers) Volume(vol fsapi.VolumeID) *VolumeChanges {
	c, ok := ts.volumes.Load(vol)
	if !ok {
		c, _ = ts.volumes.LoadOrStore(vol, new(VolumeChanges))
	}
	return c.(*VolumeChanges)
}

// update is kv.Engine.Update, observed.
func (ts *Trackers) update(ctx context.Context, e kv.Engine, o kv.UpdateOptions, fn func(w kv.Tx) error) (kv.Seq, error) {
	var observer writeObserver
	defer ts.publish(&observer)
	return e.Update(ctx, o, func(w kv.Tx) error { return fn(observer.observe(w)) })
}

func (ts *Trackers) add(t *SegmentTracker) *SegmentTracker {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.list = append(ts.list, t)
	return t
}

// publish passes on what a transaction wrote, and resets w. Call it after a failed commit too: its outcome may be unknown.
func (ts *Trackers) publish(w *writeObserver) {
	if len(w.segments)+len(w.pending) > 0 {
		ts.writes.Add(1)
		ts.mu.Lock()
		for _, t := range ts.list {
			if t.pendingOnly {
				t.Note(w.pending...)
			} else {
				t.Note(w.segments...)
			}
		}
		ts.mu.Unlock()
	}
	if w.marked {
		ts.markWrites.Add(1)
	}
	if w.filed {
		ts.fileWrites.Add(1)
	}
	if w.trashed {
		ts.trashWrites.Add(1)
	}
	*w = writeObserver{segments: w.segments[:0], pending: w.pending[:0]}
}

// writeObserver is a kv.Tx that notes the writes that upkeep follows, over all attempts of a transaction.
type writeObserver struct {
	kv.Tx
	segments, pending []fsapi.SegmentID
	removed, surplus  bool  // see VolumeChanges
	marked            bool  // see Trackers.FragmentMarkWrites
	trashed           bool  // see Trackers.TrashWrites
	filed             bool  // see Trackers.FileWrites
	wrote             bool  // any key
	trashBytes        int64 // of the last attempt alone; see VolumeChanges
}

// observe returns w as a wrapper of one attempt.
func (w *writeObserver) observe(tx kv.Tx) kv.Tx {
	w.Tx, w.trashBytes = tx, 0
	return w
}

// Put implements kv.Tx.
func (w *writeObserver) Put(key, value []byte) {
	w.note(key, false)
	w.Tx.Put(key, value)
}

// Delete implements kv.Tx.
func (w *writeObserver) Delete(key []byte) {
	w.note(key, true)
	w.Tx.Delete(key)
}

// Add implements kv.Tx.
func (w *writeObserver) Add(key []byte, delta int64) {
	w.note(key, delta < 0)
	w.Tx.Add(key, delta)
}

func (w *writeObserver) note(key []byte, removes bool) {
	if len(key) == 0 {
		return
	}
	w.wrote = true
	switch key[0] {
	case tabSegment, tabLiveBytes:
		w.segments = appendSegmentID(w.segments, key)
	case tabPending:
		w.pending = appendSegmentID(w.pending, key)
	case tabSetting:
		w.marked = w.marked || isMarkKey(key)
	case tabTrash:
		w.trashed = true
	case tabRefs:
		w.removed = w.removed || removes
	case tabDentry, tabExtent, tabPolicy:
		w.removed, w.filed = w.removed || removes, true
	case tabInode, tabXattr, tabVolume, tabRecheck:
		w.filed = true
	}
}

// noteSurplus counts the transaction in VolumeChanges.Surplus if data has other copies than one of its files wants.
func (w *writeObserver) noteSurplus(have, want []fsapi.CopySpec) {
	w.surplus = w.surplus || !slices.Equal(have, want)
}

// appendSegmentID adds the id in a key, unless it is the last of ids: the chunks of a segment come in a row.
func appendSegmentID(ids []fsapi.SegmentID, key []byte) []fsapi.SegmentID {
	if len(key) != segmentKeyLen || len(ids) > 0 && ids[len(ids)-1] == fsapi.SegmentID(key[1:]) {
		return ids
	}
	return append(ids, fsapi.SegmentID(key[1:]))
}
