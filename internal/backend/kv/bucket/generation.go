package bucket

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// generation is a Pebble instance on one manifest's tables, with the later journal applied.
type generation struct {
	tables   *pebble.Tables
	tier     *tieredFS
	manifest objectRef
	dir      string
	fs       osfs.FS
	refs     int // guarded by generationStore.mu
}

// generationStore is a follower's kv.Store. New readers and batches use the current generation. A replaced generation
// stays open until its last reader closes.
type generationStore struct {
	mu  sync.Mutex
	cur *generation // guarded by mu
	err error       // from closing generations; guarded by mu
}

var _ kv.Store = (*generationStore)(nil)

func (v *generationStore) current() *generation {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.cur
}

// acquire keeps the newest generation open until release.
func (v *generationStore) acquire() *generation {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.cur.refs++
	return v.cur
}

func (v *generationStore) release(g *generation) {
	v.mu.Lock()
	g.refs--
	last := g.refs == 0
	v.mu.Unlock()
	if !last {
		return
	}
	err := g.close()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.err = errors.Join(v.err, err)
}

// replace makes g the current generation, which holds one reference.
func (v *generationStore) replace(g *generation) {
	g.refs = 1
	v.mu.Lock()
	old := v.cur
	v.cur = g
	v.mu.Unlock()
	if old != nil {
		v.release(old)
	}
}

func (g *generation) close() error {
	err := errors.Join(g.tables.Close(), g.tier.close(), g.fs.RemoveAll(g.dir))
	return fsapi.Wrap(fsapi.IO, err, "kv: close "+g.dir)
}

// Apply implements kv.Store.
func (v *generationStore) Apply(c kv.Commit) error { return v.current().tables.Apply(c) }

// Admit implements kv.Store.
func (v *generationStore) Admit(ctx context.Context) error { return v.current().tables.Admit(ctx) }

// Sync implements kv.Store.
func (v *generationStore) Sync() error { return nil }

// Stats implements kv.Store.
func (v *generationStore) Stats() kv.Stats {
	g := v.acquire()
	defer v.release(g)
	return g.tables.Stats()
}

// NewReader implements kv.Store.
func (v *generationStore) NewReader() (kv.StoreReader, error) {
	g := v.acquire()
	r, err := g.tables.NewReader()
	if err != nil {
		v.release(g)
		return nil, err
	}
	return &generationReader{StoreReader: r, v: v, g: g}, nil
}

// Close implements kv.Store.
func (v *generationStore) Close() error {
	v.release(v.current())
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.err
}

// generationReader releases its generation on Close.
type generationReader struct {
	kv.StoreReader
	v *generationStore
	g *generation
}

// Close implements kv.StoreReader.
func (r *generationReader) Close() error {
	err := r.StoreReader.Close()
	r.v.release(r.g)
	return err
}

// generationDir returns the directory of a follower's nth generation.
func generationDir(dir string, n int) string { return fmt.Sprintf("%s/view-%d", dir, n) }
