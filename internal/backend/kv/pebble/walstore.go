package pebble

import (
	"iter"
	"path"

	"github.com/strakefs/strake/internal/backend/kv"
)

// walStore is a store that uses Pebble's WAL as its log. It recovers from a WAL failure by reopening the database, and
// loses no committed batch.
type walStore struct {
	*store
	generation     *generationFS // redirects open readers when Install moves the directory aside
	renameUnsynced bool          // Install has swapped the directory, and its parent needs a sync
}

var (
	_ kv.Store     = (*walStore)(nil)
	_ kv.Recoverer = (*walStore)(nil)
)

// Recover implements kv.Recoverer. Reopening flushes the failed WAL's content into tables, so nothing depends on that
// file any more. missing supplies the committed batches that the WAL lacks.
func (s *walStore) Recover(missing func(after kv.Seq) iter.Seq2[kv.Commit, error]) error {
	old := s.cur.Load()
	n, err := s.reopen(missing)
	if err != nil {
		return err
	}
	s.o.Log.Warn("metadata store: the log failed and was restarted; nothing is lost", "dir", s.o.Dir, "cause", old.guard.failure(), "batches written again", n)
	return nil
}

// reopen replaces the database with a new instance in which every batch is durable. It returns the number of replayed batches.
func (s *walStore) reopen(missing func(after kv.Seq) iter.Seq2[kv.Commit, error]) (int, error) {
	dir := path.Clean(s.o.Dir)
	if err := undoSwap(s.baseFS, dir); err != nil {
		return 0, err
	}
	if _, err := s.baseFS.Stat(dir); err != nil { // Pebble would make an empty one
		return 0, openError(dir, err)
	}
	if s.renameUnsynced {
		if err := syncParent(s.baseFS, dir); err != nil {
			return 0, openError(dir, err)
		}
		s.renameUnsynced = false
	}
	return s.switchDatabase(missing, (*database).sync)
}
