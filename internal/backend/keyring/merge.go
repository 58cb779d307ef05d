package keyring

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A higher generation does not prove that a copy has every key: it may have pruned one that restored metadata
// still needs, or belong to another history of the store. Copies are therefore merged, not just replaced.

// OpenCopy is ParseWith for another copy of this keyring. It needs none of keks if both have the same
// wrappings. fsapi.Invalid: the copy is of another store.
func (k *Keyring) OpenCopy(ctx context.Context, data []byte, keks ...KEK) (*Keyring, error) {
	_, own, _ := k.snapshot()
	defer own.wipe()
	other, err := parse(data, func(h *header) (*lock, error) {
		if bytes.Equal(h.head, own.head) {
			return own.clone(), nil
		}
		return h.unlock(ctx, keks)
	})
	if err == nil && !bytes.Equal(other.StoreKey(), k.StoreKey()) {
		_ = other.Close() // it only wipes
		return nil, fsapi.Errorf(fsapi.Invalid, "keyring: the copy belongs to another store")
	}
	return other, err
}

// Merge combines two copies of one store's keyring. used is the copy that goes with the metadata. The result
// has all its keys, the later volumes and key versions of other, and the wrappings of the higher generation.
// It is bound to no file, and outlives both.
//
// If the copies have different keys under one number, they are of different histories: used keeps these keys
// and its wrappings. fsapi.NoSpace: the keys do not fit into one keyring.
func Merge(used, other *Keyring) (*Keyring, error) {
	base, l, file := used.snapshot()
	theirs, theirLock, theirFile := other.snapshot()
	next, conflict := base.union(theirs)
	highest := max(base.generation, theirs.generation)
	tied := base.generation == theirs.generation && !bytes.Equal(file, theirFile)
	if theirs.generation > base.generation && !conflict {
		base, file, l, theirLock = theirs, theirFile, theirLock, l
	}
	theirLock.wipe()
	if next.generation = highest; tied || base.generation < highest || !next.sameKeys(base) {
		next.generation++
		var err error
		if file, err = l.seal(next); err != nil {
			l.wipe()
			return nil, err
		}
	}
	return parse(file, func(*header) (*lock, error) { return l, nil })
}

// AddMissing durably adds the later volumes and key versions of a copy from OpenCopy. The wrappings stay, and
// pruned versions do not come back. conflict reports that the copy has a different key under a number that
// is taken: only that copy can read what was sealed with it.
func (k *Keyring) AddMissing(other *Keyring) (added, conflict bool, err error) {
	k.change.Lock()
	defer k.change.Unlock()
	own := k.state.Load()
	next, conflict := own.union(other.state.Load())
	if next.sameKeys(own) {
		return false, conflict, nil
	}
	k.last = max(k.last, other.Generation())
	err = k.commit(next, k.lock)
	return err == nil, conflict, err
}

// snapshot returns one generation. The caller owns the lock.
func (k *Keyring) snapshot() (*state, *lock, []byte) {
	k.change.Lock()
	defer k.change.Unlock()
	return k.state.Load(), k.lock.clone(), k.file
}

func (l *lock) clone() *lock {
	return &lock{master: bytes.Clone(l.master), wraps: l.wraps, head: l.head}
}

// union returns s with copies of the keys that other has drawn later.
func (s *state) union(other *state) (next *state, conflict bool) {
	next = &state{format: max(s.format, other.format), store: s.store, masters: withKeys(s.masters, other.masters), volumes: maps.Clone(s.volumes)}
	lastID := slices.Max(append(s.ids(), 0))
	for id, theirs := range other.volumes {
		var v volume
		switch own := s.volumes[id]; {
		case own == nil && id < lastID && other.generation < s.generation: // it was removed
			continue
		case own == nil:
			v = volume{cipher: theirs.cipher, hash: theirs.hash, id: bytes.Clone(theirs.id)}
		case own.cipher != theirs.cipher || own.hash != theirs.hash || !bytes.Equal(own.id, theirs.id):
			conflict = true
			continue
		default:
			v = volume{cipher: own.cipher, hash: own.hash, id: own.id, data: slices.Clone(own.data)}
		}
		for _, d := range theirs.data {
			if i := slices.IndexFunc(v.data, func(o dataKey) bool { return o.version >= d.version }); i < 0 {
				v.data = append(v.data, dataKey{d.version, d.created, bytes.Clone(d.key)})
			} else if v.data[i].version == d.version && !bytes.Equal(v.data[i].key, d.key) {
				conflict = true
			}
		}
		next.volumes[id] = &v
	}
	return next, conflict
}

func (s *state) sameKeys(other *state) bool {
	a, b := encodeBody(s), encodeBody(other)
	defer clear(a)
	defer clear(b)
	return bytes.Equal(a, b)
}
