package raft

import (
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Export reads the state of a stopped node. It passes the tables to base, and then each later batch of the log to apply,
// and returns the position of the last. Like Recover, it takes the entire log: the node may not have learnt yet that its
// last entries were committed. The reader and the batches are valid only during the calls. o.ID may be 0.
func Export(o Options, base func(kv.StoreReader) error, apply func(kv.Batch) error) (end kv.Position, err error) {
	err = withOfflineLog(o, func(l *raftLog) error {
		s := l.durableState()
		if end, err = exportTables(&o, s.tablesID, base); err != nil {
			return err
		}
		last, err := l.LastIndex()
		if err != nil {
			return err
		}
		for next := s.compacted.index + 1; next <= last; {
			entries, err := l.Entries(next, last+1, applyBytes)
			if err != nil {
				return err
			}
			next += uint64(len(entries))
			for _, e := range entries {
				c, isBatch, err := decodeEntry(e)
				switch {
				case err != nil:
					return err
				case !isBatch || c.Seq <= end.Seq:
					continue
				case c.Seq != end.Seq+1:
					return fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log has batch %d where %d should be", c.Seq, end.Seq+1)
				}
				b, _, err := kv.DecodeBatch(e.GetData()[termLen:])
				if err != nil {
					return err
				}
				if err := apply(b); err != nil {
					return err
				}
				end = kv.Position{Seq: c.Seq, Stamp: c.Stamp}
			}
		}
		return nil
	})
	return end, err
}

func exportTables(o *Options, id uint64, read func(kv.StoreReader) error) (at kv.Position, err error) {
	t, at, err := pebble.OpenTables(pebble.Options{Dir: tablesDir(o.Dir, id), Clock: o.Clock, CacheBytes: o.CacheBytes, Log: o.Log},
		pebble.TablesOptions{Files: pebble.AdaptFS(o.FS), DisableCompactions: true})
	if err != nil {
		return at, err
	}
	defer func() { err = errors.Join(err, t.Close()) }()
	r, err := t.NewReader()
	if err != nil {
		return at, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	return at, read(r)
}
