// Package lru is a cache that evicts the least recently used entries.
//
// It owns their order and total weight. It must not know what they hold.
package lru

import "container/list"

// Cache is a map whose entries weigh at most Limit in total. It must not be copied after use, and is not safe for
// concurrent use.
type Cache[K comparable, V any] struct {
	Limit    int64
	OnRemove func(V) // called for each value that is evicted, replaced or removed; may be nil

	weight int64
	byKey  map[K]*list.Element
	order  list.List // of entry, most recently used first
}

type entry[K comparable, V any] struct {
	key    K
	value  V
	weight int64
}

// Get returns the value of key and marks it as used.
func (c *Cache[K, V]) Get(key K) (value V, ok bool) {
	e := c.byKey[key]
	if e == nil {
		return value, false
	}
	c.order.MoveToFront(e)
	return e.Value.(entry[K, V]).value, true
}

// Put adds or replaces an entry and evicts down to Limit. An entry heavier than Limit empties the cache.
func (c *Cache[K, V]) Put(key K, value V, weight int64) {
	if c.Remove(key); c.byKey == nil {
		c.byKey = map[K]*list.Element{}
	}
	c.byKey[key] = c.order.PushFront(entry[K, V]{key, value, weight})
	c.weight += weight
	c.Shrink(c.Limit)
}

// Remove deletes the entry of key and reports whether it existed.
func (c *Cache[K, V]) Remove(key K) bool {
	e := c.byKey[key]
	if e == nil {
		return false
	}
	old := c.order.Remove(e).(entry[K, V])
	delete(c.byKey, key)
	if c.weight -= old.weight; c.OnRemove != nil {
		c.OnRemove(old.value)
	}
	return true
}

// Shrink evicts entries until the rest weigh at most weight.
func (c *Cache[K, V]) Shrink(weight int64) {
	for c.weight > max(weight, 0) {
		c.Remove(c.order.Back().Value.(entry[K, V]).key)
	}
}
