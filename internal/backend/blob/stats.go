package blob

import "sync/atomic"

// Stats are counters since New. All but CacheBytes only grow.
type Stats struct {
	BytesAdded   uint64 // plaintext cut into chunks, duplicates and zeros included
	BytesDup     uint64 // of these, found as duplicates
	BytesZero    uint64 // left out as holes
	BytesAhead   uint64 // hashed and compressed before their batch, by EncodeAhead
	BytesSealed  uint64 // bytes of new frames
	BytesJournal uint64 // of these, in the journal
	Segments     uint64 // made durable
	SegmentBytes uint64 // written to drives, each replica counted
	FramesRead   uint64 // read from drives or the journal and decoded
	BytesRead    uint64 // their bytes as stored
	BytesServed  uint64 // given to readers
	CacheHits    uint64
	CacheMisses  uint64
	Prefetched   uint64 // chunks
	BadReplicas  uint64
	Repaired     uint64
	Tasks        uint64 // upkeep tasks that other nodes completed
	TasksFailed  uint64 // tasks that failed, so that the leader did the work itself
	CacheBytes   int64  // now in the cache
}

// counters is the atomic form of Stats.
type counters struct {
	bytesAdded, bytesDup, bytesZero       atomic.Uint64
	bytesAhead, bytesSealed, bytesJournal atomic.Uint64
	segments, segmentBytes                atomic.Uint64
	framesRead, bytesRead, bytesServed    atomic.Uint64
	cacheHits, cacheMisses, prefetched    atomic.Uint64
	badReplicas, repaired                 atomic.Uint64
}

// Stats reads the counters.
func (s *Store) Stats() Stats {
	c := &s.stats
	bytes, _ := s.cache.Size()
	return Stats{
		BytesAdded: c.bytesAdded.Load(), BytesDup: c.bytesDup.Load(), BytesZero: c.bytesZero.Load(),
		BytesAhead: c.bytesAhead.Load(), BytesSealed: c.bytesSealed.Load(), BytesJournal: c.bytesJournal.Load(),
		Segments: c.segments.Load(), SegmentBytes: c.segmentBytes.Load(),
		FramesRead: c.framesRead.Load(), BytesRead: c.bytesRead.Load(), BytesServed: c.bytesServed.Load(),
		CacheHits: c.cacheHits.Load(), CacheMisses: c.cacheMisses.Load(), Prefetched: c.prefetched.Load(),
		BadReplicas: c.badReplicas.Load(), Repaired: c.repaired.Load(),
		Tasks: s.dispatch.succeeded.Load(), TasksFailed: s.dispatch.failed.Load(), CacheBytes: bytes,
	}
}
