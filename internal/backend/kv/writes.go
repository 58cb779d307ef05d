package kv

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// keyWrite locates a transaction's latest operation on one key in writeSet.enc.
type keyWrite struct {
	hash        uint64
	opOffset    int
	key, val    span
	deltaOffset int // position of the 8 bytes of an add
	kind        OpKind
	afterDelete bool // an add that follows a delete in this transaction, so it starts from zero
}

type span struct{ off, end int }

func (s span) slice(b []byte) []byte { return b[s.off:s.end:s.end] }

// Limits of a transaction's buffer, in bytes: the largest that is reused, and the largest speculative growth.
const (
	maxPooledBuffer = 1 << 20
	maxGrowth       = 256 << 10
)

// maxUnindexedKeys is the number of keys up to which a linear search is faster than a map.
const maxUnindexedKeys = 16

// writeSet buffers a transaction's writes in batch encoding. Only the last operation on each key is committed, and adds
// to one counter are summed.
type writeSet struct {
	enc      []byte     // operations in the order they were made
	keys     []keyWrite // one per distinct key, in the order of first use
	index    map[uint64]int
	order    []int32 // the first len(order) of keys, sorted by key
	unsorted []int32 // scratch space for sortKeys
	err      error   // the first misuse; fails the commit
}

func (w *writeSet) reset() {
	if cap(w.enc) > maxPooledBuffer {
		w.enc = nil
	}
	w.enc, w.keys, w.order = w.enc[:0], w.keys[:0], w.order[:0]
	w.err = nil
	clear(w.index)
}

// find returns the write to key, or nil. The pointer is valid until the next write.
func (w *writeSet) find(hash uint64, key []byte) *keyWrite {
	if len(w.keys) > maxUnindexedKeys {
		// On a hash collision the map has only the later key, so fall back to the linear search.
		i, ok := w.index[hash]
		if !ok {
			return nil
		}
		if k := &w.keys[i]; bytes.Equal(k.key.slice(w.enc), key) {
			return k
		}
	}
	for i := range w.keys {
		k := &w.keys[i]
		if k.hash == hash && bytes.Equal(k.key.slice(w.enc), key) {
			return k
		}
	}
	return nil
}

func (w *writeSet) findOrAdd(hash uint64, key []byte) (k *keyWrite, existed bool) {
	if k = w.find(hash, key); k != nil {
		return k, true
	}
	w.keys = append(w.keys, keyWrite{hash: hash})
	switch n := len(w.keys); {
	case n == maxUnindexedKeys+1:
		if w.index == nil {
			w.index = make(map[uint64]int, 4*maxUnindexedKeys)
		}
		for i := range w.keys {
			w.index[w.keys[i].hash] = i
		}
	case n > maxUnindexedKeys:
		w.index[hash] = n - 1
	}
	return &w.keys[len(w.keys)-1], false
}

func (w *writeSet) put(hash uint64, key, value []byte) {
	if !w.checkLimits(key, len(value)) {
		return
	}
	k, _ := w.findOrAdd(hash, key)
	w.beginOp(k, OpPut, key, len(value))
	w.enc = binary.AppendUvarint(w.enc, uint64(len(value)))
	k.val.off = len(w.enc)
	w.enc = append(w.enc, value...)
	k.val.end = len(w.enc)
}

func (w *writeSet) delete(hash uint64, key []byte) {
	if !w.checkLimits(key, 0) {
		return
	}
	k, _ := w.findOrAdd(hash, key)
	w.beginOp(k, OpDelete, key, 0)
}

func (w *writeSet) add(hash uint64, key []byte, delta int64) {
	if !w.checkLimits(key, 8) {
		return
	}
	k, existed := w.findOrAdd(hash, key)
	switch {
	case existed && k.kind == OpPut:
		w.fail("kv: key %q is put and added to in one transaction", key)
		return
	case existed && k.kind == OpAdd:
		at := w.enc[k.deltaOffset:]
		binary.LittleEndian.PutUint64(at, binary.LittleEndian.Uint64(at)+uint64(delta))
		return
	}
	w.beginOp(k, OpAdd, key, 8)
	k.afterDelete = existed
	k.deltaOffset = len(w.enc)
	w.enc = binary.LittleEndian.AppendUint64(w.enc, uint64(delta))
}

// beginOp encodes an operation's kind and key, and points k at them.
func (w *writeSet) beginOp(k *keyWrite, kind OpKind, key []byte, size int) {
	w.grow(len(key) + size + 2*binary.MaxVarintLen32)
	k.kind, k.opOffset, k.afterDelete = kind, len(w.enc), false
	w.enc = append(w.enc, byte(kind))
	w.enc = binary.AppendUvarint(w.enc, uint64(len(key)))
	k.key.off = len(w.enc)
	w.enc = append(w.enc, key...)
	k.key.end = len(w.enc)
}

// grow reserves n bytes without doubling a buffer that is already large.
func (w *writeSet) grow(n int) {
	if n <= cap(w.enc)-len(w.enc) {
		return
	}
	w.enc = slices.Grow(w.enc, max(n, min(len(w.enc), maxGrowth)))
}

func (w *writeSet) delta(k *keyWrite) int64 {
	return int64(binary.LittleEndian.Uint64(w.enc[k.deltaOffset:]))
}

func (w *writeSet) checkLimits(key []byte, size int) bool {
	switch {
	case w.err != nil:
		return false
	case !validKey(key):
		w.err = errInvalidKey(key)
	case size > MaxValueBytes:
		w.err = fsapi.Errorf(fsapi.TooBig, "kv: value of %d bytes is over the limit of %d", size, MaxValueBytes)
	case len(w.enc)+len(key)+size > MaxBatchBytes:
		w.err = fsapi.Errorf(fsapi.TooBig, "kv: transaction writes more than %d bytes; split it", MaxBatchBytes)
	}
	return w.err == nil
}

func (w *writeSet) fail(format string, args ...any) {
	if w.err == nil {
		w.err = fsapi.Errorf(fsapi.Invalid, format, args...)
	}
}

// sortKeys updates order. It sorts only the new keys and merges them in, so a transaction that alternates writes and
// scans does not sort all keys each time.
func (w *writeSet) sortKeys() {
	old := len(w.order)
	if old == len(w.keys) {
		return
	}
	key := func(i int32) []byte { return w.keys[i].key.slice(w.enc) }
	w.unsorted = w.unsorted[:0]
	for i := old; i < len(w.keys); i++ {
		w.unsorted = append(w.unsorted, int32(i))
	}
	slices.SortFunc(w.unsorted, func(a, b int32) int { return bytes.Compare(key(a), key(b)) })
	w.order = append(w.order, w.unsorted...)
	// Merge from the end, shifting each run of old keys with one copy.
	for j := len(w.unsorted) - 1; j >= 0; j-- {
		at := lowerBound(w.order[:old], key(w.unsorted[j]), key)
		copy(w.order[at+j+1:], w.order[at:old])
		w.order[at+j] = w.unsorted[j]
		old = at
	}
}

// lowerBound returns the first position in order whose key is not below target.
func lowerBound(order []int32, target []byte, key func(int32) []byte) int {
	at, _ := slices.BinarySearchFunc(order, target, func(i int32, target []byte) int { return bytes.Compare(key(i), target) })
	return at
}

// sortedRange returns the indexes into w.keys of the keys in [from, to), in key order.
func (w *writeSet) sortedRange(from, to []byte) []int32 {
	if len(w.keys) == 0 {
		return nil
	}
	w.sortKeys()
	key := func(i int32) []byte { return w.keys[i].key.slice(w.enc) }
	lo, hi := lowerBound(w.order, from, key), len(w.order)
	if to != nil {
		hi = lowerBound(w.order, to, key)
	}
	return w.order[lo:max(lo, hi)]
}

func validKey(key []byte) bool {
	return len(key) > 0 && len(key) <= MaxKeyBytes && key[0] != Reserved
}

func errInvalidKey(key []byte) error {
	return fsapi.Errorf(fsapi.Invalid, "kv: key %.32q of %d bytes is empty, over %d bytes or in the reserved range", key, len(key), MaxKeyBytes)
}

// end returns the offset just past k's operation.
func (k *keyWrite) end() int {
	switch k.kind {
	case OpPut:
		return k.val.end
	case OpAdd:
		return k.deltaOffset + 8
	}
	return k.key.end
}

// encodeBatch returns the last operation on each key, with spare capacity for appendState. Large batches are sorted by
// key, which speeds up their insertion into the store.
func (w *writeSet) encodeBatch() []byte {
	size := stateOpSize
	for i := range w.keys {
		k := &w.keys[i]
		size += k.end() - k.opOffset
		if k.afterDelete {
			size += k.key.end - k.opOffset
		}
	}
	b := make([]byte, 0, size)
	if len(w.keys) <= maxUnindexedKeys {
		for i := range w.keys {
			b = w.appendOp(b, &w.keys[i])
		}
		return b
	}
	w.sortKeys()
	for _, i := range w.order {
		b = w.appendOp(b, &w.keys[i])
	}
	return b
}

// appendOp appends k's operation, preceded by a delete if k.afterDelete is set.
func (w *writeSet) appendOp(b []byte, k *keyWrite) []byte {
	if k.afterDelete {
		b = appendKey(b, OpDelete, k.key.slice(w.enc))
	}
	return append(b, w.enc[k.opOffset:k.end()]...)
}
