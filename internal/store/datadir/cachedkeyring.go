package datadir

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The data directory of a shared store caches the keyring. If the bucket was emptied or restored from an older copy, the
// cache may have the only keys to data on the store's other drives (D32).

// newerKeyringPrefix begins the name of a cached keyring whose keys the shared one may still lack.
const newerKeyringPrefix = "keyring.newer-"

// olderKeyringPrefix, followed by a store's id, begins the name of a cached keyring that one of a higher generation has replaced.
// Generations compare only within one store, so it stays until the new one is unlocked.
const olderKeyringPrefix = "keyring.older-"

// cachedStoreFile has the id of the store whose keyring was last unlocked in the cache.
const cachedStoreFile = "keyring.store"

// cachedStore returns the id in cachedStoreFile; "" if that is missing or damaged.
func (n *Node) cachedStore() string {
	id, _ := osfs.ReadFile(n.FS, filepath.Join(n.Dir.Path, cachedStoreFile))
	if _, err := hex.DecodeString(string(id)); err != nil {
		return ""
	}
	return string(id)
}

// cacheKeyring replaces the cached keyring by the shared one.
func (n *Node) cacheKeyring(shared []byte) error {
	generation, err := keyring.Generation(shared)
	if err != nil {
		return err
	}
	return n.replaceCache(shared, generation)
}

// CacheRestoredKeyring durably replaces the cached keyring by the wrapped one of a backup or dump. The store gets the keys
// that only the cache had when it is next opened for writing. The caller holds the lock of the data directory.
func (n *Node) CacheRestoredKeyring(data []byte) error {
	path := filepath.Join(n.Dir.Path, cachedStoreFile)
	if err := n.FS.Remove(path); err != nil && !osfs.Absent(err) { // it may name another store
		return fsapi.Wrap(fsapi.IO, err, "remove "+path)
	}
	return n.replaceCache(data, 0)
}

// replaceCache overwrites the cached keyring. One of generation newerFrom or later waits in a file for salvageNewerKeyrings,
// since this process may never become the writer. An earlier one waits for settleCache.
func (n *Node) replaceCache(data []byte, newerFrom uint64) error {
	cached, _ := osfs.ReadFile(n.FS, n.Dir.Keyring()) // an unreadable cache counts as damaged
	if bytes.Equal(cached, data) {
		return nil // the disk may be full
	}
	if generation, damaged := keyring.Generation(cached); damaged == nil {
		path := n.keptKeyringPath(olderKeyringPrefix+n.cachedStore()+"-", cached)
		if generation >= newerFrom {
			path = n.keptKeyringPath(newerKeyringPrefix, cached)
			n.Log.Warn("the cached keyring may have keys that the store's lacks: keeping a copy", "store", n.Config.Engine.URL, "file", path)
		}
		if err := osfs.ReplaceFile(n.FS, path, cached, 0o600); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "write "+path)
		}
	}
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, n.Dir.Keyring(), data, 0o600), "write "+n.Dir.Keyring())
}

// QueueKeys durably keeps a wrapped keyring, whose keys the shared store gets when it is next opened for writing. data may be nil.
func (n *Node) QueueKeys(data []byte) error {
	if data == nil {
		return nil
	}
	path := n.keptKeyringPath(newerKeyringPrefix, data)
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, path, data, 0o600), "write "+path)
}

func (n *Node) keptKeyringPath(prefix string, data []byte) string {
	return filepath.Join(n.Dir.Path, fmt.Sprintf("%s%.8x", prefix, sha256.Sum256(data)))
}

// settleCache deletes the predecessors of the open keyring, which a revoked password may open. It leaves all other keyrings that
// were replaced to salvageNewerKeyrings.
func (n *Node) settleCache() error {
	store := StoreID(n.Keys.StoreKey()).String()
	names, err := n.FS.ReadDir(n.Dir.Path)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	for _, name := range names {
		if !strings.HasPrefix(name, olderKeyringPrefix) {
			continue
		}
		path := filepath.Join(n.Dir.Path, name)
		data, err := osfs.ReadFile(n.FS, path)
		if err != nil {
			return fsapi.Wrap(fsapi.IO, err, "read "+path)
		}
		generation, _ := keyring.Generation(data) // a damaged one has no keys to give
		if sameStore := strings.HasPrefix(name, olderKeyringPrefix+store); sameStore && generation < n.Keys.Generation() {
			err = n.FS.Remove(path)
		} else {
			err = n.FS.Rename(path, n.keptKeyringPath(newerKeyringPrefix, data))
		}
		if err != nil {
			return fsapi.Wrap(fsapi.IO, err, "put away "+path)
		}
	}
	if n.cachedStore() != store {
		_ = osfs.ReplaceFile(n.FS, filepath.Join(n.Dir.Path, cachedStoreFile), []byte(store), 0o600) // without it, more is kept
	}
	return nil
}

// salvageNewerKeyrings adds the keys that cacheKeyring has set aside to the shared keyring. Only the writer may call it.
func (n *Node) salvageNewerKeyrings(ctx context.Context) error {
	names, err := n.FS.ReadDir(n.Dir.Path)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	for _, name := range names {
		if !strings.HasPrefix(name, newerKeyringPrefix) {
			continue
		}
		path := filepath.Join(n.Dir.Path, name)
		data, err := osfs.ReadFile(n.FS, path)
		if err != nil {
			return fsapi.Wrap(fsapi.IO, err, "read "+path)
		}
		if err := KeepIfLocked(ctx, n, data); err != nil { // another writer may have raised the generation since
			return err
		}
		if err := SalvageKeys(ctx, n, data); err != nil {
			return err
		}
		if err := n.FS.Remove(path); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "remove "+path)
		}
	}
	return nil
}

// setCacheAside makes way for the keyring of a new store. The cached one stays as keyring.before-TIME.
func (n *Node) setCacheAside() error {
	cached, err := osfs.ReadFile(n.FS, n.Dir.Keyring())
	if osfs.Absent(err) {
		return nil
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "read "+n.Dir.Keyring())
	}
	if err := SetKeyringAside(n, cached); err != nil {
		return err
	}
	return fsapi.Wrap(fsapi.IO, n.FS.Remove(n.Dir.Keyring()), "remove "+n.Dir.Keyring())
}
