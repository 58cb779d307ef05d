package datadir

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// This file reconciles the open keyring with its copies on drives, in backups and in dumps (D22).

// MetadataOrigin says which of two keyrings goes with the metadata that will be served.
type MetadataOrigin int

const (
	OwnMetadata      MetadataOrigin = iota // the keyring of the data directory
	RestoredMetadata                       // the copy
)

// ErrNewerKeyring is wrapped by the error of MergeKeyring if a newer copy needs another password or key.
var ErrNewerKeyring = errors.New("a newer keyring, which does not open")

// MergeKeyring merges a wrapped copy into the open keyring and its file, by keyring.Merge. The previous file
// stays as keyring.before-TIME. A copy is ignored if it is damaged or of another store, or if it does not open
// and is not newer. Nothing else may change the keyring meanwhile.
func MergeKeyring(ctx context.Context, n *Node, data []byte, origin MetadataOrigin) error {
	own := n.Keys.Bytes()
	generation, damaged := keyring.Generation(data)
	if damaged != nil || bytes.Equal(data, own) || origin == OwnMetadata && generation < n.Keys.Generation() {
		return nil
	}
	newer := generation > n.Keys.Generation()
	found, err := openCopy(ctx, n, data, newer)
	if errors.Is(err, fsapi.Invalid) || err != nil && !newer {
		return nil
	}
	if err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "%w (%w)", ErrNewerKeyring, err)
	}
	defer func() { _ = found.Close() }() // it only wipes
	used, other := n.Keys, found
	if origin == RestoredMetadata {
		used, other = other, used
	}
	next, err := keyring.Merge(used, other)
	if err != nil {
		return err
	}
	if bytes.Equal(next.Bytes(), own) {
		return next.Close()
	}
	if err = SetKeyringAside(n, own); err == nil {
		err = fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.KeyFS, n.Dir.Keyring(), next.Bytes(), 0o600), "write "+n.Dir.Keyring())
	}
	if err != nil {
		return errors.Join(err, next.Close())
	}
	n.Keys.Adopt(next)
	return nil
}

// SetKeyringAside durably keeps a wrapped keyring that is about to be replaced, as keyring.before-TIME.
func SetKeyringAside(n *Node, data []byte) error {
	path := n.Dir.Keyring() + ".before-" + Timestamp(n.Clock.Now())
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, path, data, 0o600), "write "+path)
}

// SalvageKeys adds to the open keyring the keys that only a wrapped copy has, before that copy is overwritten.
// A copy whose keys cannot be added is kept as keyring.found-HASH. The store may be serving, but calls must
// not overlap. After an error the copy must stay.
func SalvageKeys(ctx context.Context, n *Node, data []byte) error {
	generation, damaged := keyring.Generation(data)
	if damaged != nil || bytes.Equal(data, n.Keys.Bytes()) {
		return nil
	}
	found, err := openCopy(ctx, n, data, false)
	if errors.Is(err, fsapi.Invalid) { // it is another store's, so its generation says nothing
		return keepKeyring(n, data)
	}
	if err != nil {
		if generation < n.Keys.Generation() { // a predecessor: its revoked password must not open a kept file
			return nil
		}
		return keepKeyring(n, data)
	}
	defer func() { _ = found.Close() }() // it only wipes
	added, conflict, err := n.Keys.AddMissing(found)
	if added {
		n.Log.Warn("the keyring lacked keys, and has taken them from a copy on a drive, in a backup or in the cache")
	}
	if err != nil || !conflict {
		return err
	}
	return keepKeyring(n, data)
}

// KeepIfLocked keeps a wrapped copy from another history as keyring.found-HASH, if it does not open. SalvageKeys would take
// it for a predecessor, but generations compare only within one history. Safe for concurrent use.
func KeepIfLocked(ctx context.Context, n *Node, data []byte) error {
	if _, damaged := keyring.Generation(data); damaged != nil {
		return nil
	}
	found, err := openCopy(ctx, n, data, false)
	if err != nil {
		return keepKeyring(n, data)
	}
	return found.Close()
}

// KeepIfNewer replaces SalvageKeys in a process that may not change the keyring. It keeps a wrapped copy as
// keyring.found-HASH, unless that is the open keyring or has a lower generation. Safe for concurrent use.
func KeepIfNewer(n *Node, data []byte) error {
	generation, damaged := keyring.Generation(data)
	if damaged != nil || generation < n.Keys.Generation() || bytes.Equal(data, n.Keys.Bytes()) {
		return nil
	}
	return keepKeyring(n, data)
}

func keepKeyring(n *Node, data []byte) error {
	n.keeping.Lock()
	defer n.keeping.Unlock()
	sum := sha256.Sum256(data)
	path := fmt.Sprintf("%s.found-%x", n.Dir.Keyring(), sum[:8])
	n.Log.Warn("found a keyring that cannot be merged with this one: keeping a copy", "file", path)
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, path, data, 0o600), "write "+path)
}

// CheckCopy returns nil if the passwords and keys at hand open a wrapped copy of the open keyring, and fsapi.Conflict if the two
// then use one number for different data keys. It may prompt for a password.
func CheckCopy(ctx context.Context, n *Node, data []byte) error {
	found, err := openCopy(ctx, n, data, true)
	if err != nil {
		return err
	}
	defer func() { _ = found.Close() }() // it only wipes
	for _, v := range found.Volumes() {
		for _, version := range v.Versions {
			theirs, _ := found.DataKey(v.ID, version.Number) // it was just listed
			if own, err := n.Keys.DataKey(v.ID, version.Number); err == nil && !bytes.Equal(own, theirs) {
				return fsapi.Errorf(fsapi.Conflict, "data key %d of volume %d differs", version.Number, v.ID)
			}
		}
	}
	return nil
}

// openCopy opens a copy of the open keyring. ask allows a prompt for its password.
func openCopy(ctx context.Context, n *Node, data []byte, ask bool) (*keyring.Keyring, error) {
	if keys, err := n.Keys.OpenCopy(ctx, data, n.KeyAgent.current().Master.KEK()); err == nil { // without Argon2id
		return keys, nil
	}
	keks, err := n.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return n.Keys.OpenCopy(ctx, data) // the password file was taken away after the start
	}
	if given, _ := n.GivenPassword(); given == nil && !ask { // KEKs has read it
		// keyring.PasswordFile would undo a change of the password that is under way.
		keks = slices.DeleteFunc(keks, func(k keyring.KEK) bool { return k.Name() == keyring.KindPassword.String() })
		if text, err := keyring.PasswordFrom(keyring.Sources{FS: n.FS, File: PasswordDir(n).Password()}); err == nil {
			defer clear(text)
			keks = slices.Insert(keks, 0, keyring.Password(text, keyring.Params{}))
		}
	}
	return n.Keys.OpenCopy(ctx, data, keks...)
}
