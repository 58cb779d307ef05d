package blob_test

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// chunkName names a chunk of a volume.
type chunkName struct {
	Volume fsapi.VolumeID
	Chunk  fsapi.ChunkID
}

// memIndex is blob.Index in memory. Safe for concurrent use; the maps are guarded
// by Mu.
type memIndex struct {
	Mu       sync.Mutex
	Chunks   map[chunkName]fsapi.Chunk
	Segs     map[fsapi.SegmentID]fsapi.Segment
	Journal  map[fsapi.Location][]byte
	JournalV map[fsapi.Location]fsapi.VolumeID // whose frames they are
}

var _ blob.Index = (*memIndex)(nil)

// newIndex makes an empty index.
func newIndex() *memIndex {
	return &memIndex{
		Chunks: make(map[chunkName]fsapi.Chunk), Segs: make(map[fsapi.SegmentID]fsapi.Segment),
		Journal: make(map[fsapi.Location][]byte), JournalV: make(map[fsapi.Location]fsapi.VolumeID),
	}
}

// Record records what a batch stored.
func (x *memIndex) Record(vol fsapi.VolumeID, st *fsapi.StoredData) {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	for _, s := range st.Segments {
		x.Segs[s.ID] = s
	}
	for _, c := range st.Chunks {
		if _, ok := x.Chunks[chunkName{vol, c.ID}]; !ok {
			x.Chunks[chunkName{vol, c.ID}] = c
		}
	}
	for _, m := range st.Moves {
		if c, ok := x.Chunks[chunkName{vol, m.Chunk}]; ok && c.Loc == m.From {
			c.Loc = m.To
			x.Chunks[chunkName{vol, m.Chunk}] = c
		}
	}
	for _, f := range st.Journal {
		x.Journal[f.Loc], x.JournalV[f.Loc] = slices.Clone(f.Data), vol
	}
}

// Chunk is blob.Index's.
func (x *memIndex) Chunk(_ context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) (fsapi.Chunk, error) {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	c, ok := x.Chunks[chunkName{vol, id}]
	if !ok {
		return c, fsapi.Errorf(fsapi.NotExist, "no chunk %v", id)
	}
	return c, nil
}

// Segment is blob.Index's.
func (x *memIndex) Segment(_ context.Context, id fsapi.SegmentID) (fsapi.Segment, error) {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	s, ok := x.Segs[id]
	if !ok {
		return s, fsapi.Errorf(fsapi.NotExist, "no segment %v", id)
	}
	return s, nil
}

// JournalFrame is blob.Index's.
func (x *memIndex) JournalFrame(_ context.Context, _ fsapi.VolumeID, loc fsapi.Location) ([]byte, error) {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	d, ok := x.Journal[loc]
	if !ok {
		return nil, fsapi.Errorf(fsapi.NotExist, "no journal frame %v", loc)
	}
	return slices.Clone(d), nil
}
