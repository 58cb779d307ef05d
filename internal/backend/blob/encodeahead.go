package blob

import (
	"bytes"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// MaxAheadChunk is the most bytes that EncodeAhead takes.
	MaxAheadChunk = 32 << 10
	// maxAheadBytes bounds the plaintext of all chunks that are encoded ahead.
	maxAheadBytes = 2 << 20
	// aheadGroupBytes is how much is queued before a goroutine starts on it.
	aheadGroupBytes = 32 << 10
	// aheadLifetime is after how long a chunk that no batch has taken makes room for others.
	aheadLifetime = 2 * time.Second
)

// EncodeAhead hashes and compresses a copy of data in the background, for a batch that will soon get these bytes
// as one chunk at that offset. It does not block, and is only a hint: a batch compares the bytes before it uses the
// result. The batch still looks for duplicates, which only their present state can decide (safe deduplication, D21), and
// seals, since key and nonce depend on the frame's location.
func (s *Store) EncodeAhead(vol fsapi.VolumeID, c Class, ino fsapi.Ino, off int64, data []byte) {
	if len(data) > MaxAheadChunk || len(data) == 0 || isZero(data) {
		return
	}
	e := &aheadChunk{place: chunkPlace{vol, ino, off}, class: c, plain: s.pool.Get(len(data)), added: s.o.Clock.Now()}
	copy(e.plain.B, data)
	if s.ahead.add(e, s.pool) {
		s.goBackground(s.encodeQueued)
	}
}

type chunkPlace struct {
	vol fsapi.VolumeID
	ino fsapi.Ino
	off int64
}

// aheadChunk is one call of EncodeAhead.
type aheadChunk struct {
	place chunkPlace
	class Class
	plain *slab.Buf
	added time.Time
	state aheadState // guarded by aheadTable.mu

	// The results, which belong to the encoder until state is aheadEncoded.
	id     fsapi.ChunkID
	body   frame.Body
	divide bool
}

type aheadState uint8

const (
	aheadQueued aheadState = iota
	aheadEncoding
	aheadEncoded
	aheadRemoved
)

// aheadTable holds the chunks of EncodeAhead until a batch takes them. Safe for concurrent use.
type aheadTable struct {
	mu          sync.Mutex
	byPlace     map[chunkPlace]*aheadChunk // guarded by mu
	bytes       int64                      // of byPlace; guarded by mu
	queue       []*aheadChunk              // oldest first; may include removed ones; guarded by mu
	queuedBytes int64                      // since the encoder last found the queue empty; guarded by mu
	encoding    bool                       // the encoder runs; guarded by mu
	expiredAt   time.Time                  // of the last search for expired chunks; guarded by mu
}

// add queues e unless the table is full, and reports whether the caller must start the encoder.
func (t *aheadTable) add(e *aheadChunk, pool *slab.Pool) (start bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.added.Sub(t.expiredAt).Abs() >= aheadLifetime {
		t.expiredAt = e.added
		for _, old := range t.byPlace {
			if e.added.Sub(old.added).Abs() >= aheadLifetime {
				t.dropLocked(old, pool)
			}
		}
	}
	if old := t.byPlace[e.place]; old != nil {
		t.dropLocked(old, pool)
	}
	if t.bytes+e.size() > maxAheadBytes || len(t.queue) > maxAheadBytes/frame.PageSize {
		pool.Put(e.plain)
		return false
	}
	if t.byPlace == nil {
		t.byPlace = map[chunkPlace]*aheadChunk{}
	}
	t.byPlace[e.place], t.queue = e, append(t.queue, e)
	t.bytes += e.size()
	t.queuedBytes += e.size()
	start = !t.encoding && t.queuedBytes >= aheadGroupBytes
	t.encoding = t.encoding || start
	return start
}

func (e *aheadChunk) size() int64 { return int64(cap(e.plain.B)) }

// removeLocked removes e and returns the state that it had. Its buffer is the caller's, unless the encoder is reading it.
func (t *aheadTable) removeLocked(e *aheadChunk) (was aheadState) {
	delete(t.byPlace, e.place)
	t.bytes -= e.size()
	was, e.state = e.state, aheadRemoved
	return was
}

func (t *aheadTable) dropLocked(e *aheadChunk, pool *slab.Pool) {
	if t.removeLocked(e) != aheadEncoding {
		pool.Put(e.plain)
	}
}

// take removes the chunk at a place, and returns it if it is encoded. The caller must then free its buffer.
func (t *aheadTable) take(at chunkPlace, pool *slab.Pool) *aheadChunk {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byPlace[at]
	switch {
	case e == nil:
		return nil
	case e.state != aheadEncoded:
		t.dropLocked(e, pool)
		return nil
	}
	t.removeLocked(e)
	return e
}

// next gives the encoder its next chunk, or ends its run with nil.
func (t *aheadTable) next() *aheadChunk {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.queue) > 0 {
		e := t.queue[0]
		if t.queue[0], t.queue = nil, t.queue[1:]; e.state == aheadQueued {
			e.state = aheadEncoding
			return e
		}
	}
	t.encoding, t.queuedBytes = false, 0
	return nil
}

// finish takes a chunk back from the encoder.
func (t *aheadTable) finish(e *aheadChunk, ok bool, pool *slab.Pool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.state == aheadRemoved {
		pool.Put(e.plain)
	} else if e.state = aheadEncoded; !ok {
		t.dropLocked(e, pool)
	}
}

// encodeQueued is the encoder. One suffices, because it keeps pace with a writer that waits for each write.
func (s *Store) encodeQueued() {
	var b *Batch
	for e := s.ahead.next(); e != nil; e = s.ahead.next() {
		if b == nil || b.vol != e.place.vol || b.class.Compression != e.class.Compression {
			b = &Batch{store: s, ctx: s.ctx, vol: e.place.vol, class: e.class}
			if err := b.setupEncoding(false); err != nil {
				b.fail(err)
			}
		}
		ok := b.firstError() == nil // the batch that takes the chunk reports an error
		if ok {
			b.encodeAhead(e)
		}
		s.ahead.finish(e, ok, s.pool)
	}
}

// encodeAhead computes the results of e.
func (b *Batch) encodeAhead(e *aheadChunk) {
	it := pendingChunk{data: e.plain.B}
	b.store.cpu.run(func() {
		e.id = b.hash.sum(it.data)
		b.compress(&it, b.divide)
	})
	b.detachBody(&it)
	e.body, e.divide = it.body, b.divide
}

// takeEncoded gives a chunk the id and body that EncodeAhead has computed for the same bytes, and reports whether it did.
func (b *Batch) takeEncoded(it *pendingChunk) bool {
	s := b.store
	if len(it.data) > MaxAheadChunk || b.repack || it.hashed || it.verifyID {
		return false
	}
	e := s.ahead.take(chunkPlace{b.vol, it.ino, it.off}, s.pool)
	if e == nil {
		return false
	}
	defer s.pool.Put(e.plain)
	if e.class.Compression != b.class.Compression || e.divide != b.divide || !bytes.Equal(e.plain.B, it.data) {
		return false
	}
	it.id, it.hashed, it.body = e.id, true, e.body
	if it.body.Codec == frame.CodecNone {
		it.body.Data = it.data
	}
	s.stats.bytesAhead.Add(uint64(len(it.data)))
	return true
}
