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
	other, err := parse(data, func(h *header) (*envelope, error) {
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
// If the copies have different keys for one volume or version, their histories have diverged. The result then
// takes those keys, and the wrappings, from used. Merge returns fsapi.NoSpace if the keys do not fit into one
// file.
func Merge(used, other *Keyring) (*Keyring, error) {
	base, env, file := used.snapshot()
	theirs, theirEnvelope, theirFile := other.snapshot()
	next, conflict := base.union(theirs)
	highest := max(base.generation, theirs.generation)
	tied := base.generation == theirs.generation && !bytes.Equal(file, theirFile)
	if theirs.generation > base.generation && !conflict {
		base, file = theirs, theirFile
		env, theirEnvelope = theirEnvelope, env
	}
	theirEnvelope.wipe()
	// The file of base is reused if it alone has the highest generation and has all keys. Otherwise the
	// result needs a generation that supersedes both copies.
	next.generation = highest
	if tied || base.generation < highest || !next.sameKeys(base) {
		next.generation++
		var err error
		if file, err = env.seal(next); err != nil {
			env.wipe()
			return nil, err
		}
	}
	return parse(file, func(*header) (*envelope, error) { return env, nil })
}

// AddMissing durably adds the later volumes and key versions of a copy from OpenCopy. It keeps k's wrappings,
// and does not restore pruned versions. conflict reports that the copy has a different key for an existing
// volume or version, so that data encrypted with that key is readable only with the copy.
func (k *Keyring) AddMissing(other *Keyring) (added, conflict bool, err error) {
	k.change.Lock()
	defer k.change.Unlock()
	own := k.state.Load()
	next, conflict := own.union(other.state.Load())
	if next.sameKeys(own) {
		return false, conflict, nil
	}
	k.last = max(k.last, other.Generation())
	err = k.commit(next, k.envelope)
	return err == nil, conflict, err
}

// snapshot returns the state, the envelope and the file of one generation. The caller must wipe the envelope,
// which is a copy.
func (k *Keyring) snapshot() (*state, *envelope, []byte) {
	k.change.Lock()
	defer k.change.Unlock()
	return k.state.Load(), k.envelope.clone(), k.file
}

func (env *envelope) clone() *envelope {
	return &envelope{master: bytes.Clone(env.master), wraps: env.wraps, head: env.head}
}

// union returns s extended by copies of the later volumes and key versions of other. On a conflict it keeps the
// keys of s.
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
