package datadir

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Layout of the object that holds the keyring in a bucket: magic, 16 random bytes
// that make every writing of it another version, the keyring's file.
const (
	KeyringObject = "keyring"
	keyringMagic  = "STRKKEYS"
	keyringHead   = len(keyringMagic) + 16
	MaxKeyring    = 64 << 20 // bytes
)

// BucketKeyring is a file system on which the keyring's file is in the bucket
// before it gets its name here: no key is used that another machine could not
// find.
type BucketKeyring struct {
	osfs.FS
	ctx         context.Context
	store       object.Store
	path        string
	conditional bool
	version     object.Version // as this process read or wrote it last; "": there is none
	tried       []byte         // what it wrote last, whatever came of it
}

// KeyringIn is the keyring of a part of a bucket. ctx gives its requests their values;
// its end does not end them.
func (n *Node) KeyringIn(ctx context.Context, store object.Store) *BucketKeyring {
	return &BucketKeyring{FS: n.FS, ctx: context.WithoutCancel(ctx), store: store, path: n.Dir.Keyring(), conditional: !n.Config.Engine.Lease}
}

// Load reads the keyring from the bucket.
func (k *BucketKeyring) Load() ([]byte, error) {
	b, o, err := object.ReadAll(k.ctx, k.store, KeyringObject, 16<<10, MaxKeyring)
	if errors.Is(err, fsapi.Unauthorized) || errors.Is(err, fsapi.Access) {
		return nil, fsapi.Codef(fsapi.KindOf(err), fsapi.CodeBucketKeys, "%w. If the bucket's keys were changed, put the new ones into the environment, or run 'strake recover KIT --access-key ID'", err)
	}
	if err != nil {
		return nil, err
	}
	if len(b) < keyringHead || string(b[:len(keyringMagic)]) != keyringMagic {
		return nil, fsapi.Errorf(fsapi.Corrupt, "%s: %s does not start with %q", k.store.Info().URL, KeyringObject, keyringMagic)
	}
	k.version = o.Version
	_, err = keyring.Generation(b[keyringHead:])
	return b[keyringHead:], err
}

// Rename implements osfs.FS.
func (k *BucketKeyring) Rename(from, to string) error {
	if to == k.path {
		data, err := osfs.ReadFile(k.FS, from)
		if err != nil {
			return err
		}
		if err := k.Save(data); err != nil {
			return err
		}
	}
	return k.FS.Rename(from, to)
}

// Save writes the keyring to the bucket, unless another machine has.
func (k *BucketKeyring) Save(data []byte) error {
	body := append(make([]byte, 0, keyringHead+len(data)), keyringMagic...)
	var nonce [16]byte
	rand.Read(nonce[:])
	body = append(append(body, nonce[:]...), data...)
	cond := object.IfAbsent()
	switch {
	case !k.conditional:
		cond = object.Condition{}
	case k.version != "":
		cond = object.IfVersion(k.version)
	}
	tried := k.tried
	k.tried = body
	v, err := object.PutBytes(k.ctx, k.store, KeyringObject, body, cond)
	if errors.Is(err, fsapi.Precondition) {
		if k.took(tried) {
			return k.Save(data)
		}
		return fsapi.Errorf(fsapi.Fenced, "%s: another machine has changed the keyring: start this one again", k.store.Info().URL)
	}
	if err == nil {
		k.version = v
	}
	return err
}

// took reports whether what is in the bucket is what this process wrote before,
// without having learnt that it got there.
func (k *BucketKeyring) took(tried []byte) bool {
	there, o, err := object.ReadAll(k.ctx, k.store, KeyringObject, 16<<10, MaxKeyring)
	if err != nil || tried == nil || o.Version == k.version || !bytes.Equal(there, tried) {
		return false
	}
	k.version = o.Version
	return true
}

// fence makes what another machine knows of the keyring's version old. Where it
// has changed the keyring since it was read here, that is an error.
func (k *BucketKeyring) fence() error {
	mine := k.version
	data, err := k.Load()
	switch {
	case err != nil:
		return err
	case k.version != mine:
		return fsapi.Errorf(fsapi.Busy, "%s: another machine changed the keyring just now: start again", k.store.Info().URL)
	}
	local, err := osfs.ReadFile(k.FS, k.path)
	if err != nil {
		return err
	}
	if !bytes.Equal(local, data) {
		return fsapi.Errorf(fsapi.Corrupt, "%s: the keyring is not the one in %s", k.store.Info().URL, k.path)
	}
	return k.Save(data)
}
