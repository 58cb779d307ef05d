package mountstate

import (
	"encoding/binary"
	"iter"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// ringHeader has the positions of a Ring. They only grow, and count modulo size.
type ringHeader struct {
	size       uint64
	head, tail atomic.Uint64 // the records are in [tail, head)
	overrun    atomic.Uint64
}

// Ring is a log of bounded size, whose oldest records give way to new ones. A record appears whole or not at all. A Ring
// is not safe for concurrent use.
type Ring struct {
	h   *ringHeader
	buf []byte
}

// Stamp is a number that the writer gives a record.
type Stamp uint32

// recordHead is the size of a record's length and Stamp, which precede its bytes.
const recordHead = 8

func (r *Ring) attach(area []byte, h *ringHeader) {
	r.h, r.buf = h, area[:h.size]
	h.head.Store(max(h.head.Load(), h.tail.Load())) // after a kill in Reset
}

// Head returns the position of the next record.
func (r *Ring) Head() uint64 { return r.h.head.Load() }

// Has reports whether all records from a position on are still there.
func (r *Ring) Has(position uint64) bool { return position >= r.h.tail.Load() }

// Overrun returns the highest Stamp of the records that have given way since the last Reset, or 0.
func (r *Ring) Overrun() Stamp { return Stamp(r.h.overrun.Load()) }

// Append adds a record that consists of parts. It must be much smaller than the ring.
func (r *Ring) Append(stamp Stamp, parts ...[]byte) {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	at := r.Head()
	for tail := r.h.tail.Load(); at+uint64(recordHead+size)-tail > r.h.size; tail = r.h.tail.Load() {
		n, old := r.headAt(tail)
		r.h.overrun.Store(max(r.h.overrun.Load(), uint64(old)))
		r.h.tail.Store(tail + recordHead + uint64(n))
	}
	var head [recordHead]byte
	binary.NativeEndian.PutUint32(head[:], uint32(size))
	binary.NativeEndian.PutUint32(head[4:], uint32(stamp))
	at = r.write(at, head[:])
	for _, p := range parts {
		at = r.write(at, p)
	}
	r.h.head.Store(at)
}

func (r *Ring) write(at uint64, p []byte) (end uint64) {
	n := copy(r.buf[at%r.h.size:], p)
	copy(r.buf, p[n:])
	return at + uint64(len(p))
}

func (r *Ring) read(at uint64, p []byte) {
	n := copy(p, r.buf[at%r.h.size:])
	copy(p[n:], r.buf)
}

func (r *Ring) headAt(at uint64) (size uint32, stamp Stamp) {
	var head [recordHead]byte
	r.read(at, head[:])
	return binary.NativeEndian.Uint32(head[:]), Stamp(binary.NativeEndian.Uint32(head[4:]))
}

// Record is a copy of a record in a Ring.
type Record struct {
	Position uint64
	Stamp    Stamp
	Bytes    []byte
}

// All yields the records, oldest first. The caller must not change the ring meanwhile.
func (r *Ring) All() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		for at := r.h.tail.Load(); at < r.Head(); {
			size, stamp := r.headAt(at)
			b := make([]byte, size)
			if r.read(at+recordHead, b); !yield(Record{at, stamp, b}) {
				return
			}
			at += recordHead + uint64(size)
		}
	}
}

// DropBelow removes the oldest records, up to the first whose Stamp is at least limit.
func (r *Ring) DropBelow(limit Stamp) {
	tail := r.h.tail.Load()
	for tail < r.Head() {
		size, stamp := r.headAt(tail)
		if stamp >= limit {
			r.h.tail.Store(tail)
			return
		}
		tail += recordHead + uint64(size)
	}
	r.rewind()
}

// DropBefore removes the records before a position that Head has returned.
func (r *Ring) DropBefore(position uint64) {
	r.h.tail.Store(max(position, r.h.tail.Load()))
	r.h.overrun.Store(0)
}

// Reset removes all records.
func (r *Ring) Reset() {
	r.rewind()
	r.h.overrun.Store(0)
}

// rewind empties the ring, and continues at its first byte, so that a quiet mount touches few pages.
func (r *Ring) rewind() {
	next := (r.Head() + r.h.size - 1) / r.h.size * r.h.size
	r.h.tail.Store(next)
	r.h.head.Store(next)
}

// Free is Reset, and also returns the memory to the system.
func (r *Ring) Free() {
	r.Reset()
	_ = unix.Madvise(r.buf, unix.MADV_REMOVE) // it fails for private memory, which then stays
}
