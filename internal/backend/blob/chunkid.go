package blob

import (
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// hasher computes the chunk ids of one volume. Safe for concurrent use.
type hasher struct {
	sum  func(chunk []byte) fsapi.ChunkID
	kind segment.Hash
}

func newHasher(keys Keys, vol fsapi.VolumeID) (*hasher, error) {
	key, err := keys.IDKey(vol)
	if err != nil {
		return nil, err
	}
	hash, err := keys.Hash(vol)
	if err != nil {
		return nil, err
	}
	return &hasher{sum: chunkid.New(hash, key).Sum, kind: segment.HashOf(hash, key != nil)}, nil
}
