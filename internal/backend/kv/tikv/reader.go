package tikv

import (
	"bytes"
	"context"
	"sync"

	"github.com/tikv/client-go/v2/txnkv/txnsnapshot"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// reader implements kv.StoreReader on one view. It pins the view's timestamp against garbage collection until Close.
type reader struct {
	s *store
	v *view
}

var _ kv.StoreReader = (*reader)(nil)

// NewReader implements kv.Store.
func (s *store) NewReader() (kv.StoreReader, error) {
	return &reader{s: s, v: s.pins.acquire(s.view.Load)}, nil
}

// Close implements kv.StoreReader.
func (r *reader) Close() error {
	r.s.pins.release(r.v.ts)
	return nil
}

// snapshot returns a TiKV snapshot for a single call. A long-lived one would cache every value that it reads.
func (r *reader) snapshot() *txnsnapshot.KVSnapshot { return r.s.opts.Client.kv.GetSnapshot(r.v.ts) }

// Get implements kv.StoreReader.
func (r *reader) Get(key []byte) ([]byte, bool, error) {
	c := r.v.netChange(key)
	if c.kind != kv.OpAdd {
		v, ok := c.applyTo(nil, false)
		return v, ok, nil
	}
	v, ok, hit := r.s.cache.get(key, r.v.ts)
	if !hit {
		var err error
		if v, ok, err = r.fetch(key); err != nil {
			return nil, false, err
		}
		r.s.cache.addRead(key, v, ok, r.v.ts)
	}
	v, ok = c.applyTo(v, ok)
	return v, ok, nil
}

// fetch reads a key from TiKV.
func (r *reader) fetch(key []byte) ([]byte, bool, error) {
	ctx, cancel := context.WithTimeout(r.s.ctx, r.s.opts.ReadTimeout)
	defer cancel()
	e, err := r.snapshot().Get(ctx, r.s.keyspace.key(tabKey, key))
	if isNotFound(err) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, r.s.wrapError(err, "read")
	}
	v, err := r.loadValue(e.Value)
	return v, err == nil, err
}

// loadValue decodes the tagged value b, and fetches its pieces if it is long.
func (r *reader) loadValue(b []byte) ([]byte, error) {
	switch {
	case len(b) > 0 && b[0] == tagInline:
		return b[1:], nil
	case len(b) == 0 || b[0] != tagLong:
		return nil, fsapi.Errorf(fsapi.Corrupt, "kv: a value in TiKV has an unknown format")
	}
	ref, err := decodeLongRef(b[1:])
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.s.ctx, r.s.opts.ReadTimeout)
	defer cancel()
	keys := r.s.keyspace.pieceKeys(ref)
	found, err := r.snapshot().BatchGet(ctx, keys)
	if err != nil {
		return nil, r.s.wrapError(err, "read")
	}
	value := make([]byte, 0, ref.size)
	for _, k := range keys {
		value = append(value, found[string(k)].Value...)
	}
	if len(value) != int(ref.size) {
		return nil, fsapi.Errorf(fsapi.Corrupt, "kv: %d bytes of a value of %d are in TiKV", len(value), ref.size)
	}
	return value, nil
}

// Scan implements kv.StoreReader. It merges the uncommitted layers with a scan of TiKV.
func (r *reader) Scan(from, to []byte, fn func(key, value []byte) (bool, error)) error {
	if bytes.Compare(from, to) >= 0 {
		return nil
	}
	stored, err := r.newCursor(from, to)
	if err != nil {
		return err
	}
	next := make([]*changeMap, len(r.v.overlays))
	for i, m := range r.v.overlays {
		next[i] = m.Ceil(from)
	}
	for {
		key := stored.key
		for _, n := range next {
			if n != nil && bytes.Compare(n.Key, to) < 0 && (key == nil || bytes.Compare(n.Key, key) < 0) {
				key = n.Key
			}
		}
		if key == nil {
			return nil
		}
		inTiKV, written := bytes.Equal(key, stored.key), false
		for _, n := range next {
			written = written || n != nil && bytes.Equal(n.Key, key)
		}
		c := keyChange{kind: kv.OpAdd}
		if written {
			c = r.v.netChange(key)
		}
		var value []byte
		if inTiKV && c.kind == kv.OpAdd {
			if value, err = r.loadValue(stored.value); err != nil {
				return err
			}
		}
		if value, ok := c.applyTo(value, inTiKV); ok {
			if more, err := fn(key, value); !more || err != nil {
				return err
			}
		}
		if inTiKV {
			if err := stored.next(); err != nil {
				return err
			}
		}
		if written {
			after := append(bytes.Clone(key), 0)
			for i, n := range next {
				if n != nil && bytes.Equal(n.Key, key) {
					next[i] = r.v.overlays[i].Ceil(after)
				}
			}
		}
	}
}

// timestampPins tracks the timestamps of open readers.
type timestampPins struct {
	mu    sync.Mutex
	count map[uint64]int // readers of each; guarded by mu
}

// acquire pins the view that newest returns.
func (p *timestampPins) acquire(newest func() *view) *view {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := newest()
	p.count[v.ts]++
	return v
}

func (p *timestampPins) release(ts uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.count[ts]--; p.count[ts] == 0 {
		delete(p.count, ts)
	}
}

// oldest returns the oldest timestamp that an open or future reader can use.
func (p *timestampPins) oldest(newest func() *view) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	ts := newest().ts
	for used := range p.count {
		ts = min(ts, used)
	}
	return ts
}
