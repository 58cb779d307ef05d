package pebble

import (
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/strakefs/strake/internal/backend/kv"
)

// counterCache caches the totals of hot counters, so that an add writes the new total instead of another merge operand.
// A read must sum all operands since the last compaction, and nearly every transaction reads and updates volume usage.
// A cached total always equals the stored value. Only Apply uses the cache, serially; it reads the database once when a
// counter becomes hot.
type counterCache struct {
	db        *pebble.DB
	totals    map[string]int64
	addCounts map[string]uint8 // of counters that are not hot yet
}

// Size limits of the two maps, and the number of adds that makes a counter hot.
const (
	maxTotals    = 4096
	maxAddCounts = 4096
	hotAfter     = 8
)

func newCounterCache(db *pebble.DB) *counterCache {
	return &counterCache{db: db, totals: map[string]int64{}, addCounts: map[string]uint8{}}
}

// add applies delta and returns the new total. known is false unless the counter is hot.
func (c *counterCache) add(key []byte, delta int64) (total int64, known bool) {
	if total, known = c.totals[string(key)]; known {
		total += delta
		c.totals[string(key)] = total
		return total, true
	}
	if c.addCounts[string(key)] < hotAfter {
		if len(c.addCounts) >= maxAddCounts {
			clear(c.addCounts)
		}
		c.addCounts[string(key)]++
		return 0, false
	}
	delete(c.addCounts, string(key))
	if total, known = c.loadTotal(key); !known {
		return 0, false
	}
	if len(c.totals) >= maxTotals {
		clear(c.totals)
	}
	c.totals[string(key)] = total + delta
	return total + delta, true
}

// loadTotal reads a counter from the database. On an error known is false, and the caller falls back to a merge operand.
func (c *counterCache) loadTotal(key []byte) (total int64, known bool) {
	v, closer, err := c.db.Get(key)
	if err != nil {
		return 0, errors.Is(err, pebble.ErrNotFound)
	}
	total = counterValue(v)
	return total, closer.Close() == nil
}

// invalidate drops a key that is put or deleted. It also resets the add count, because loadTotal would read a stale
// value until the batch is applied.
func (c *counterCache) invalidate(key []byte) {
	if len(c.totals) > 0 {
		delete(c.totals, string(key))
	}
	if len(c.addCounts) > 0 {
		delete(c.addCounts, string(key))
	}
}

// encodeTotal writes a counter's total and the delta that led to it.
func encodeTotal(dst []byte, total, delta int64) {
	dst[0] = tagTotal
	binary.LittleEndian.PutUint64(dst[1:], uint64(total))
	binary.LittleEndian.PutUint64(dst[9:], uint64(delta))
}

func (c *counterCache) addOp(b *pebble.Batch, op *kv.Op) *pebble.DeferredBatchOp {
	if total, known := c.add(op.Key, op.Delta); known {
		d := b.SetDeferred(len(op.Key), totalLen)
		encodeTotal(d.Value, total, op.Delta)
		return d
	}
	d := b.MergeDeferred(len(op.Key), counterLen)
	d.Value[0] = tagCounter
	kv.AppendCounter(d.Value[:1], op.Delta)
	return d
}
