package tikv

import (
	"hash/maphash"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/treap"
)

// keyChange is the net effect of a layer on one key: a put, a delete, or a delta to add to the underlying counter.
type keyChange struct {
	kind  kv.OpKind
	value []byte // of OpPut
	delta int64  // of OpAdd
}

// changeMap is immutable; nil is the empty map.
type changeMap = treap.Node[keyChange]

// layer is a run of batches that is committed as one TiKV transaction. Its changes are in view.overlays.
type layer struct {
	last  kv.Seq // the newest batch
	bytes int64  // of operations
}

// view is an immutable snapshot: TiKV at timestamp ts, overlaid with the uncommitted layers.
type view struct {
	ts       uint64
	overlays []*changeMap // newest first: one for each layer
}

// applyBatch returns m with c applied. The keys and values alias c.
func applyBatch(m *changeMap, c *kv.Commit, seed maphash.Seed) (*changeMap, error) {
	ops := kv.ReadOps(c.Ops)
	for ops.Next() {
		op := &ops.Op
		next := keyChange{kind: op.Kind, value: op.Value, delta: op.Delta}
		if op.Kind == kv.OpAdd {
			old, ok := m.Get(op.Key)
			next = old.add(op.Delta, ok)
		}
		m = m.With(treap.New(op.Key, next, maphash.Bytes(seed, op.Key)))
	}
	return m, ops.Err()
}

// add returns the effect of c followed by adding delta. known is false if there was no earlier change.
func (c keyChange) add(delta int64, known bool) keyChange {
	if !known || c.kind == kv.OpAdd {
		return keyChange{kind: kv.OpAdd, delta: c.delta + delta}
	}
	n := delta
	if c.kind == kv.OpPut {
		n += kv.DecodeCounter(c.value)
	}
	return setCounter(n)
}

// setCounter returns the change that sets a counter to n. A zero counter is deleted.
func setCounter(n int64) keyChange {
	if n == 0 {
		return keyChange{kind: kv.OpDelete}
	}
	return keyChange{kind: kv.OpPut, value: kv.AppendCounter(nil, n)}
}

// netChange combines all layers' changes to key. For an untouched key it returns an OpAdd of 0.
func (v *view) netChange(key []byte) keyChange {
	sum := int64(0)
	for _, m := range v.overlays {
		c, ok := m.Get(key)
		switch {
		case !ok:
		case c.kind == kv.OpAdd:
			sum += c.delta
		case sum == 0:
			return c
		default:
			return c.add(sum, true)
		}
	}
	return keyChange{kind: kv.OpAdd, delta: sum}
}

// applyTo returns the result of applying c to a value from TiKV. ok reports whether the key exists there.
func (c keyChange) applyTo(value []byte, ok bool) ([]byte, bool) {
	switch {
	case c.kind == kv.OpPut:
		return c.value, true
	case c.kind == kv.OpDelete:
		return nil, false
	case c.delta == 0:
		return value, ok
	}
	c = setCounter(kv.DecodeCounter(value) + c.delta)
	return c.value, c.kind == kv.OpPut
}
