package raft

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	etcd "go.etcd.io/raft/v3"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// replica is this node's tables, and brings them to what the loop says is committed. One
// goroutine does that: run.
type replica struct {
	n         *Node
	follower  *kv.Follower
	committed progress      // of what the tables hold; they wait for it (D11)
	applied   atomic.Uint64 // index of the newest entry that is in the tables
	failure   atomic.Pointer[error]
	damage    atomic.Pointer[damage] // that was found last; nil: none

	// Of run.
	store  *leaderStore // it writes to the tables; nil: the follower does
	broken bool         // the tables failed and must be opened anew
	opened uint64       // number of their directory

	wake    chan struct{}
	closing sync.WaitGroup // of tables that others have replaced

	mu     sync.Mutex
	commit uint64 // index up to which entries are committed; guarded by mu
	dir    uint64 // number of the directory whose tables count; guarded by mu
	term   *term  // the newest in which this node leads; nil: none yet; guarded by mu

	swap    sync.RWMutex
	tables  *pebble.Tables // guarded by swap
	leading bool           // they hold batches that may be taken back; guarded by swap
}

// applyBytes are applied at a time.
const applyBytes = 4 << 20

func tablesDir(dir string, number uint64) string {
	return path.Join(dir, fmt.Sprintf("tables-%016x", number))
}

// openReplica opens the tables that the log names.
func openReplica(n *Node, s state) (*replica, error) {
	r := &replica{n: n, wake: make(chan struct{}, 1), opened: s.tables, dir: s.tables, commit: s.hard.commit}
	r.applied.Store(s.first.index)
	tables, p, err := r.open(s.tables)
	if err != nil {
		return nil, err
	}
	r.tables = tables
	r.committed.advance(p.Seq)
	r.follower, err = kv.Follow((*shown)(r), kv.Config{Last: p, Recovered: r.recent(p), TailBytes: n.o.TailBytes, Clock: n.o.Clock, Rand: n.o.Rand})
	if err != nil {
		return nil, errors.Join(err, tables.Close())
	}
	return r, nil
}

// open opens tables that the log names. fsapi.Corrupt: they are damaged, or some are missing.
func (r *replica) open(number uint64) (*pebble.Tables, kv.Position, error) {
	o := &r.n.o
	tables, p, err := pebble.OpenTables(pebble.Options{
		Dir: tablesDir(o.Dir, number), Clock: o.Clock, CacheBytes: o.CacheBytes, MemTableBytes: o.MemTableBytes, MaxMemTableBytes: o.MaxMemTableBytes, Log: o.Log,
	}, pebble.TablesOptions{
		Files: pebble.Adapt(o.FS), Committed: r.committed.reached, Damaged: func(err error) { r.found(&damage{number, err}) },
	})
	// An error that is none of the disk is about what is on it.
	var refused syscall.Errno
	if fsapi.KindOf(err) == fsapi.IO && (!errors.As(err, &refused) || refused == syscall.ENOENT) {
		err = fsapi.Wrap(fsapi.Corrupt, err, "kv: what was stored is not there")
	}
	return tables, p, err
}

// recent is the newest batches that the tables hold, as far as the log still has them: who followed
// the leader before goes on where it was, after this node has started anew, too.
func (r *replica) recent(p kv.Position) (batches []kv.Batch) {
	last, _ := r.n.log.LastIndex() // what tables hold was committed, also where the log does not say so yet
	for next := r.n.log.before(last, r.n.o.TailBytes) + 1; next <= last; {
		entries, err := r.n.log.Entries(next, last+1, applyBytes)
		if err != nil {
			return nil // nothing but tails depends on it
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

// found takes note of damaged tables. What they answer cannot be relied on any more, so the
// leader here ends: others have the same in tables of their own.
func (r *replica) found(d *damage) {
	r.damage.Store(d)
	r.want(func(r *replica) {
		if r.term != nil && r.dir == d.tables {
			r.term.end(d.err)
		}
	})
}

// damage is that of a file of tables.
type damage struct {
	tables uint64 // number of their directory
	err    error
}

// want says what the loop has found out.
func (r *replica) want(change func(r *replica)) {
	r.mu.Lock()
	change(r)
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// run does what is to be done until the node ends. What fails is tried again.
func (r *replica) run(ctx context.Context) {
	pause := r.n.o.Heartbeat
	for ctx.Err() == nil {
		idle, err := r.step(ctx)
		wait := (<-chan time.Time)(nil)
		if err != nil && ctx.Err() == nil {
			if r.failure.Swap(&err) == nil {
				r.n.o.Log.Error("metadata: cannot apply the log to this node's tables; retrying", "dir", r.n.o.Dir, "err", err)
			}
			idle, wait, pause = true, r.n.o.Clock.After(pause), min(2*pause, maxPause)
		} else if r.failure.Swap(nil) != nil {
			pause = r.n.o.Heartbeat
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

// maxPause is the longest between two attempts to go on after a failure.
const maxPause = 10 * time.Second

// step does one thing; idle: there was none to do.
func (r *replica) step(ctx context.Context) (idle bool, err error) {
	// Read in this order: a term is over before a later one commits anything.
	r.mu.Lock()
	commit, dir, t := r.commit, r.dir, r.term
	r.mu.Unlock()
	found := r.damage.Load()
	switch {
	case dir != r.opened:
		return false, r.install(dir)
	case found != nil && found.tables == dir:
		return false, found.err
	case r.broken || r.store != nil && r.store.t.failure() != nil:
		return false, r.rewind()
	case r.applied.Load() < commit:
		return false, r.apply(ctx, commit)
	case t != nil && r.store == nil && t.failure() == nil && r.applied.Load() >= t.first: // R1
		r.lead(t)
		return false, nil
	}
	return true, nil
}

// current is the tables that there are now.
func (r *replica) current() *pebble.Tables {
	r.swap.RLock()
	defer r.swap.RUnlock()
	return r.tables
}

// apply brings some entries into the tables. The leader has put its own there already.
func (r *replica) apply(ctx context.Context, commit uint64) error {
	entries, err := r.n.log.Entries(r.applied.Load()+1, commit+1, applyBytes)
	if errors.Is(err, etcd.ErrCompacted) {
		return nil // a snapshot has taken their place: it comes next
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
			if err := r.publish(ctx, c); err != nil {
				return err
			}
		}
		r.applied.Store(e.GetIndex())
	}
	r.n.changed.send()
	return nil
}

func (r *replica) publish(ctx context.Context, c kv.Commit) error {
	if want := r.follower.LastSeq() + 1; c.Seq != want {
		return fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log has batch %d where %d should be", c.Seq, want)
	}
	if r.store == nil {
		if err := r.tables.Admit(ctx); err != nil {
			return err
		}
		r.committed.advance(c.Seq)
	}
	err := r.follower.Publish(c)
	r.broken = err != nil
	return err
}

// rewind leaves in the tables what is committed.
func (r *replica) rewind() error {
	if r.store != nil {
		r.store.stop()
	}
	if r.broken || r.store.t.applied.Load() > uint64(r.follower.LastSeq()) {
		r.broken = true
		if err := r.tables.Rewind(r.missing); err != nil {
			return err
		}
	}
	r.swap.Lock()
	defer r.swap.Unlock()
	r.store, r.broken, r.leading = nil, false, false
	return nil
}

// missing walks the applied batches that follow one, as the log has them.
func (r *replica) missing(after kv.Seq) iter.Seq2[kv.Commit, error] {
	return func(yield func(kv.Commit, error) bool) {
		next, _ := r.n.log.FirstIndex()
		last := r.follower.LastSeq()
		for after < last {
			entries, err := r.n.log.Entries(next, r.applied.Load()+1, applyBytes)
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

// lead makes the engine of a term. Every entry before the term is applied.
func (r *replica) lead(t *term) {
	r.swap.Lock()
	r.leading = true
	r.swap.Unlock()
	last := r.follower.LastSeq()
	t.committed.advance(last)
	r.store = &leaderStore{n: r.n, t: t, tables: r.tables}
	r.store.t.applied.Store(uint64(last))
	o := &r.n.o
	e := r.follower.Lead(r.store, kv.Config{TailBytes: o.TailBytes, SlowSync: true, Clock: o.Clock, Rand: o.Rand})
	r.n.leader.Store(&Leader{Engine: e, n: r.n, t: t})
	r.n.changed.send()
}

// install puts the tables of a snapshot in the place of those there are.
func (r *replica) install(number uint64) error {
	if r.store != nil {
		r.store.stop()
	}
	tables, p, err := r.open(number)
	if err != nil {
		return err
	}
	if p.Seq < r.follower.LastSeq() {
		err := fsapi.Errorf(fsapi.Corrupt, "kv: a snapshot ends at batch %d, but %d was committed", p.Seq, r.follower.LastSeq())
		return errors.Join(err, tables.Close())
	}
	r.committed.advance(p.Seq)
	old, oldDir := r.tables, tablesDir(r.n.o.Dir, r.opened)
	r.swap.Lock()
	r.tables, r.leading = tables, false
	r.swap.Unlock()
	r.follower.Jump(p)
	r.store, r.broken, r.opened = nil, false, number
	r.applied.Store(r.n.log.current().first.index)
	r.closing.Go(func() { // when the last reader has gone
		_ = old.Close() // nothing in it counts any more
		if err := r.n.o.FS.RemoveAll(oldDir); err != nil {
			r.n.o.Log.Warn("metadata: old tables are left until the next start", "dir", oldDir, "err", err)
		}
	})
	r.n.changed.send()
	return nil
}

// shown is the kv.Store of the follower.
type shown replica

var _ kv.Store = (*shown)(nil)

// NewReader implements kv.Store. What a leader shows may be taken back, so its follower
// shows nothing.
func (s *shown) NewReader() (kv.StoreReader, error) {
	s.swap.RLock()
	defer s.swap.RUnlock()
	if s.leading {
		return nil, fsapi.Errorf(fsapi.Busy, "kv: this node is the leader: read from its Leader")
	}
	return s.tables.NewReader()
}

// Apply implements kv.Store.
func (s *shown) Apply(c kv.Commit) error {
	if s.store != nil {
		return nil
	}
	return s.tables.Apply(c)
}

// Admit implements kv.Store.
func (s *shown) Admit(context.Context) error { return nil }

// Sync implements kv.Store: a majority has what the follower gets.
func (s *shown) Sync() error { return nil }

// Stats implements kv.Store.
func (s *shown) Stats() kv.Stats {
	s.swap.RLock()
	defer s.swap.RUnlock()
	st := s.tables.Stats()
	st.LogBytes = s.n.log.size()
	return st
}

// Close implements kv.Store.
func (s *shown) Close() error {
	s.closing.Wait()
	return s.tables.Close()
}
