package keyring

import (
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Format is the newest stored format that a store may contain. It never falls.
//
// The keyring records it, because everything that reads or writes a frame opens the keyring first: servers, other
// nodes, and recoveries without metadata. An older release therefore refuses the store before it can take new frames
// for damage.
type Format uint8

// The formats that the keyring tells apart.
const (
	Format14 Format = 14 // or older: releases up to 0.19 can read the store
	Format15 Format = 15 // adds frames of version 2, and BLAKE3
	// Format16 adds the state that metadata groups share. ShareMaster records it in the file's version;
	// Keyring.Format never returns it.
	Format16 Format = 16
)

// Format returns the store's format.
func (k *Keyring) Format() Format { return k.state.Load().format }

// BlockFrames reports whether the store may contain frames of version 2.
func (k *Keyring) BlockFrames() bool { return k.Format() >= Format15 }

// RaiseFormat durably raises the store's format to at least f. In a cluster, every node must support f.
func (k *Keyring) RaiseFormat(f Format) error {
	k.change.Lock()
	defer k.change.Unlock()
	next := *k.state.Load()
	if next.format >= f {
		return nil
	}
	next.format = f
	return k.commit(&next, k.envelope)
}

// CheckHash returns fsapi.NotSupported if the store's format does not allow volumes with that hash.
func (k *Keyring) CheckHash(h chunkid.Hash) error {
	if h == chunkid.SHA256 || k.Format() >= Format15 {
		return nil
	}
	return fsapi.Errorf(fsapi.NotSupported, "a volume with the hash %v needs format 15, and this store still has format 14: "+
		"remove data.max_format from the configuration, and in a cluster run Strake 0.20.0 or later on every node", h)
}
