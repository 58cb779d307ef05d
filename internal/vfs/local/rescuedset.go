package local

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// packRescuedEvery is the pause between attempts to pack rescued chunks for which no sync waits.
const packRescuedEvery = 15 * time.Second

// rescuedSet has the chunks that a rescue has left in the journal. They survive a crash, but not what their policy promises, so
// syncs wait until they are packed (D2). It is kept in memory only. Safe for concurrent use.
type rescuedSet struct {
	mu      sync.Mutex
	chunks  map[fsapi.ChunkID][]rescuedFile // with the files that were written with each; guarded by mu
	watched bool                            // writeback.packRescuedSoon is running; guarded by mu
}

type rescuedFile struct {
	ino    fsapi.Ino
	policy *effectivePolicy
}

func allRescued(rescuedFile) bool { return true }

// add records rescued extents. If first is set, the caller must start writeback.packRescuedSoon.
func (s *rescuedSet) add(pol *effectivePolicy, extents []fsapi.FileExtent) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if first = !s.watched; first {
		s.chunks, s.watched = map[fsapi.ChunkID][]rescuedFile{}, true
	}
	for _, e := range extents {
		s.chunks[e.Chunk] = append(s.chunks[e.Chunk], rescuedFile{e.Ino, pol})
	}
	return first
}

// addDuplicates records those extents that refer to rescued chunks.
func (s *rescuedSet) addDuplicates(pol *effectivePolicy, extents []fsapi.FileExtent) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range extents {
		if files, f := s.chunks[e.Chunk], (rescuedFile{e.Ino, pol}); files != nil && !slices.Contains(files, f) {
			s.chunks[e.Chunk] = append(files, f)
		}
	}
}

// find returns the chunks of the files that match, each with all its files.
func (s *rescuedSet) find(match func(rescuedFile) bool) (found map[fsapi.ChunkID][]rescuedFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, files := range s.chunks {
		if !slices.ContainsFunc(files, match) {
			continue
		}
		if found == nil {
			found = map[fsapi.ChunkID][]rescuedFile{}
		}
		found[id] = files
	}
	return found
}

// remove forgets a result of find, except for chunks that have been added again since.
func (s *rescuedSet) remove(found map[fsapi.ChunkID][]rescuedFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.chunks, func(id fsapi.ChunkID, files []rescuedFile) bool { return slices.Equal(files, found[id]) })
}

// keepWatching reports whether the set has chunks. If not, the next add asks for a new watcher.
func (s *rescuedSet) keepWatching() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watched = len(s.chunks) > 0; !s.watched {
		s.chunks = nil
	}
	return s.watched
}

// packRescuedOf is packRescued for what a sync of n covers. Doors acknowledge a new file by the sync of its directory.
func (wb *writeback) packRescuedOf(ctx context.Context, n *node) error {
	if !n.isDir() {
		return wb.packRescued(ctx, func(f rescuedFile) bool { return f.ino == n.ino })
	}
	pol, err := wb.inherited.policyOf(ctx, n)
	if err != nil {
		return err
	}
	return wb.packRescued(ctx, func(f rescuedFile) bool { return f.policy.key == pol.key })
}

// packRescued makes one attempt to move the rescued chunks of the files that match to their drives, durably. It fails with
// fsapi.CodeOutage if some stay in the journal. The caller holds no lock.
func (wb *writeback) packRescued(ctx context.Context, match func(rescuedFile) bool) error {
	found := wb.rescued.find(match)
	if len(found) == 0 {
		return nil
	}
	pol, err := wb.findUnpacked(ctx, found)
	if err != nil {
		return err
	}
	if pol != nil {
		if blocked := wb.o.Outages.SyncBlocked; blocked != nil {
			if err := blocked(pol.Copies, false); err != nil {
				return err
			}
		}
		cause := wb.o.Outages.PackJournal(ctx) // it may fail over other data
		if pol, err = wb.findUnpacked(ctx, found); err != nil {
			return err
		}
		if pol != nil {
			return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "closed files wait in the journal for their drives: %v", cause)
		}
	}
	if err := wb.o.Meta.Sync(ctx); err != nil {
		return err
	}
	wb.rescued.remove(found)
	return nil
}

// findUnpacked returns the policy of one of the chunks that is still in the journal, or nil.
func (wb *writeback) findUnpacked(ctx context.Context, chunks map[fsapi.ChunkID][]rescuedFile) (pol *effectivePolicy, _ error) {
	for id, files := range chunks {
		c, err := wb.o.Meta.Chunk(ctx, wb.vol, id)
		if err != nil && !errors.Is(err, fsapi.NotExist) { // else its files were deleted
			return nil, err
		}
		if err == nil && c.Loc.Segment.IsJournal() {
			pol = files[0].policy
			break
		}
	}
	return pol, nil
}

// packRescuedSoon tries to pack the rescued chunks until none is left, or the volume closes.
func (wb *writeback) packRescuedSoon() {
	ctx, cancel := context.WithCancel(wb.ctx)
	defer cancel()
	go func() {
		select {
		case <-wb.stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	for wb.rescued.keepWatching() && clock.Sleep(ctx, wb.o.Clock, packRescuedEvery) == nil {
		if wb.packRescued(ctx, allRescued) != nil {
			wb.o.Outages.probe()
		}
	}
}
