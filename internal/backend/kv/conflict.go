package kv

import (
	"bytes"
	"hash/maphash"
	"slices"
	"sync/atomic"
)

// versionTable maps key hashes to the Seq of the last batch that wrote them, as in TL2 (Dice, Shalev, Shavit:
// "Transactional Locking II", 2006). Its size is fixed, so collisions can report a write that did not happen, but a
// write is never missed. The engine updates it under the commit lock before a batch becomes visible; readers take no
// lock.
type versionTable struct {
	seed  maphash.Seed
	slots [1 << 16]atomic.Uint64
	// groups tracks key prefixes of GroupPrefixLen bytes in the same way: see CacheValidator.
	groups [1 << 15]atomic.Uint64
}

func newVersionTable() *versionTable { return &versionTable{seed: maphash.MakeSeed()} }

func (t *versionTable) hash(key []byte) uint64 { return maphash.Bytes(t.seed, key) }

func (t *versionTable) slot(hash uint64) *atomic.Uint64 { return &t.slots[hash%uint64(len(t.slots))] }

// groupSlot returns the slot of key's group. key must have at least GroupPrefixLen bytes.
func (t *versionTable) groupSlot(key []byte) *atomic.Uint64 {
	return &t.groups[t.hash(key[:GroupPrefixLen])%uint64(len(t.groups))]
}

func (t *versionTable) recordWrites(ws *writeSet, seq Seq) {
	for i := range ws.keys {
		w := &ws.keys[i]
		t.slot(w.hash).Store(uint64(seq))
		if key := w.key.slice(ws.enc); len(key) >= GroupPrefixLen {
			t.groupSlot(key).Store(uint64(seq))
		}
	}
}

// readSet records what a transaction has read: key hashes, and the scanned part of each range.
type readSet struct {
	keys   []uint64
	ranges []keyRange
	arena  []byte // bounds of the ranges
}

type keyRange struct{ from, to span }

func (r *readSet) reset() { r.keys, r.ranges, r.arena = r.keys[:0], r.ranges[:0], r.arena[:0] }

func (r *readSet) addKey(hash uint64) { r.keys = append(r.keys, hash) }

// addRange records [from, to), or [from, to] if inclusive is set.
func (r *readSet) addRange(from, to []byte, inclusive bool) {
	var kr keyRange
	kr.from.off = len(r.arena)
	r.arena = append(r.arena, from...)
	kr.from.end = len(r.arena)
	kr.to.off = len(r.arena)
	r.arena = append(r.arena, to...)
	if inclusive {
		r.arena = append(r.arena, 0)
	}
	kr.to.end = len(r.arena)
	r.ranges = append(r.ranges, kr)
}

func (r *readSet) empty() bool { return len(r.keys)+len(r.ranges) == 0 }

// validate reports whether no batch in (base, head] wrote to the read set. It skips keys that the version table proves
// unchanged, and returns false if it needs a batch that the history has trimmed.
func (r *readSet) validate(s *versionTable, base, head *historyEntry) bool {
	if base == head || r.empty() {
		return true
	}
	suspects := r.partitionSuspects(s, base.Seq)
	if suspects == 0 && len(r.ranges) == 0 {
		return true
	}
	for e := base; e != head; {
		next, ops, ok := e.successor()
		if !ok || next == nil {
			return false
		}
		if r.conflictsWith(s, ops, suspects) {
			return false
		}
		e = next
	}
	return true
}

// partitionSuspects moves the keys that may have been written after since to the front of r.keys, and returns their number.
func (r *readSet) partitionSuspects(s *versionTable, since Seq) int {
	n := 0
	for i, h := range r.keys {
		if s.slot(h).Load() > uint64(since) {
			r.keys[i], r.keys[n] = r.keys[n], r.keys[i]
			n++
		}
	}
	return n
}

// conflictsWith reports whether ops write to one of the first suspects keys or into a scanned range.
func (r *readSet) conflictsWith(s *versionTable, ops []byte, suspects int) bool {
	for it := ReadOps(ops); it.Next(); {
		if suspects > 0 && slices.Contains(r.keys[:suspects], s.hash(it.Op.Key)) {
			return true
		}
		for _, kr := range r.ranges {
			if bytes.Compare(it.Op.Key, kr.from.slice(r.arena)) >= 0 && bytes.Compare(it.Op.Key, kr.to.slice(r.arena)) < 0 {
				return true
			}
		}
	}
	return false
}
