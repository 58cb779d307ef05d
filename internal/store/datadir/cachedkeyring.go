package datadir

import (
	"bytes"
	"context"
	"crypto/sha256"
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

// cachedStoreFile has the SHA-256 of the URL of the store whose keyring is cached. Generations compare only within one store.
const cachedStoreFile = "keyring.store"

func (n *Node) cachedStoreText() []byte {
	return fmt.Appendf(nil, "%x\n", sha256.Sum256([]byte(n.Config.Engine.URL)))
}

func (n *Node) cachesThisStore() bool {
	text, _ := osfs.ReadFile(n.FS, filepath.Join(n.Dir.Path, cachedStoreFile))
	return bytes.Equal(text, n.cachedStoreText())
}

func (n *Node) noteCachedStore() {
	if !n.cachesThisStore() {
		_ = osfs.ReplaceFile(n.FS, filepath.Join(n.Dir.Path, cachedStoreFile), n.cachedStoreText(), 0o600) // without it, more is kept
	}
}

// cacheKeyring replaces the cached keyring by the shared one. It drops a predecessor, which a revoked password may open.
func (n *Node) cacheKeyring(shared []byte) error {
	generation, err := keyring.Generation(shared)
	if err != nil {
		return err
	}
	if !n.cachesThisStore() {
		generation = 0
	}
	return n.replaceCache(shared, generation)
}

// CacheRestoredKeyring durably replaces the cached keyring by the wrapped one of a backup or dump. The store gets the keys
// that only the cache had when it is next opened for writing. The caller holds the lock of the data directory.
func (n *Node) CacheRestoredKeyring(data []byte) error { return n.replaceCache(data, 0) }

// replaceCache overwrites the cached keyring. One of generation keepFrom or later waits in a file for salvageNewerKeyrings,
// since this process may never become the writer.
func (n *Node) replaceCache(data []byte, keepFrom uint64) error {
	cached, _ := osfs.ReadFile(n.FS, n.Dir.Keyring()) // an unreadable cache counts as damaged
	if bytes.Equal(cached, data) {
		return nil // the disk may be full
	}
	if generation, damaged := keyring.Generation(cached); damaged == nil && generation >= keepFrom {
		sum := sha256.Sum256(cached)
		path := filepath.Join(n.Dir.Path, fmt.Sprintf("%s%x", newerKeyringPrefix, sum[:8]))
		n.Log.Warn("the cached keyring may have keys that the store's lacks: keeping a copy", "store", n.Config.Engine.URL, "file", path)
		if err := osfs.ReplaceFile(n.FS, path, cached, 0o600); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "write "+path)
		}
	}
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, n.Dir.Keyring(), data, 0o600), "write "+n.Dir.Keyring())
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
