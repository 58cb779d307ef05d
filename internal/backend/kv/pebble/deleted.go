package pebble

import (
	"hash/maphash"
	"sync/atomic"
)

// deletedKeys remembers keys that are deleted again and again, such as the name of SQLite's journal. Pebble's Get of a
// deleted key steps over all its older versions in the memtable, so each lookup would be slower than the last.
//
// An entry says that the key was deleted by its batch, and that no later batch has written it. apply removes it before such a
// batch becomes visible. Only apply changes the table, serially; any reader may consult it.
type deletedKeys struct {
	seed  maphash.Seed
	slots [deletedSlots]atomic.Pointer[deletedKey]
	// last has the hash of each slot's last deletion. Most keys are deleted once, and get no entry.
	last [deletedSlots]uint64
}

type deletedKey struct {
	key string
	seq uint64
}

const deletedSlots = 1024

// noteDelete records that batch seq deletes key.
func (t *deletedKeys) noteDelete(key []byte, seq uint64) {
	hash := maphash.Bytes(t.seed, key)
	if i := hash % deletedSlots; t.last[i] == hash {
		t.slots[i].Store(&deletedKey{string(key), seq})
	} else {
		t.last[i] = hash
	}
}

// noteWrite records that a batch, which is not visible yet, puts key or adds to it.
func (t *deletedKeys) noteWrite(key []byte) {
	slot := &t.slots[maphash.Bytes(t.seed, key)%deletedSlots]
	if e := slot.Load(); e != nil && e.key == string(key) {
		slot.Store(nil)
	}
}

// clear forgets all keys, after a batch that was noted has failed.
func (t *deletedKeys) clear() {
	for i := range t.slots {
		t.slots[i].Store(nil)
	}
}

// has reports whether key is certainly absent from an existing snapshot that has every batch up to seq.
func (t *deletedKeys) has(key []byte, seq uint64) bool {
	e := t.slots[maphash.Bytes(t.seed, key)%deletedSlots].Load()
	return e != nil && e.seq <= seq && e.key == string(key)
}
