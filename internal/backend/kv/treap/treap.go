// Package treap is a persistent ordered map. Each update returns a new map that shares its unchanged nodes with the old
// one, so every version is a snapshot and readers need no lock.
//
// It owns: the tree. It must not know what is in it. It starts no goroutine.
package treap

import "bytes"

// Node is a map from keys to values, and nil the empty one. It is a treap (Seidel,
// Aragon: "Randomized Search Trees", 1996): ordered by key, a heap by rank, which is
// a hash of the key. A change copies the path from the root.
type Node[V any] struct {
	// Key and Value of the root. Neither may be changed.
	Key         []byte
	Value       V
	rank        uint64
	left, right *Node[V]
}

// New returns a map with one entry. rank must be a hash of key.
func New[V any](key []byte, value V, rank uint64) *Node[V] {
	return &Node[V]{Key: key, Value: value, rank: rank}
}

// Get returns the value of key.
func (n *Node[V]) Get(key []byte) (value V, ok bool) {
	for n != nil {
		switch c := bytes.Compare(key, n.Key); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n.Value, true
		}
	}
	return value, false
}

// Ceil returns the node with the smallest key that is not below key, or nil. Use only its Key and Value.
func (n *Node[V]) Ceil(key []byte) (found *Node[V]) {
	for n != nil {
		switch c := bytes.Compare(key, n.Key); {
		case c < 0:
			found, n = n, n.left
		case c > 0:
			n = n.right
		default:
			return n
		}
	}
	return found
}

// With returns a map in which leaf's key has leaf's value. leaf must come from New, and must not be used afterwards.
func (n *Node[V]) With(leaf *Node[V]) *Node[V] {
	if n == nil {
		return leaf
	}
	c := bytes.Compare(leaf.Key, n.Key)
	if c != 0 && leaf.rank > n.rank {
		leaf.left, leaf.right = n.split(leaf.Key)
		return leaf
	}
	m := *n
	switch {
	case c < 0:
		m.left = n.left.With(leaf)
	case c > 0:
		m.right = n.right.With(leaf)
	default:
		m.Value = leaf.Value
	}
	return &m
}

// split partitions n around key, which must not be in n.
func (n *Node[V]) split(key []byte) (below, above *Node[V]) {
	if n == nil {
		return nil, nil
	}
	m := *n
	if bytes.Compare(n.Key, key) < 0 {
		m.right, above = n.right.split(key)
		return &m, above
	}
	below, m.left = n.left.split(key)
	return below, &m
}

// Without returns a map that lacks key.
func (n *Node[V]) Without(key []byte) *Node[V] {
	if n == nil {
		return nil
	}
	c := bytes.Compare(key, n.Key)
	if c == 0 {
		return join(n.left, n.right)
	}
	m := *n
	if c < 0 {
		if m.left = n.left.Without(key); m.left == n.left {
			return n
		}
	} else if m.right = n.right.Without(key); m.right == n.right {
		return n
	}
	return &m
}

// join merges two maps. Every key of a must be below every key of b.
func join[V any](a, b *Node[V]) *Node[V] {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.rank > b.rank:
		m := *a
		m.right = join(a.right, b)
		return &m
	default:
		m := *b
		m.left = join(a, b.left)
		return &m
	}
}

// Scan calls fn for the keys in [from, to), in order, until fn returns false or an error. A nil to means no upper bound.
func (n *Node[V]) Scan(from, to []byte, fn func(key []byte, value V) (bool, error)) (more bool, err error) {
	if n == nil {
		return true, nil
	}
	aboveFrom, belowTo := bytes.Compare(n.Key, from) >= 0, to == nil || bytes.Compare(n.Key, to) < 0
	if aboveFrom {
		if more, err = n.left.Scan(from, to, fn); !more || err != nil {
			return more, err
		}
	}
	if aboveFrom && belowTo {
		if more, err = fn(n.Key, n.Value); !more || err != nil {
			return more, err
		}
	}
	if !belowTo {
		return true, nil
	}
	return n.right.Scan(from, to, fn)
}
