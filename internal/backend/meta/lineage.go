package meta

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// lineage says how to compute a value that each directory derives from its parent's, such as its
// policy or its depth.
type lineage[T any] struct {
	// known returns a directory's value if it is at hand. It must know directory 0, above the root.
	known func(dir fsapi.Ino) (T, bool)
	// derive computes a directory's value, and remembers it for known.
	derive func(dir fsapi.Ino, parent T) (T, error)
}

// of returns the value of a directory. It goes up only to the nearest known one and derives all on
// the way back, so that visiting every level of a deep tree is linear in its depth.
func (l lineage[T]) of(tx *Tx, dir fsapi.Ino) (v T, err error) {
	var few [8]fsapi.Ino
	unknown := few[:0]
	for d := dir; ; {
		var ok bool
		if v, ok = l.known(d); ok {
			break
		}
		if len(unknown) == maxDepth {
			return v, errDepth(dir)
		}
		unknown = append(unknown, d)
		if d, err = tx.parent(d); err != nil {
			return v, err
		}
	}
	for _, d := range slices.Backward(unknown) {
		if v, err = l.derive(d, v); err != nil {
			break
		}
	}
	return v, err
}

// dirCache holds values of directories for as long as Store.moved is what it was when the
// transaction that found them began. Safe for concurrent use.
type dirCache[T any] struct {
	mu sync.RWMutex
	m  map[dirKey]T // guarded by mu; cleared when it grows over dirCacheMax
}

type dirKey struct {
	vol   fsapi.VolumeID
	dir   fsapi.Ino
	moved int64
}

const dirCacheMax = 1 << 15

// dirMemo holds the values that one transaction has derived.
type dirMemo[T any] map[fsapi.Ino]T

// get looks in the transaction's memo, then in the cache unless the transaction has outdated it.
func (c *dirCache[T]) get(tx *Tx, memo dirMemo[T], dir fsapi.Ino) (T, bool) {
	if v, ok := memo[dir]; ok || tx.moves {
		return v, ok && (!tx.moves || tx.memoAfterMove)
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	v, ok := c.m[dirKey{tx.vol, dir, tx.movedAt}]
	return v, ok
}

func (m *dirMemo[T]) put(dir fsapi.Ino, v T) {
	if *m == nil {
		*m = dirMemo[T]{}
	}
	(*m)[dir] = v
}

// publish adds the memo of a transaction that has ended well.
func (c *dirCache[T]) publish(tx *Tx, memo dirMemo[T]) {
	if len(memo) == 0 || tx.moves || tx.s.moved.Load() != tx.movedAt {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == nil || len(c.m)+len(memo) > dirCacheMax {
		c.m = make(map[dirKey]T)
	}
	for dir, v := range memo {
		c.m[dirKey{tx.vol, dir, tx.movedAt}] = v
	}
}

// inheritanceChanged is called when a directory moves or a policy changes. What the transaction
// derives from then on holds until the next call.
func (tx *Tx) inheritanceChanged() {
	tx.moves, tx.memoAfterMove = true, true
	tx.foundPolicies, tx.foundDepths = nil, nil
}

// Depth is how many levels below the root a directory is.
func (tx *Tx) Depth(dir fsapi.Ino) (int, error) {
	return lineage[int]{
		known: func(d fsapi.Ino) (int, bool) {
			if d <= fsapi.RootIno {
				return 0, true
			}
			return tx.s.depths.get(tx, tx.foundDepths, d)
		},
		derive: func(d fsapi.Ino, parent int) (int, error) {
			tx.foundDepths.put(d, parent+1)
			return parent + 1, nil
		},
	}.of(tx, dir)
}

// AnyDepth exempts the transaction from fsapi.MaxDepth. It is for restoring a tree as it was.
func (tx *Tx) AnyDepth() { tx.anyDepth = true }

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

// checkMoveDepth refuses to move a directory further down, to beyond fsapi.MaxDepth. What is below
// it is not looked at: a rename takes the same time for a tree of any size.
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
