package meta

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// inheritedValue defines a value that each directory derives from its parent's, such as its policy or depth.
type inheritedValue[T any] struct {
	// cached returns a directory's value if it is known. It must succeed for directory 0, the root's parent.
	cached func(dir fsapi.Ino) (T, bool)
	// derive computes a directory's value and caches it.
	derive func(dir fsapi.Ino, parent T) (T, error)
}

// resolve returns a directory's value. It climbs only to the nearest cached ancestor and derives the values on the way
// down, so that visiting every level of a deep tree takes linear time.
func (iv inheritedValue[T]) resolve(tx *Tx, dir fsapi.Ino) (v T, err error) {
	var few [8]fsapi.Ino
	unknown := few[:0]
	for d := dir; ; {
		var ok bool
		if v, ok = iv.cached(d); ok {
			break
		}
		if len(unknown) == maxDepth {
			return v, errDepth(dir)
		}
		unknown = append(unknown, d)
		if d, err = tx.parentOf(d); err != nil {
			return v, err
		}
	}
	for _, d := range slices.Backward(unknown) {
		if v, err = iv.derive(d, v); err != nil {
			break
		}
	}
	return v, err
}

// dirCache caches inherited values. Each key includes an epoch (Store.inheritEpoch, or the volume record's for quotas),
// so advancing the epoch invalidates all entries. Safe for concurrent use.
type dirCache[T any] struct {
	mu sync.RWMutex
	m  map[dirKey]T // guarded by mu; cleared when it grows over dirCacheMax
}

type dirKey struct {
	vol   fsapi.VolumeID
	dir   fsapi.Ino
	epoch uint64
}

const dirCacheMax = 1 << 15

// dirMemo holds the values that one transaction has derived.
type dirMemo[T any] map[dirKey]T

func (c *dirCache[T]) get(k dirKey) (T, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	v, ok := c.m[k]
	return v, ok
}

// cachedInherited looks for a policy or depth in the transaction's memo, then in the cache unless the transaction has
// outdated it.
func cachedInherited[T any](tx *Tx, c *dirCache[T], memo dirMemo[T], dir fsapi.Ino) (T, bool) {
	k := dirKey{tx.vol, dir, tx.inheritEpoch}
	if v, ok := memo[k]; ok || tx.changesInheritance {
		return v, ok && (!tx.changesInheritance || tx.memoValid)
	}
	return c.get(k)
}

func (m *dirMemo[T]) put(k dirKey, v T) {
	if *m == nil {
		*m = dirMemo[T]{}
	}
	(*m)[k] = v
}

// publish adds the values that a successful transaction derived in the current epoch.
func (c *dirCache[T]) publish(memo dirMemo[T], epoch uint64) {
	if len(memo) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == nil || len(c.m)+len(memo) > dirCacheMax {
		c.m = make(map[dirKey]T)
	}
	for k, v := range memo {
		if k.epoch == epoch {
			c.m[k] = v
		}
	}
}

// inheritanceChanged discards the transaction's derived values. Call it when a directory moves or a policy changes.
func (tx *Tx) inheritanceChanged() {
	tx.changesInheritance, tx.memoValid = true, true
	tx.foundPolicies, tx.foundDepths = nil, nil
}

// Depth returns how many levels below the root a directory is.
func (tx *Tx) Depth(dir fsapi.Ino) (int, error) {
	return inheritedValue[int]{
		cached: func(d fsapi.Ino) (int, bool) {
			if d <= fsapi.RootIno {
				return 0, true
			}
			return cachedInherited(tx, &tx.s.depths, tx.foundDepths, d)
		},
		derive: func(d fsapi.Ino, parent int) (int, error) {
			tx.foundDepths.put(dirKey{tx.vol, d, tx.inheritEpoch}, parent+1)
			return parent + 1, nil
		},
	}.resolve(tx, dir)
}

// AllowAnyDepth exempts the transaction from fsapi.MaxDepth. It is for restoring a tree as it was.
func (tx *Tx) AllowAnyDepth() { tx.anyDepth = true }

// checkDepth refuses a new directory in dir beyond fsapi.MaxDepth.
func (tx *Tx) checkDepth(dir fsapi.Ino) error {
	if tx.anyDepth {
		return nil
	}
	depth, err := tx.Depth(dir)
	if err != nil {
		return err
	}
	return fsapi.CheckDepth(depth + 1)
}

// checkMoveDepth rejects moving a directory deeper, beyond fsapi.MaxDepth. It ignores the directory's descendants, so
// that a rename takes constant time.
func (tx *Tx) checkMoveDepth(from, in, to *Inode) error {
	if in.Type != fsapi.TypeDirectory || from.Ino == to.Ino {
		return nil
	}
	depth, err := tx.Depth(to.Ino)
	if err != nil || depth < fsapi.MaxDepth {
		return err
	}
	was, err := tx.Depth(from.Ino)
	if err != nil || depth <= was {
		return err
	}
	return tx.checkDepth(to.Ino)
}
