package raft

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"sync"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/raft/v3"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// replica is the node's state machine. Its goroutine applies committed entries to the tables (a Pebble database without
// a WAL) in order, hands the tables to a Leader, and rolls back that Leader's uncommitted batches before it applies
// anything from a later term. R1 and R4 are invariants in the package comment.
type replica struct {
	node      *Node
	follower  *kv.Follower
	committed commitWatermark // flushes wait for it (only committed data on disk, D11)
	applied   atomic.Uint64   // index of the newest entry that is in the tables
	failure   atomic.Pointer[error]
	damage    atomic.Pointer[tableDamage] // the most recent finding, or nil

	// Owned by run.
	leaderStore  *leaderStore // set while a Leader writes the tables
	mustReopen   bool         // a write to the tables or a rewind failed
	openTablesID uint64       // directory number of tables

	wake    chan struct{}
	closing sync.WaitGroup // goroutines that close replaced tables

	mu           sync.Mutex
	commit       uint64      // the commit index; guarded by mu
	wantTablesID uint64      // directory number that the log records; guarded by mu
	term         *leaderTerm // the latest term that this node led, or nil; guarded by mu

	tablesMu sync.RWMutex
	tables   *pebble.Tables // guarded by tablesMu
	leading  bool           // tables may contain uncommitted batches; guarded by tablesMu
}

// applyBytes limits the entries read from the log in one step.
const applyBytes = 4 << 20

func tablesDir(dir string, number uint64) string {
	return path.Join(dir, fmt.Sprintf("tables-%016x", number))
}

// openReplica opens the tables that the log names.
func openReplica(n *Node, s logState) (*replica, error) {
	r := &replica{node: n, wake: make(chan struct{}, 1), openTablesID: s.tablesID, wantTablesID: s.tablesID, commit: s.hard.commit}
	r.applied.Store(s.compacted.index)
	tables, p, err := r.openTables(s.tablesID)
	if err != nil {
		return nil, err
	}
	r.tables = tables
	r.committed.advance(p.Seq)
	r.follower, err = kv.Follow((*followerStore)(r), kv.Config{Last: p, Recovered: r.recentBatches(p), TailBytes: n.opts.TailBytes, Clock: n.opts.Clock, Rand: n.opts.Rand})
	if err != nil {
		return nil, errors.Join(err, tables.Close())
	}
	return r, nil
}

// openTables opens a tables directory. It returns fsapi.Corrupt if files are damaged or missing.
func (r *replica) openTables(number uint64) (*pebble.Tables, kv.Position, error) {
	o := &r.node.opts
	return pebble.OpenTables(pebble.Options{
		Dir: tablesDir(o.Dir, number), Clock: o.Clock, CacheBytes: o.CacheBytes, MemTableBytes: o.MemTableBytes, MaxMemTableBytes: o.MaxMemTableBytes, Log: o.Log,
	}, pebble.TablesOptions{
		Files: pebble.AdaptFS(o.FS), Committed: r.committed.reached, OnDamage: func(err error) { r.reportDamage(&tableDamage{number, err}) },
	})
}

// recentBatches reads the batches that end at p from the log, so that tails can resume across a restart of this node.
func (r *replica) recentBatches(p kv.Position) (batches []kv.Batch) {
	last, _ := r.node.log.LastIndex() // batches in the tables are committed, even beyond the saved commit index
	for next := r.node.log.indexRetaining(last, r.node.opts.TailBytes) + 1; next <= last; {
		entries, err := r.node.log.Entries(next, last+1, applyBytes)
		if err != nil {
			return nil // only tails depend on the result
		}
		for _, e := range entries {
			if _, ok, err := decodeEntry(e); err != nil || !ok {
				continue
			}
			b, _, err := kv.DecodeBatch(e.GetData()[termLen:])
			if n := len(batches); err != nil || n > 0 && b.Seq != batches[n-1].Seq+1 {
				return nil
			}
			if b.Seq <= p.Seq {
				batches = append(batches, b)
			}
		}
		next += uint64(len(entries))
	}
	if n := len(batches); n > 0 && batches[n-1].Seq == p.Seq && batches[n-1].Stamp == p.Stamp {
		return batches
	}
	return nil
}

// reportDamage records a damaged table and ends this node's term, so that a node with intact tables takes over.
func (r *replica) reportDamage(d *tableDamage) {
	r.damage.Store(d)
	r.updateAndWake(func(r *replica) {
		if r.term != nil && r.wantTablesID == d.tablesID {
			r.term.end(d.err)
		}
	})
}

type tableDamage struct {
	tablesID uint64
	err      error
}

// updateAndWake calls change under r.mu and wakes run.
func (r *replica) updateAndWake(change func(r *replica)) {
	r.mu.Lock()
	change(r)
	r.mu.Unlock()
	chans.Wake(r.wake)
}

// run calls step until ctx ends, with backoff after errors.
func (r *replica) run(ctx context.Context) {
	backoff := r.node.opts.Heartbeat
	for ctx.Err() == nil {
		idle, err := r.step(ctx)
		wait := (<-chan time.Time)(nil)
		if err != nil && ctx.Err() == nil {
			if r.failure.Swap(&err) == nil {
				r.node.opts.Log.Error("metadata: cannot apply the log to this node's tables; retrying", "dir", r.node.opts.Dir, "err", err)
			}
			idle, wait, backoff = true, r.node.opts.Clock.After(backoff), min(2*backoff, maxBackoff)
		} else if r.failure.Swap(nil) != nil {
			backoff = r.node.opts.Heartbeat
		}
		if !idle {
			continue
		}
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-wait:
		}
	}
}

// maxBackoff limits the delay between attempts to recover from a failure.
const maxBackoff = 10 * time.Second

// step performs the most urgent pending action, or reports that there is none.
func (r *replica) step(ctx context.Context) (idle bool, err error) {
	// Read commit before checking the term: a term ends before a later one commits anything.
	r.mu.Lock()
	commit, tablesID, t := r.commit, r.wantTablesID, r.term
	r.mu.Unlock()
	damage := r.damage.Load()
	switch {
	case tablesID != r.openTablesID:
		return false, r.installSnapshot(tablesID)
	case damage != nil && damage.tablesID == tablesID:
		return false, damage.err
	case r.mustReopen || r.leaderStore != nil && r.leaderStore.term.failure() != nil:
		return false, r.rewind()
	case r.applied.Load() < commit:
		return false, r.applyEntries(ctx, commit)
	case t != nil && r.leaderStore == nil && t.failure() == nil && r.applied.Load() >= t.firstIndex: // R1
		r.startLeader(t)
		return false, nil
	}
	return true, nil
}

func (r *replica) currentTables() *pebble.Tables {
	r.tablesMu.RLock()
	defer r.tablesMu.RUnlock()
	return r.tables
}

// applyEntries passes up to applyBytes of committed entries to the follower. A Leader has already written its own
// batches to the tables.
func (r *replica) applyEntries(ctx context.Context, commit uint64) error {
	entries, err := r.node.log.Entries(r.applied.Load()+1, commit+1, applyBytes)
	if errors.Is(err, etcd.ErrCompacted) {
		return nil // a snapshot has replaced them and is installed next
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		c, ok, err := decodeEntry(e)
		if err != nil {
			return err
		}
		if ok && c.Seq > r.follower.LastSeq() {
			if err := r.publishBatch(ctx, c); err != nil {
				return err
			}
		}
		r.applied.Store(e.GetIndex())
	}
	r.node.changed.Notify()
	return nil
}

func (r *replica) publishBatch(ctx context.Context, c kv.Commit) error {
	if want := r.follower.LastSeq() + 1; c.Seq != want {
		return fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log has batch %d where %d should be", c.Seq, want)
	}
	if r.leaderStore == nil {
		if err := r.tables.Admit(ctx); err != nil {
			return err
		}
		r.committed.advance(c.Seq)
	}
	err := r.follower.Publish(c)
	r.mustReopen = err != nil
	return err
}

// rewind takes the tables back from a Leader. It reopens them if they failed or contain batches that the follower has
// not applied (R4).
func (r *replica) rewind() error {
	if r.leaderStore != nil {
		r.leaderStore.stop()
	}
	if r.mustReopen || r.leaderStore.term.applied.Load() > uint64(r.follower.LastSeq()) {
		r.mustReopen = true
		if err := r.tables.Rewind(r.commitsAfter); err != nil {
			return err
		}
	}
	r.tablesMu.Lock()
	defer r.tablesMu.Unlock()
	r.leaderStore, r.mustReopen, r.leading = nil, false, false
	return nil
}

// commitsAfter iterates over the applied batches in the log, starting with after+1.
func (r *replica) commitsAfter(after kv.Seq) iter.Seq2[kv.Commit, error] {
	return func(yield func(kv.Commit, error) bool) {
		next, _ := r.node.log.FirstIndex()
		last := r.follower.LastSeq()
		for after < last {
			entries, err := r.node.log.Entries(next, r.applied.Load()+1, applyBytes)
			if err == nil && len(entries) == 0 {
				err = fsapi.Errorf(fsapi.Corrupt, "it ends at batch %d; %d was applied", after, last)
			}
			if err != nil {
				yield(kv.Commit{}, fsapi.Wrap(errKind(err), err, "kv: read the Raft log"))
				return
			}
			for _, e := range entries {
				c, ok, err := decodeEntry(e)
				if err == nil && (!ok || c.Seq <= after) {
					continue
				}
				if err == nil && c.Seq != after+1 {
					err = fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log has batch %d where %d should be", c.Seq, after+1)
				}
				if !yield(c, err) || err != nil {
					return
				}
				after = c.Seq
			}
			next += uint64(len(entries))
		}
	}
}

// startLeader creates the Leader for t. All entries of earlier terms must be applied (R1).
func (r *replica) startLeader(t *leaderTerm) {
	r.tablesMu.Lock()
	r.leading = true
	r.tablesMu.Unlock()
	last := r.follower.LastSeq()
	t.committed.advance(last)
	r.leaderStore = &leaderStore{node: r.node, term: t, tables: r.tables}
	r.leaderStore.term.applied.Store(uint64(last))
	o := &r.node.opts
	e := r.follower.Lead(r.leaderStore, kv.Config{TailBytes: o.TailBytes, SlowSync: true, Clock: o.Clock, Rand: o.Rand})
	r.node.leader.Store(&Leader{Engine: e, node: r.node, term: t})
	r.node.changed.Notify()
}

// installSnapshot switches to a snapshot's tables and removes the old ones in the background.
func (r *replica) installSnapshot(number uint64) error {
	if r.leaderStore != nil {
		r.leaderStore.stop()
	}
	tables, p, err := r.openTables(number)
	if err != nil {
		return err
	}
	if p.Seq < r.follower.LastSeq() {
		err := fsapi.Errorf(fsapi.Corrupt, "kv: a snapshot ends at batch %d, but %d was committed", p.Seq, r.follower.LastSeq())
		return errors.Join(err, tables.Close())
	}
	r.committed.advance(p.Seq)
	old, oldDir := r.tables, tablesDir(r.node.opts.Dir, r.openTablesID)
	r.tablesMu.Lock()
	r.tables, r.leading = tables, false
	r.tablesMu.Unlock()
	r.follower.SkipTo(p)
	r.leaderStore, r.mustReopen, r.openTablesID = nil, false, number
	r.applied.Store(r.node.log.durableState().compacted.index)
	r.closing.Go(func() { // Close waits for the last reader
		_ = old.Close() // the content is obsolete
		if err := r.node.opts.FS.RemoveAll(oldDir); err != nil {
			r.node.opts.Log.Warn("metadata: old tables are left until the next start", "dir", oldDir, "err", err)
		}
	})
	r.node.changed.Notify()
	return nil
}

// followerStore is the kv.Store of the replica's kv.Follower.
type followerStore replica

var _ kv.Store = (*followerStore)(nil)

// NewReader implements kv.Store. It fails while this node leads, because the tables may contain uncommitted batches.
func (s *followerStore) NewReader() (kv.StoreReader, error) {
	s.tablesMu.RLock()
	defer s.tablesMu.RUnlock()
	if s.leading {
		return nil, fsapi.Errorf(fsapi.Busy, "kv: this node is the leader: read from its Leader")
	}
	return s.tables.NewReader()
}

// Apply implements kv.Store.
func (s *followerStore) Apply(c kv.Commit) error {
	if s.leaderStore != nil {
		return nil
	}
	return s.tables.Apply(c)
}

// Admit implements kv.Store.
func (s *followerStore) Admit(context.Context) error { return nil }

// Sync implements kv.Store. The follower receives only batches that are durable on a majority.
func (s *followerStore) Sync() error { return nil }

// Stats implements kv.Store.
func (s *followerStore) Stats() kv.Stats {
	s.tablesMu.RLock()
	defer s.tablesMu.RUnlock()
	st := s.tables.Stats()
	st.LogBytes = s.node.log.size()
	return st
}

// Close implements kv.Store.
func (s *followerStore) Close() error {
	s.closing.Wait()
	return s.tables.Close()
}
