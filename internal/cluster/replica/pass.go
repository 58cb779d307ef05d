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

// Limits on one step of a pass.
const (
	pageBytes    = 1 << 20  // of metadata records per request
	batchBytes   = 32 << 20 // of chunk data per transaction
	batchEntries = 4096     // records per transaction
	surplusStep  = 1024     // records deleted per transaction
	touchedMax   = 50_000   // changed inodes and names above which all caches are invalidated
)

// Sync runs or resumes one replication pass. With State.History, passes for all missing snapshots come first. Chunks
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
	r := Pass{Started: f.o.Clock.Now()}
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
	replicaID := fmt.Sprintf("%s/%d", f.o.Store, f.state.Volume)
	if r.SyncPoint, err = f.source.Begin(ctx, Request{As: f.state.Name, Who: replicaID, Of: f.state.SourceID, Have: have, History: f.state.History, Copies: copies}); err != nil {
		return err
	}
	for _, name := range r.Deleted {
		if err := f.dropSnapshot(ctx, name); err != nil {
			return err
		}
	}
	if r.Total, err = f.source.Size(ctx, Span{From: r.Base, To: r.Name, History: f.state.History}); err != nil {
		return err
	}
	var rollback *Rollback
	if r.Base != "" && r.Base != f.state.lastSyncPoint().Name {
		// The source has lost the newest sync point, so the pass is based on an older one. The volume must roll back to
		// that first. One state update records both.
		if rollback, err = f.planRollback(ctx, r.Base); err != nil {
			return err
		}
	}
	f.touched, f.pageProgress = meta.NewTouched(f.state.Volume), 0
	return f.updateState(ctx, func(s *State) { s.Pass, s.Rollback = &r, rollback })
}

// transferPages fetches and applies the remaining pages of records, and stores its position after each.
func (f *Follower) transferPages(ctx context.Context) error {
	if err := f.o.Meta.BeginReceive(ctx, f.state.Volume, f.state.Pass.Next); err != nil {
		return err
	}
	for !f.state.Pass.Received {
		r := *f.state.Pass
		list, next, err := f.source.Entries(ctx, Span{From: r.Base, To: r.Name, History: f.state.History}, r.Mark, pageBytes)
		if errors.Is(err, fsapi.NotExist) {
			return f.abortLostPass(ctx, err)
		}
		if err != nil {
			return err
		}
		if r.Base == "" {
			if err := f.deleteSurplus(ctx, r.Mark, next, list); err != nil {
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
			now.Mark, now.Received = next, next == nil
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
func (f *Follower) deleteSurplus(ctx context.Context, from, to meta.Mark, page []meta.Entry) error {
	for {
		list, err := f.o.Meta.Surplus(ctx, f.state.Volume, from, to, page, surplusStep, f.state.History)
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
	for len(list) > 0 {
		var err error
		tries := 0
		for {
			var p *entryBatch
			if p, err = f.planBatch(ctx, list); err != nil {
				return err
			}
			if err = f.storeBatch(ctx, p); err == nil {
				list = list[len(p.entries):]
				break
			}
			// fsapi.Conflict: garbage collection removed a chunk that planBatch had found here.
			if tries++; !errors.Is(err, fsapi.Conflict) || tries == 5 {
				return err
			}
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
	p := &entryBatch{entries: list, class: class}
	dedup := f.o.Blob.NewDedup(f.state.Volume, class)
	seen := map[fsapi.ChunkID]bool{}
	size := int64(0)
	for i := range list {
		if i == batchEntries || size >= batchBytes {
			p.entries = list[:i]
			break
		}
		e, ok, err := list[i].Extent()
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		p.bytes += e.Len
		switch e.Kind {
		case fsapi.ExtentInline:
			p.inline = append(p.inline, inlineEntry{i, e})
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
			p.chunks = append(p.chunks, missingChunk{e.Chunk, list[i].Ino(), e.Off})
			size += int64(e.ChunkLen)
		}
	}
	return p, nil
}

func (f *Follower) storeBatch(ctx context.Context, p *entryBatch) error {
	entries := p.entries
	var stored *fsapi.Stored
	if len(p.chunks)+len(p.inline) > 0 {
		var err error
		if stored, err = f.fetchChunks(ctx, p); err != nil {
			return err
		}
		entries = slices.Clone(entries)
		setInlineFrames(entries, p.inline, stored)
	}
	if err := f.commitEntries(ctx, stored, entries); err != nil {
		return err
	}
	f.addProgress(p.bytes)
	if len(p.chunks) > 0 { // clear an earlier error now: the pass may take hours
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
		r := *f.state.Pass
		r.Done.Bytes += bytes
		f.state.Pass = &r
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
func (f *Follower) fetchChunks(ctx context.Context, p *entryBatch) (*fsapi.Stored, error) {
	b := f.o.Blob.NewBatch(ctx, f.state.Volume, p.class)
	defer b.Abort()
	for _, s := range p.inline {
		if err := b.AddInlineChunk(ctx, s.Chunk, p.entries[s.index].Ino(), s.Inline); err != nil {
			return nil, err
		}
	}
	ids := make([]fsapi.ChunkID, len(p.chunks))
	for i := range ids {
		ids[i] = p.chunks[i].id
	}
	if len(ids) > 0 {
		next := 0
		err := f.source.Chunks(ctx, ids, func(data []byte) error {
			c := p.chunks[next]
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
func setInlineFrames(entries []meta.Entry, list []inlineEntry, stored *fsapi.Stored) {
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
func (f *Follower) commitEntries(ctx context.Context, stored *fsapi.Stored, list []meta.Entry) error {
	_, err := f.o.Meta.Update(ctx, f.state.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		if stored != nil {
			if err := tx.Record(stored); err != nil {
				return err
			}
		}
		return tx.Receive(list, f.state.History)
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
	r := f.state.Pass
	if err := f.o.Meta.EndReceive(ctx, f.state.Volume); err != nil {
		return err
	}
	if err := f.importSnapshot(ctx, r.Copy); err != nil {
		return err
	}
	snap, err := f.o.Meta.CreateSnapshot(ctx, f.state.Volume, meta.Snapshot{Name: r.Name, Auto: true})
	if errors.Is(err, fsapi.Exist) { // from an interrupted attempt
		snap, err = f.o.Meta.SnapshotByName(ctx, f.state.Volume, r.Name)
	}
	if err != nil {
		return err
	}
	var old []LocalSyncPoint
	if f.state.Start != 0 && f.state.Diverged == "" {
		old = append(old, LocalSyncPoint{Name: f.state.StartName})
	}
	err = f.updateState(ctx, func(s *State) {
		// Keep the previous sync point for reads in progress.
		keep := s.SyncPoints[max(0, len(s.SyncPoints)-1):]
		old = append(old, s.SyncPoints[:len(s.SyncPoints)-len(keep)]...)
		s.SyncPoints = append(slices.Clone(keep), LocalSyncPoint{Name: r.Name, Snapshot: snap.ID, Taken: r.Taken})
		if s.Pass, s.Start, s.StartName = nil, 0, ""; r.Copy == nil {
			s.AsOf = r.Started
		}
	})
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.changeToken = r.Seen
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
			old = append(old, LocalSyncPoint{Name: s.Name})
		}
	}
	for _, m := range old {
		if err := f.dropSnapshot(ctx, m.Name); err != nil {
			return err
		}
	}
	return nil
}

func (f *Follower) dropSnapshot(ctx context.Context, name string) error {
	err := f.o.FS.DeleteSnapshot(ctx, fsapi.Root, name)
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}
