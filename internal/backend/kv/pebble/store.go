package pebble

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// store implements kv.Store on a Pebble directory. It holds the directory lock and the block cache for its whole
// lifetime, while recovery may replace the database instance in cur.
type store struct {
	o      Options
	baseFS vfs.FS                // as given to newStore
	fs     vfs.FS                // for the next database: baseFS, or a generationFS over it
	tune   func(*pebble.Options) // optionally adjusts Pebble's options
	// committed is TablesOptions.Committed.
	committed func(seq kv.Seq) <-chan struct{}
	onDamage  func(err error) // see TablesOptions.OnDamage
	lock      io.Closer
	cache     *pebble.Cache // shared by all database instances

	damage  atomic.Pointer[error] // see kv.Stats.Damage
	cur     atomic.Pointer[database]
	retired *database      // cur's predecessor, until reapRetired sees it closed
	closing sync.WaitGroup // goroutines that close retired databases
	readers sync.Pool      // *reader

	stopReclaim context.CancelFunc // nil unless runReclaim was started
	reclaiming  sync.WaitGroup
}

var _ kv.Store = (*store)(nil)

// newStore locks the directory but does not open the database. The caller must close the store.
func newStore(o Options, fs vfs.FS) (*store, error) {
	lock, err := lockDir(o.Dir, fs)
	if err != nil {
		return nil, err
	}
	o.sizeForDisk(fs)
	o.openFiles = openFiles.take(osfs.OpenFileLimit())
	// Pebble takes what memtables occupy out of the cache.
	s := &store{o: o, baseFS: fs, fs: fs, lock: lock, cache: pebble.NewCache(o.CacheBytes + memTables*o.MemTableBytes)}
	s.readers.New = func() any { return &reader{} }
	return s, nil
}

// open opens the directory for the first time.
func (s *store) open() error {
	d, err := openDatabase(s, nil)
	if err != nil {
		return err
	}
	s.cur.Store(d)
	if _, local := s.baseFS.(fsAdapter); local && s.o.diskUnit > 0 {
		var ctx context.Context
		ctx, s.stopReclaim = context.WithCancel(context.Background())
		s.reclaiming.Go(func() { s.runReclaim(ctx) })
	}
	return nil
}

// Apply implements kv.Store.
func (s *store) Apply(c kv.Commit) error { return s.cur.Load().apply(c) }

// Sync implements kv.Store.
func (s *store) Sync() error { return s.cur.Load().sync() }

// Admit implements kv.Store.
func (s *store) Admit(ctx context.Context) error { return s.cur.Load().admit(ctx) }

// Stats implements kv.Store.
func (s *store) Stats() kv.Stats {
	d := s.cur.Load()
	for !d.acquire() { // d has been replaced
		d = s.cur.Load()
	}
	defer d.release()
	m := d.db.Metrics()
	st := kv.Stats{DiskBytes: int64(m.DiskSpaceUsage()), LogBytes: int64(m.WAL.Size)}
	if err := s.damage.Load(); err != nil {
		st.Damage = *err
	}
	return st
}

// Close implements kv.Store.
func (s *store) Close() error {
	if s.stopReclaim != nil {
		s.stopReclaim()
		s.reclaiming.Wait()
	}
	s.closing.Wait()
	var err error
	if d := s.cur.Load(); d != nil {
		d.retire()
		err = d.close()
	}
	s.cache.Unref()
	openFiles.release(s.o.openFiles)
	return errors.Join(err, fsapi.Wrap(fsapi.IO, s.lock.Close(), "kv: unlock "+s.o.Dir))
}
