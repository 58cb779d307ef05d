package blobtest

import (
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Keys implements blob.Keys with fixed keys that all volumes share. The only key version is 1.
type Keys struct {
	Cipher fsapi.Cipher
	IDHash chunkid.Hash
}

var _ blob.Keys = Keys{}

func key(b byte) []byte {
	k := make([]byte, 32)
	for i := range k {
		k[i] = b + byte(i)
	}
	return k
}

// Current implements blob.Keys.
func (k Keys) Current(fsapi.VolumeID) (fsapi.KeyVersion, fsapi.Cipher, error) {
	if k.Cipher == fsapi.CipherNone {
		return 0, k.Cipher, nil
	}
	return 1, k.Cipher, nil
}

// DataKey implements blob.Keys.
func (k Keys) DataKey(vol fsapi.VolumeID, v fsapi.KeyVersion) ([]byte, error) {
	if v != 1 {
		return nil, fsapi.Errorf(fsapi.NotExist, "volume %d has no key version %d", vol, v)
	}
	return key(1), nil
}

// IDKey implements blob.Keys.
func (k Keys) IDKey(fsapi.VolumeID) ([]byte, error) {
	if k.Cipher == fsapi.CipherNone {
		return nil, nil
	}
	return key(2), nil
}

// Hash implements blob.Keys.
func (k Keys) Hash(fsapi.VolumeID) (chunkid.Hash, error) { return k.IDHash, nil }

// StoreKey implements blob.Keys.
func (k Keys) StoreKey() []byte {
	if k.Cipher == fsapi.CipherNone {
		return nil
	}
	return key(3)
}
