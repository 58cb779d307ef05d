package meta

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Pin returns a read-only Store that shows the metadata of s as it is now, whatever is applied later. It costs a few
// microseconds. Its calls fail with fsapi.Busy if they overlap, and with fsapi.Closed after unpin, which may be called
// repeatedly. The engine of s cannot close until then.
func Pin(s *Store) (pinned *Store, unpin func(), err error) {
	snapshot, err := s.engine.Snapshot()
	if err != nil {
		return nil, nil, err
	}
	e := &pinnedEngine{Engine: s.engine, seq: snapshot.Seq(), snapshot: snapshot}
	// The two large caches are shared. Each use of an entry is validated.
	pinned = &Store{engine: e, clock: s.clock, txs: s.txs, inodes: s.inodes, reads: s.reads, ages: s.ages}
	return pinned, e.unpin, nil
}

// pinnedEngine is a kv.Engine whose views all read one snapshot.
type pinnedEngine struct {
	kv.Engine
	seq kv.Seq // of the snapshot

	mu       sync.Mutex
	snapshot kv.Snapshot // nil after unpin; guarded by mu
}

// LastSeq implements kv.Engine.
func (e *pinnedEngine) LastSeq() kv.Seq { return e.seq }

// View implements kv.Engine.
func (e *pinnedEngine) View(_ context.Context, fn func(kv.Reader) error) error {
	if !e.mu.TryLock() { // waiting would deadlock a nested view
		return fsapi.Errorf(fsapi.Busy, "the pinned metadata is in use")
	}
	defer e.mu.Unlock()
	if e.snapshot == nil {
		return fsapi.Errorf(fsapi.Closed, "the metadata is no longer pinned")
	}
	return fn(struct{ kv.Reader }{e.snapshot}) // no kv.CacheValidator: a cached value may be newer than the snapshot
}

// Update implements kv.Engine.
func (e *pinnedEngine) Update(context.Context, kv.UpdateOptions, func(kv.Tx) error) (kv.Seq, error) {
	return 0, fsapi.Errorf(fsapi.ReadOnly, "pinned metadata cannot be changed")
}

func (e *pinnedEngine) unpin() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.snapshot != nil {
		_ = e.snapshot.Close() // it was only read
		e.snapshot = nil
	}
}
