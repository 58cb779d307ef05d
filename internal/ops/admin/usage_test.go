package admin

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestSavingsOfManyChunksAreSampled(t *testing.T) {
	const chunks = 3 * maxSampled
	s, ids := chunkSample{chunks: map[uint64]chunkUse{}}, rand.NewChaCha8([32]byte{})
	for range chunks {
		e := fsapi.Extent{Kind: fsapi.ExtentData, Len: 1000, ChunkLen: 1000, Loc: fsapi.Location{Length: 250}}
		ids.Read(e.Chunk[:])
		s.add(&e)
		s.add(&e)
	}
	got := s.savings(2000 * chunks)
	near := func(bytes int64, each float64) bool { return math.Abs(float64(bytes)/chunks/each-1) < 0.01 }
	if len(s.chunks) > maxSampled || !got.Estimated || !near(got.Deduplication, 1000) || !near(got.Compression, 750) || !near(got.Stored, 250) {
		t.Errorf("%+v from %d chunks", got, len(s.chunks))
	}
}
