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

func (s *generationStore) current() *generation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cur
}

// acquire keeps the newest generation open until release.
func (s *generationStore) acquire() *generation {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cur.refs++
	return s.cur
}

func (s *generationStore) release(g *generation) {
	s.mu.Lock()
	g.refs--
	last := g.refs == 0
	s.mu.Unlock()
	if !last {
		return
	}
	err := g.close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = errors.Join(s.err, err)
}

// replace makes g the current generation, which holds one reference.
func (s *generationStore) replace(g *generation) {
	g.refs = 1
	s.mu.Lock()
	old := s.cur
	s.cur = g
	s.mu.Unlock()
	if old != nil {
		s.release(old)
	}
}

func (g *generation) close() error {
	err := errors.Join(g.tables.Close(), g.tier.close(), g.fs.RemoveAll(g.dir))
	return fsapi.Wrap(fsapi.IO, err, "kv: close "+g.dir)
}

// Apply implements kv.Store.
func (s *generationStore) Apply(c kv.Commit) error { return s.current().tables.Apply(c) }

// Admit implements kv.Store.
func (s *generationStore) Admit(ctx context.Context) error { return s.current().tables.Admit(ctx) }

// Sync implements kv.Store.
func (s *generationStore) Sync() error { return nil }

// Stats implements kv.Store.
func (s *generationStore) Stats() kv.Stats {
	g := s.acquire()
	defer s.release(g)
	return g.tables.Stats()
}

// NewReader implements kv.Store.
func (s *generationStore) NewReader() (kv.StoreReader, error) {
	g := s.acquire()
	r, err := g.tables.NewReader()
	if err != nil {
		s.release(g)
		return nil, err
	}
	return &generationReader{StoreReader: r, v: s, g: g}, nil
}

// Close implements kv.Store.
func (s *generationStore) Close() error {
	s.release(s.current())
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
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
