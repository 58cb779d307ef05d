package pebble

import (
	"context"
	"errors"
	"iter"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// TablesOptions configures OpenTables.
type TablesOptions struct {
	// Files is the file system with the directory: the result of AdaptFS, or a wrapper that stores tables elsewhere.
	Files vfs.FS
	// DisableCompactions turns off automatic compactions.
	DisableCompactions bool
	// ManifestBytes is the size at which Pebble begins a new manifest; 0: its own
	// default.
	ManifestBytes int64
	// Committed returns a channel that is closed once the external log has committed seq. Each flush waits on it, so
	// that no table on disk contains a batch that could be rolled back. It must be safe for concurrent use. Nil means
	// that batches are never rolled back.
	Committed func(seq kv.Seq) <-chan struct{}
	// OnDamage, if set, is called for the first damaged file that a read or scrub finds. It may run on any goroutine and
	// must not block.
	OnDamage func(err error)
}

// AdaptFS wraps fs as a Pebble vfs.FS.
func AdaptFS(fs osfs.FS) vfs.FS { return fsAdapter{fs} }

// Tables is a kv.Store without a WAL, for engines that keep their log elsewhere. Applied batches stay in memory until a
// flush, and Sync does nothing. The tables on disk always contain a prefix of the applied batches.
type Tables struct{ *store }

var _ kv.Store = (*Tables)(nil)

// OpenTables opens the existing directory o.Dir in t.Files, and returns the position of its last batch. It ignores o.FS.
func OpenTables(o Options, t TablesOptions) (*Tables, kv.Position, error) {
	o.setDefaults()
	if err := checkMarker(t.Files, o.Dir); err != nil {
		return nil, kv.Position{}, err
	}
	s, err := newStore(o, t.Files)
	if err != nil {
		return nil, kv.Position{}, err
	}
	s.tune, s.committed, s.onDamage = t.tune, t.Committed, t.OnDamage
	if err := s.open(); err != nil {
		return nil, kv.Position{}, errors.Join(err, s.Close())
	}
	p, err := s.cur.Load().position()
	if err != nil {
		return nil, p, errors.Join(loadError(o.Dir, err), s.Close())
	}
	return &Tables{s}, p, nil
}

// tune disables the WAL and applies t to Pebble's options.
func (t TablesOptions) tune(po *pebble.Options) {
	po.DisableWAL = true
	po.DisableAutomaticCompactions = t.DisableCompactions
	// Collecting statistics reads every table at startup, and tables may be remote.
	po.DisableTableStats = true
	po.MaxManifestFileSize = t.ManifestBytes
}

// Rewind discards all unflushed batches and replays those that missing yields after the last flushed one. It also
// recovers from a disk failure. Open readers stay valid, and new readers see the new state. After an error, reads are
// unchanged and Apply fails until a Rewind succeeds. Only NewReader, Admit and Stats may run concurrently.
func (t *Tables) Rewind(missing func(after kv.Seq) iter.Seq2[kv.Commit, error]) error {
	_, err := t.switchDatabase(missing, nil)
	return err
}

// Sync implements kv.Store: there is no log.
func (t *Tables) Sync() error { return t.cur.Load().guard.failure() }

// Flush writes all previously applied batches to tables, retrying failed writes until ctx ends. A concurrent Rewind
// makes it fail.
func (t *Tables) Flush(ctx context.Context) error {
	d, err := t.acquireDatabase()
	if err != nil {
		return err
	}
	defer d.release()
	done, err := d.db.AsyncFlush()
	if err != nil {
		return fsapi.Wrap(errKind(err), err, "kv: flush to "+d.dir)
	}
	select {
	case <-done:
		return d.guard.failure()
	case <-d.guard.frozen:
		return d.guard.failure()
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.KindOf(ctx.Err()), "kv: flush to %s: %w", d.dir, context.Cause(ctx))
	}
}

// acquireDatabase returns the current database unless it is frozen. The caller must release it.
func (t *Tables) acquireDatabase() (*database, error) {
	d := t.cur.Load()
	if err := d.guard.failure(); err != nil {
		return nil, err
	}
	if !d.acquire() {
		return nil, fsapi.Errorf(fsapi.Closed, "kv: the database in %s is closed", d.dir)
	}
	return d, nil
}

// Checkpoint creates dir with hard links to the current tables and copies of their metadata files. dir must not exist.
func (t *Tables) Checkpoint(dir string) error {
	d, err := t.acquireDatabase()
	if err != nil {
		return err
	}
	defer d.release()
	if err := d.db.Checkpoint(dir); err != nil {
		return fsapi.Wrap(errKind(err), err, "kv: checkpoint "+d.dir)
	}
	return d.guard.failure()
}

// Applied returns the Seq of the last completed Apply.
func (t *Tables) Applied() kv.Seq { return kv.Seq(t.cur.Load().applied.Load()) }

// Sublevels returns the number of sublevels in level 0, which is its read amplification.
func (t *Tables) Sublevels() int { return int(t.cur.Load().db.Metrics().Levels[0].Sublevels) }
