package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A pass brings the replica's hidden live tree from one sync point (a snapshot that both ends keep) to the next.

// Limits on one step of a pass.
const (
	pageBytes    = 1 << 20  // of metadata records per request
	batchBytes   = 32 << 20 // of chunk data per transaction
	batchEntries = 4096     // records per transaction
	surplusStep  = 1024     // records deleted per transaction
	touchedMax   = 50_000   // changed inodes and names above which all caches are invalidated
)

// Sync runs or resumes one replication pass. With State.WithHistory, passes for all missing snapshots come first. Chunks
// are durable before the records that refer to them, and readers see a pass only once it is complete.
func (f *Follower) Sync(ctx context.Context) error {
	f.workMu.Lock()
	defer f.workMu.Unlock()
	if !f.quotasDropped {
		if err := f.o.Meta.DropQuotas(ctx, f.state.Volume); err != nil {
			return err
		}
		f.quotasDropped = true
	}
	for {
		if err := f.runPass(ctx); err != nil {
			return err
		}
		isLive := f.state.Pass.Copy == nil
		if err := f.publishPass(ctx); err != nil || isLive {
			return err
		}
	}
}

// runPass brings the live tree to the next sync point.
func (f *Follower) runPass(ctx context.Context) error {
	if err := f.runRollback(ctx); err != nil {
		return err
	}
	if f.state.Pass == nil {
		if err := f.beginPass(ctx); err != nil {
			return err
		}
		if err := f.runRollback(ctx); err != nil {
			return err
		}
	}
	if f.state.Pass.Received {
		return nil
	}
	return f.transferPages(ctx)
}

// beginPass requests a sync point from the source and stores the new pass.
func (f *Follower) beginPass(ctx context.Context) error {
	pass := Pass{Started: f.o.Clock.Now()}
	var have []string
	for _, m := range slices.Backward(f.state.SyncPoints) {
		_, err := f.o.Meta.SnapshotByID(ctx, f.state.Volume, m.Snapshot)
		if errors.Is(err, fsapi.NotExist) { // a user deleted it
			continue
		}
		if err != nil {
			return err
		}
		have = append(have, m.Name)
	}
	copies, err := f.copiedSnapshots(ctx)
	if err != nil {
		return err
	}
	// Two replicas with one name would delete each other's sync points, even within one store.
	replicaID := fmt.Sprintf("%s/%d", f.o.StoreID, f.state.Volume)
	if pass.SyncPoint, err = f.source.BeginPass(ctx, Request{ReplicaName: f.state.Name, ReplicaID: replicaID, SourceID: f.state.SourceID, SyncPoints: have, WithHistory: f.state.WithHistory, CopiedSnapshots: copies}); err != nil {
		return err
	}
	if err := f.dropSnapshots(ctx, pass.DeletedSnapshots...); err != nil {
		return err
	}
	if pass.Total, err = f.source.EstimateSize(ctx, Span{From: pass.Base, To: pass.Name, WithHistory: f.state.WithHistory}); err != nil {
		return err
	}
	var rollback *Rollback
	if pass.Base != "" && pass.Base != f.state.lastSyncPoint().Name {
		// The source has lost the newest sync point, so the pass is based on an older one. The volume must roll back to
		// that first. One state update records both.
		if rollback, err = f.planRollback(ctx, pass.Base); err != nil {
			return err
		}
	}
	f.touched, f.pageProgress = meta.NewTouched(f.state.Volume), 0
	return f.updateState(ctx, func(s *State) { s.Pass, s.Rollback = &pass, rollback })
}

// transferPages fetches and applies the remaining pages of records, and stores its position after each.
func (f *Follower) transferPages(ctx context.Context) error {
	if err := f.o.Meta.BeginReceive(ctx, f.state.Volume, f.state.Pass.InoLimit); err != nil {
		return err
	}
	for !f.state.Pass.Received {
		pass := *f.state.Pass
		list, next, err := f.source.Entries(ctx, Span{From: pass.Base, To: pass.Name, WithHistory: f.state.WithHistory}, pass.Cursor, pageBytes)
		if errors.Is(err, fsapi.NotExist) {
			return f.abortLostPass(ctx, err)
		}
		if err != nil {
			return err
		}
		if pass.Base == "" {
			if err := f.deleteSurplus(ctx, pass.Cursor, next, list); err != nil {
				return err
			}
		}
		f.addProgress(-f.pageProgress) // of an attempt at this page that failed
		if err := f.storePage(ctx, list); err != nil {
			return wrapNoSpace(err)
		}
		if f.touched != nil && len(f.touched.Inodes)+len(f.touched.Names) > touchedMax {
			f.touched = nil
		}
		err = f.updateState(ctx, func(s *State) {
			now := *f.state.Pass // includes the progress from storePage
			now.Cursor, now.Received = next, next == nil
			now.Done.Entries += int64(len(list))
			s.Pass = &now
		})
		if err != nil {
			return err
		}
		f.pageProgress = 0
	}
	return nil
}

// abortLostPass aborts a pass whose snapshot the source has deleted.
func (f *Follower) abortLostPass(ctx context.Context, err error) error {
	name := f.state.Pass.Name // abortPass forgets it
	f.o.Log.Warn("the source deleted the snapshot that was being transferred: another takes its place", "snapshot", name, "err", err)
	if err := f.abortPass(ctx); err != nil {
		return err
	}
	return fsapi.Errorf(fsapi.Busy, "the source deleted snapshot %s while it was being transferred", name)
}

// deleteSurplus deletes the local records in a page's key range that the source does not have.
func (f *Follower) deleteSurplus(ctx context.Context, from, to meta.Cursor, page []meta.Entry) error {
	for {
		list, err := f.o.Meta.SurplusEntries(ctx, f.state.Volume, from, to, page, surplusStep, f.state.WithHistory)
		if err != nil || len(list) == 0 {
			return err
		}
		if err := f.commitEntries(ctx, nil, list); err != nil {
			return err
		}
	}
}

// storePage applies entries and fetches the chunks that they need.
func (f *Follower) storePage(ctx context.Context, list []meta.Entry) error {
	for conflicts := 0; len(list) > 0; {
		batch, err := f.planBatch(ctx, list)
		if err != nil {
			return err
		}
		// fsapi.Conflict: garbage collection removed a chunk that planBatch had found here.
		if err := f.storeBatch(ctx, batch); err == nil {
			list, conflicts = list[len(batch.entries):], 0
		} else if conflicts++; !errors.Is(err, fsapi.Conflict) || conflicts == 5 {
			return err
		}
	}
	return nil
}

// entryBatch holds the entries of one transaction.
type entryBatch struct {
	entries []meta.Entry
	class   blob.Class
	chunks  []missingChunk // that are not here, or not reusable
	inline  []inlineEntry
	bytes   int64 // of all extents, including deduplicated ones
}

// missingChunk is a chunk to fetch, with its first reference.
type missingChunk struct {
	id  fsapi.ChunkID
	ino fsapi.Ino
	off int64
}

// inlineEntry is an entry that contains the data of a small file.
type inlineEntry struct {
	index int // in entryBatch.entries
	fsapi.Extent
}

func (f *Follower) planBatch(ctx context.Context, list []meta.Entry) (*entryBatch, error) {
	class, err := f.storageClass(ctx)
	if err != nil {
		return nil, err
	}
	batch := &entryBatch{entries: list, class: class}
	dedup := f.o.Blob.NewDedup(f.state.Volume, class)
	seen := map[fsapi.ChunkID]bool{}
	size := int64(0)
	for i := range list {
		if i == batchEntries || size >= batchBytes {
			batch.entries = list[:i]
			break
		}
		e, ok, err := list[i].Extent()
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		batch.bytes += e.Len
		switch e.Kind {
		case fsapi.ExtentInline:
			batch.inline = append(batch.inline, inlineEntry{i, e})
			size += int64(len(e.Inline))
		case fsapi.ExtentData:
			if seen[e.Chunk] {
				continue
			}
			seen[e.Chunk] = true
			dup, _, err := dedup.Find(ctx, e.Chunk)
			if err != nil {
				return nil, err
			}
			if dup.Reusable {
				continue
			}
			batch.chunks = append(batch.chunks, missingChunk{e.Chunk, list[i].Ino(), e.Off})
			size += int64(e.ChunkLen)
		}
	}
	return batch, nil
}

func (f *Follower) storeBatch(ctx context.Context, batch *entryBatch) error {
	entries := batch.entries
	var stored *fsapi.StoredData
	if len(batch.chunks)+len(batch.inline) > 0 {
		var err error
		if stored, err = f.fetchChunks(ctx, batch); err != nil {
			return err
		}
		entries = slices.Clone(entries)
		setInlineFrames(entries, batch.inline, stored)
	}
	if err := f.commitEntries(ctx, stored, entries); err != nil {
		return err
	}
	f.addProgress(batch.bytes)
	if len(batch.chunks) > 0 { // clear an earlier error now: the pass may take hours
		f.setError(nil)
	}
	return nil
}

// addProgress counts received bytes of the current page.
func (f *Follower) addProgress(bytes int64) {
	f.pageProgress += bytes
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Pass != nil {
		pass := *f.state.Pass
		pass.Done.Bytes += bytes
		f.state.Pass = &pass
	}
}

// storageClass returns the class with which this store writes the volume's data.
func (f *Follower) storageClass(ctx context.Context) (blob.Class, error) {
	pol, err := f.o.Meta.VolumePolicy(ctx, f.state.Volume)
	if err != nil {
		return blob.Class{}, err
	}
	// A volume that was a source may have a policy at its root, where 'strake policy set /' puts it.
	err = f.o.Meta.View(ctx, f.state.Volume, func(tx *meta.Tx) error {
		own, err := tx.Policy(fsapi.RootIno)
		pol = own.Or(pol)
		return err
	})
	return blob.ClassOf(pol), err
}

// fetchChunks downloads and stores the missing chunks of a batch.
func (f *Follower) fetchChunks(ctx context.Context, batch *entryBatch) (*fsapi.StoredData, error) {
	b := f.o.Blob.NewBatch(ctx, f.state.Volume, batch.class)
	defer b.Abort()
	for _, s := range batch.inline {
		if err := b.AddInlineChunk(ctx, s.Chunk, batch.entries[s.index].Ino(), s.Inline); err != nil {
			return nil, err
		}
	}
	ids := make([]fsapi.ChunkID, len(batch.chunks))
	for i := range ids {
		ids[i] = batch.chunks[i].id
	}
	if len(ids) > 0 {
		next := 0
		err := f.source.Chunks(ctx, ids, func(data []byte) error {
			c := batch.chunks[next]
			next++
			return b.AddChunk(ctx, c.id, c.ino, c.off, data)
		})
		if err != nil {
			return nil, err
		}
		if next < len(ids) {
			return nil, fsapi.Errorf(fsapi.IO, "the source sent %d chunks of %d", next, len(ids))
		}
	}
	return b.Finish(ctx, blob.Auto)
}

// setInlineFrames replaces the plain data of inline entries with this store's frames.
func setInlineFrames(entries []meta.Entry, list []inlineEntry, stored *fsapi.StoredData) {
	frames := map[fsapi.ChunkID][]byte{}
	for i := range stored.Extents {
		frames[stored.Extents[i].Chunk] = stored.Extents[i].Inline
	}
	for _, s := range list {
		e := s.Extent
		if e.Inline = frames[e.Chunk]; e.Inline == nil {
			e.Kind = fsapi.ExtentData // this store keeps it as a chunk
		}
		entries[s.index].SetExtent(&e)
	}
}

// commitEntries commits entries and their new chunks in one transaction.
func (f *Follower) commitEntries(ctx context.Context, stored *fsapi.StoredData, list []meta.Entry) error {
	_, err := f.o.Meta.Update(ctx, f.state.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		if stored != nil {
			if err := tx.RecordStored(stored); err != nil {
				return err
			}
		}
		return tx.Receive(list, f.state.WithHistory)
	})
	if err != nil || f.touched == nil {
		return err
	}
	for i := range list {
		if list[i].IsRemoval() {
			continue
		}
		if err := f.touched.AddEntry(&list[i]); err != nil {
			return err
		}
	}
	return nil
}

// publishPass snapshots a complete pass, switches readers to it and deletes obsolete sync points.
func (f *Follower) publishPass(ctx context.Context) error {
	pass := f.state.Pass
	if err := f.o.Meta.EndReceive(ctx, f.state.Volume); err != nil {
		return err
	}
	if err := f.importSnapshot(ctx, pass.Copy); err != nil {
		return err
	}
	snap, err := f.o.Meta.CreateSnapshot(ctx, f.state.Volume, meta.Snapshot{Name: pass.Name, Auto: true})
	if errors.Is(err, fsapi.Exist) { // from an interrupted attempt
		snap, err = f.o.Meta.SnapshotByName(ctx, f.state.Volume, pass.Name)
	}
	if err != nil {
		return err
	}
	var old []string
	if f.state.InitialSnapshot != 0 && f.state.DivergedSnapshot == "" {
		old = append(old, f.state.InitialSnapshotName)
	}
	err = f.updateState(ctx, func(s *State) {
		// Keep the previous sync point for reads in progress.
		keep := s.SyncPoints[max(0, len(s.SyncPoints)-1):]
		old = append(old, s.olderSyncPoints()...)
		s.SyncPoints = append(slices.Clone(keep), LocalSyncPoint{Name: pass.Name, Snapshot: snap.ID, Taken: pass.Taken})
		if s.Pass, s.InitialSnapshot, s.InitialSnapshotName = nil, 0, ""; pass.Copy == nil {
			s.AsOf = pass.Started
		}
	})
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.changeToken = pass.ChangeToken
	f.mu.Unlock()
	touched := f.touched
	f.touched = nil
	if f.cachesStale { // caches may predate the previous pass too
		touched = nil
	}
	f.cachesStale = true
	if err := f.o.FS.ServeSnapshot(ctx, snap.ID, touched); err != nil {
		return err
	}
	f.cachesStale = false
	all, err := f.o.Meta.Snapshots(ctx, f.state.Volume)
	if err != nil {
		return err
	}
	for _, s := range all { // including leftovers of a crash
		internal := s.Auto && !s.Deleting && (isSyncPointName(s.Name, f.state.Name) || isHistoryPointName(s.Name, f.state.Name) || strings.HasPrefix(s.Name, unfinishedPrefix))
		if internal && !slices.ContainsFunc(f.state.SyncPoints, func(m LocalSyncPoint) bool { return m.Name == s.Name }) {
			old = append(old, s.Name)
		}
	}
	return f.dropSnapshots(ctx, old...)
}

func (f *Follower) dropSnapshots(ctx context.Context, names ...string) error {
	return dropSnapshots(ctx, f.o.FS, names)
}
