package pebble

import (
	"iter"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// switchDatabase freezes the current database, opens a new instance on its directory, replays the n missing batches and
// makes that instance current. If finish is not nil, it runs before the switch. Open readers keep using the old
// instance, whose tables are not deleted until they finish.
func (s *store) switchDatabase(missing func(after kv.Seq) iter.Seq2[kv.Commit, error], finish func(*database) error) (n int, err error) {
	old := s.cur.Load()
	old.guard.freeze()
	if err := s.reapRetired(old.guard.failure()); err != nil {
		return 0, err
	}
	d, err := openDatabase(s, old)
	if err != nil {
		return 0, err
	}
	if n, err = d.replay(missing); err == nil && finish != nil {
		err = finish(d)
	}
	if err != nil {
		d.discard()
		return n, err
	}
	s.cur.Store(d)
	s.retired = old
	old.retire()
	s.closing.Go(func() {
		_ = old.close() // it returns the already known cause of the freeze
		d.guard.removeDeferred()
	})
	return n, nil
}

// reapRetired waits for the previously retired database to close, so that at most two use memory. If that database
// still has readers, it returns cause instead of waiting.
func (s *store) reapRetired(cause error) error {
	if s.retired == nil {
		return nil
	}
	select {
	case <-s.retired.idle:
		<-s.retired.closed
		s.retired = nil
		return nil
	default:
		return fsapi.Wrap(errKind(cause), cause, "kv: "+s.o.Dir+" failed again during a read that began before the last failure; it continues when that read ends")
	}
}
