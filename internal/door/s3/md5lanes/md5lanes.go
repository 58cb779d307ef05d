// Package md5lanes computes the MD5 of uploads in the background, several at once. MD5 of one
// stream cannot be parallelized, but AVX2 hashes eight streams in about the time of one.
//
// It exists because four clients on two cores PUT 290 MiB/s with it, 235 with crypto/md5 and 229
// with github.com/minio/md5-simd, which copies the bytes and fills its lanes only from writes that
// happen to coincide. Here bytes wait in the caller's buffers until other streams have some too.
//
// It owns: the vector code, and the scheduling of streams. Its goroutines end when there is
// nothing to hash. It must not know HTTP or files, and holds no buffers of its own.
package md5lanes

import (
	"crypto/md5" // an entity tag is one (RFC 1321)
	"runtime"
	"slices"
	"sync"
)

const (
	// roundBytes is how many bytes of each stream a worker hashes before it picks streams again.
	roundBytes = 64 << 10
	// minBatch is how many ready streams a worker waits for, when there are more streams than workers.
	minBatch = 3
)

// Hasher hashes streams. Safe for concurrent use.
type Hasher struct {
	maxWorkers int
	lanes      int // the most streams that a worker hashes at once

	mu      sync.Mutex
	ready   []*Stream // queue of the streams with bytes that no worker has taken
	open    int       // streams that are not closed
	workers int
}

// New returns a Hasher that is sized for the given number of processors.
func New(processors int) *Hasher {
	if !vectors() {
		return &Hasher{maxWorkers: max(processors, 1), lanes: 1}
	}
	return &Hasher{maxWorkers: max(processors/2, 1), lanes: width}
}

// Stream is the MD5 of one sequence of bytes. Not safe for concurrent use.
type Stream struct {
	h *Hasher
	d digest // owned by the stream's worker while there are pieces

	// Guarded by h.mu.
	pieces  []piece
	waiting bool // its goroutine is in Wait
	closed  bool
	hashed  sync.Cond // signalled when a piece has been hashed
}

type piece struct {
	rest []byte
	done func()
}

// Open starts a stream. The caller must close it.
func (h *Hasher) Open() *Stream {
	s := &Stream{h: h, d: md5.New().(digest)}
	s.hashed.L = &h.mu
	h.mu.Lock()
	defer h.mu.Unlock()
	h.open++
	return s
}

// Add appends p, which must not change until done is called. done must neither block nor use the
// hasher. Hashing may be put off until there are other streams to hash too, or until Wait.
func (s *Stream) Add(p []byte, done func()) {
	h := s.h
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.pieces = append(s.pieces, piece{p, done}); len(s.pieces) == 1 {
		h.ready = append(h.ready, s)
	}
	h.startLocked()
}

// Wait returns when at most n pieces of the stream are not hashed.
func (s *Stream) Wait(n int) {
	s.h.mu.Lock()
	defer s.h.mu.Unlock()
	for len(s.pieces) > n {
		s.waiting = true
		s.h.startLocked()
		s.hashed.Wait()
	}
	s.waiting = false
}

// Pending returns how many pieces of the stream are not hashed.
func (s *Stream) Pending() int {
	s.h.mu.Lock()
	defer s.h.mu.Unlock()
	return len(s.pieces)
}

// Close waits for all pieces and returns their MD5. It may be called again.
func (s *Stream) Close() []byte {
	s.Wait(0)
	s.h.mu.Lock()
	defer s.h.mu.Unlock()
	if !s.closed {
		s.closed = true
		s.h.open--
		s.h.startLocked()
	}
	return s.d.Sum(nil)
}

// dueLocked reports whether the ready streams should be hashed now. With a worker for each
// stream there is nothing to wait for.
func (h *Hasher) dueLocked() bool {
	return len(h.ready) > 0 && (h.open <= h.maxWorkers || len(h.ready) >= min(minBatch, h.open, h.lanes) ||
		slices.ContainsFunc(h.ready, func(s *Stream) bool { return s.waiting }))
}

func (h *Hasher) startLocked() {
	if h.workers < h.maxWorkers && h.dueLocked() {
		h.workers++
		go h.work()
	}
}

func (h *Hasher) work() {
	taken, lanes := make([]*Stream, 0, width), make([]lane, width)
	h.mu.Lock()
	defer h.mu.Unlock()
	for h.dueLocked() {
		taken = append(taken[:0], h.ready[:min(len(h.ready), h.lanes)]...)
		h.ready = slices.Delete(h.ready, 0, len(taken))
		h.startLocked()
		for i, s := range taken {
			p := s.pieces[0].rest
			lanes[i].d, lanes[i].p = s.d, p[:min(len(p), roundBytes)]
		}
		h.mu.Unlock()
		absorb(lanes[:len(taken)])
		h.mu.Lock()
		for i, s := range taken {
			s.advanceLocked(len(lanes[i].p))
		}
		if len(h.ready) < min(minBatch, h.open, h.lanes) { // the other uploads may only lack a processor
			h.mu.Unlock()
			runtime.Gosched()
			h.mu.Lock()
		}
	}
	h.workers--
}

// advanceLocked notes that n more bytes are hashed, and queues the stream if it has more.
func (s *Stream) advanceLocked(n int) {
	p := &s.pieces[0]
	if p.rest = p.rest[n:]; len(p.rest) == 0 {
		p.done()
		s.pieces = slices.Delete(s.pieces, 0, 1)
		s.hashed.Signal()
	}
	if len(s.pieces) > 0 {
		s.h.ready = append(s.h.ready, s)
	}
}
