package keyring

import (
	"bytes"
	"context"
	"maps"
	"math"
	"slices"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const errNoSpace = syscall.ENOSPC

// Every change in this file is durable when it returns nil. After a file system error, the keyring in memory is
// unchanged, and the file holds either the complete old state or the complete new one.

// AddVolume generates the keys of a new volume. It returns fsapi.Exist if the volume has keys, and the errors
// of CheckHash.
func (k *Keyring) AddVolume(id fsapi.VolumeID, cipher fsapi.Cipher, hash chunkid.Hash) error {
	return k.AddVolumeLike(id, cipher, hash, nil)
}

// AddVolumeLike is like AddVolume, but takes the hash and the ID key of another volume, so that equal chunks
// get equal IDs in both. The data keys are still new.
func (k *Keyring) AddVolumeLike(id fsapi.VolumeID, cipher fsapi.Cipher, hash chunkid.Hash, idKey []byte) error {
	if idKey != nil && (len(idKey) != keyLen || cipher == fsapi.CipherNone) {
		return fsapi.Errorf(fsapi.Invalid, "keyring: a key of %d bytes for the chunk ids of volume %d with cipher %d", len(idKey), id, cipher)
	}
	if id == 0 || cipher > fsapi.CipherXChaCha20 || !hash.Known() {
		return fsapi.Errorf(fsapi.Invalid, "keyring: volume %d with cipher %d and hash %d is not possible", id, cipher, hash)
	}
	if err := k.CheckHash(hash); err != nil {
		return err
	}
	return k.update(func(volumes map[fsapi.VolumeID]*volume) error {
		if volumes[id] != nil {
			return fsapi.Errorf(fsapi.Exist, "keyring: volume %d has keys already", id)
		}
		v := &volume{cipher: cipher, hash: hash}
		if cipher != fsapi.CipherNone {
			if v.id = slices.Clone(idKey); idKey == nil {
				v.id = random(keyLen)
			}
			v.data = []dataKey{k.newDataKey(1)}
		}
		volumes[id] = v
		return nil
	})
}

// reserve is the space in the file, in bytes, that Full keeps for further wrappings and key versions.
const reserve = 32 << 10

// Full reports whether no volume should be added: the file is nearly as large as it can be.
func (k *Keyring) Full() bool {
	k.change.Lock()
	defer k.change.Unlock()
	return len(k.file) > maxFile-reserve
}

// RemoveVolume atomically removes the keys of volumes. Their remaining data becomes unreadable, except with an
// older copy of the keyring. The keys are not wiped from memory, because a reader may still hold them.
func (k *Keyring) RemoveVolume(ids ...fsapi.VolumeID) error {
	return k.update(func(volumes map[fsapi.VolumeID]*volume) error {
		for _, id := range ids {
			if volumes[id] == nil {
				return fsapi.Errorf(fsapi.NotExist, "keyring: volume %d has no keys", id)
			}
			delete(volumes, id)
		}
		return nil
	})
}

// NewVersion generates a data key for a volume and makes it current. Older versions remain, to decrypt existing
// data. It returns fsapi.Invalid if the volume is not encrypted.
func (k *Keyring) NewVersion(id fsapi.VolumeID) (fsapi.KeyVersion, error) {
	return k.NewVersions(id, 1)
}

// NewVersions adds n versions in one update of the file, and returns the last. It returns fsapi.NoSpace if they
// do not fit.
func (k *Keyring) NewVersions(id fsapi.VolumeID, n uint32) (fsapi.KeyVersion, error) {
	var next fsapi.KeyVersion
	err := k.updateVolume(id, func(v *volume) error {
		next = v.data[len(v.data)-1].version
		if uint32(next) > math.MaxUint32-n {
			return fsapi.Errorf(fsapi.Range, "keyring: volume %d has used up its key versions", id)
		}
		v.data = slices.Clip(v.data)
		for range n {
			next++
			v.data = append(v.data, k.newDataKey(next))
		}
		return nil
	})
	return next, err
}

// DropVersion removes a data key. The caller must ensure that no data is still encrypted with it. It returns
// fsapi.Busy for the current version.
func (k *Keyring) DropVersion(id fsapi.VolumeID, ver fsapi.KeyVersion) error {
	return k.updateVolume(id, func(v *volume) error {
		i := slices.IndexFunc(v.data, func(d dataKey) bool { return d.version == ver })
		switch {
		case i < 0:
			return fsapi.Errorf(fsapi.NotExist, "keyring: volume %d has no data key of version %d", id, ver)
		case i == len(v.data)-1:
			return fsapi.Errorf(fsapi.Busy, "keyring: version %d is the current data key of volume %d: rotate the key first", ver, id)
		}
		v.data = slices.Delete(slices.Clone(v.data), i, i+1)
		return nil
	})
}

// ChangePassword replaces the password wrapping. It returns fsapi.Unauthorized if old is wrong, and
// fsapi.NotExist if there is no such wrapping. One of the two passwords opens the file at all times, even after
// a crash or an error.
func (k *Keyring) ChangePassword(old, password []byte, p Params) error {
	return k.rewrap(func(wraps []*wrapping) ([]*wrapping, error) {
		i := find(wraps, KindPassword.String())
		if i < 0 {
			return nil, fsapi.Errorf(fsapi.NotExist, "keyring: no password wraps it: add one with `strake key wrap password`")
		}
		ctx := context.Background() // a password needs no I/O
		was, err := wraps[i].open(ctx, Password(old, Params{}))
		if err != nil {
			return nil, err
		}
		clear(was)
		return k.withWrapping(ctx, wraps, Password(password, p))
	})
}

// HasPassword reports whether password opens the password wrapping. It costs one key derivation.
func (k *Keyring) HasPassword(password []byte) bool {
	k.change.Lock()
	defer k.change.Unlock()
	wraps := k.envelope.wraps
	i := find(wraps, KindPassword.String())
	if i < 0 {
		return false
	}
	master, err := wraps[i].open(context.Background(), Password(password, Params{})) // a password needs no I/O
	clear(master)
	return err == nil
}

// Wrap adds a wrapping for kek, replacing any of the same name. It verifies that kek opens the wrapping before
// it changes the file. The KEKs of the other wrappings are not needed.
func (k *Keyring) Wrap(ctx context.Context, kek KEK) error {
	return k.rewrap(func(wraps []*wrapping) ([]*wrapping, error) { return k.withWrapping(ctx, wraps, kek) })
}

// withWrapping returns wraps with a new wrapping for kek, which replaces any of the same name in place.
func (k *Keyring) withWrapping(ctx context.Context, wraps []*wrapping, kek KEK) ([]*wrapping, error) {
	w, err := newWrapping(ctx, kek, k.now())
	if err != nil {
		return nil, err
	}
	if i := find(wraps, w.name); i >= 0 {
		wraps[i] = w
		return wraps, nil
	}
	return append(wraps, w), nil
}

// Unwrap removes the named wrapping, or returns fsapi.NotExist. To prevent a lockout, it returns fsapi.Busy
// unless one of keks opens a remaining wrapping.
func (k *Keyring) Unwrap(ctx context.Context, name string, keks ...KEK) error {
	return k.rewrap(func(wraps []*wrapping) ([]*wrapping, error) {
		i := find(wraps, name)
		if i < 0 {
			return nil, fsapi.Errorf(fsapi.NotExist, "keyring: no wrapping is named %q: `strake key list` shows them", name)
		}
		wraps = slices.Delete(wraps, i, i+1)
		if len(wraps) == 0 {
			return nil, fsapi.Errorf(fsapi.Busy, "keyring: %s is the only wrapping: without it nothing could open the keyring; add another first", name)
		}
		h := &header{wraps: wraps}
		env, err := h.unlock(ctx, keks)
		if err != nil {
			return nil, fsapi.Errorf(fsapi.Busy, "%s is kept, as no other wrapping was seen to open: %w", name, err)
		}
		env.wipe()
		return wraps, nil
	})
}

// rewrap applies fn to a copy of the wrappings and commits them with a new master key, so that the KEK of a
// removed wrapping cannot open later generations of the file.
func (k *Keyring) rewrap(fn func([]*wrapping) ([]*wrapping, error)) error {
	k.change.Lock()
	defer k.change.Unlock()
	wraps, err := fn(slices.Clone(k.envelope.wraps))
	if err != nil {
		return err
	}
	env, err := newEnvelope(wraps)
	if err != nil {
		return err
	}
	next := *k.state.Load()
	if err := k.commit(&next, env); err != nil {
		env.wipe()
		return err
	}
	return nil
}

func (k *Keyring) newDataKey(v fsapi.KeyVersion) dataKey {
	created := k.now().Truncate(time.Millisecond) // as it comes back from the file
	return dataKey{version: v, created: created, key: random(keyLen)}
}

// update lets fn change a copy of the volumes and commits it.
func (k *Keyring) update(fn func(map[fsapi.VolumeID]*volume) error) error {
	k.change.Lock()
	defer k.change.Unlock()
	next := *k.state.Load()
	next.volumes = maps.Clone(next.volumes)
	if err := fn(next.volumes); err != nil {
		return err
	}
	return k.commit(&next, k.envelope)
}

// updateVolume lets fn change a copy of one encrypted volume and commits it.
func (k *Keyring) updateVolume(id fsapi.VolumeID, fn func(*volume) error) error {
	return k.update(func(volumes map[fsapi.VolumeID]*volume) error {
		v := volumes[id]
		switch {
		case v == nil:
			return fsapi.Errorf(fsapi.NotExist, "keyring: volume %d has no keys", id)
		case v.cipher == fsapi.CipherNone:
			return fsapi.Errorf(fsapi.Invalid, "keyring: volume %d is not encrypted: it has no data keys", id)
		}
		next := *v
		volumes[id] = &next
		return fn(&next)
	})
}

// commit writes next as a new generation, encrypted with env, and then publishes it to readers. A failed write
// also uses up its generation, because it may have reached the file. Requires change, unless k is not shared
// yet.
func (k *Keyring) commit(next *state, env *envelope) error {
	if k.closed { // the wiped keys must not replace those in the file
		return fsapi.Errorf(fsapi.Closed, "keyring: it was closed before the change: try again when the server is running")
	}
	if k.fs == nil {
		return fsapi.Errorf(fsapi.ReadOnly, "keyring: it was opened from a copy: bind it to a file before changing it")
	}
	if next.masters != nil {
		next.masters = withKeys(next.masters, k.envelope.master, env.master)
	}
	k.last++
	next.generation = k.last
	file, err := env.seal(next)
	if err != nil {
		return err
	}
	if err := replace(k.fs, k.path, file); err != nil {
		return wrapIO(err, "write keyring "+k.path)
	}
	if k.envelope != env {
		k.envelope.wipe()
	}
	k.envelope, k.file = env, bytes.Clone(file)
	k.state.Store(next)
	return nil
}
