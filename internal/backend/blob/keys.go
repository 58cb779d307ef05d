package blob

import (
	"errors"
	"fmt"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxKeys bounds the cached segment keys.
const maxKeys = 1024

// keyCache caches derived segment keys, with random eviction. Safe for concurrent use.
type keyCache struct {
	keys Keys
	mu   sync.Mutex
	m    map[keyName]*frame.Key // guarded by mu
}

type keyName struct {
	segment fsapi.SegmentID
	volume  fsapi.VolumeID
	version fsapi.KeyVersion
	cipher  fsapi.Cipher
}

func newKeyCache(keys Keys) *keyCache {
	return &keyCache{keys: keys, m: make(map[keyName]*frame.Key)}
}

// get returns the key of a segment's frames.
func (c *keyCache) get(n keyName) (*frame.Key, error) {
	c.mu.Lock()
	k := c.m[n]
	c.mu.Unlock()
	if k != nil {
		return k, nil
	}
	k, err := deriveKey(c.keys, n)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.m) >= maxKeys {
		for old := range c.m { // any: map order is as good as random
			delete(c.m, old)
			break
		}
	}
	c.m[n] = k
	return k, nil
}

func deriveKey(keys Keys, n keyName) (*frame.Key, error) {
	var secret []byte
	if n.cipher != fsapi.CipherNone {
		var err error
		if secret, err = keys.DataKey(n.volume, n.version); err != nil {
			return nil, err
		}
	}
	return frame.NewKey(n.cipher, secret, n.segment, frame.FrameInfo)
}

// directoryKey returns the key and cipher of a segment's directory. The cipher is fsapi.CipherNone only if the store has no key.
func directoryKey(keys Keys, id fsapi.SegmentID) (*frame.Key, fsapi.Cipher, error) {
	secret, c := keys.StoreKey(), fsapi.CipherAES256GCM
	if secret == nil {
		c = fsapi.CipherNone
	}
	k, err := frame.NewKey(c, secret, id, frame.DirectoryInfo)
	return k, c, err
}

// ErrNoKey is wrapped, with kind fsapi.IO, by reads of a frame whose key Keys does not have.
var ErrNoKey = errors.New("it is missing")

// missingKeyError turns the keyring's fsapi.NotExist into fsapi.IO, because the frame itself exists.
func missingKeyError(err error) error {
	return fsapi.Wrap(fsapi.IO, fmt.Errorf("%w: %w", ErrNoKey, err), "find the key of the frame")
}
