package raft

import (
	"context"
	"errors"
	"path"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Node is one member of a Raft group. Its directory belongs to one NodeID, and it never starts as a fresh member if an
// earlier log has been lost. It is safe for concurrent use.
type Node struct {
	opts      Options
	unlockDir func() error
	log       *raftLog
	loop      *loop
	inbox     inbox
	replica   *replica
	compactor *logCompactor
	fetcher   *snapshotFetcher

	status  atomic.Pointer[Status]
	leader  atomic.Pointer[Leader] // for the latest term that this node led, or nil
	changed chans.Broadcast        // fires when the status, the leader or the applied index changes

	stop         context.CancelFunc
	ctx          context.Context // ends when Close begins
	cancelledCtx context.Context // for calls that must not block
	goroutines   sync.WaitGroup
	closeOnce    sync.Once
	closeErr     error
}

// A new group starts from a snapshot: the tables directory firstTablesID, at term firstTerm.
const (
	firstTablesID = 1
	firstTerm     = 1
)

// Bootstrap creates a group with this node as its only member. If store is not empty, it names the directory of a
// pebble engine on the same file system, which is moved to become the initial state. An interrupted Bootstrap may be
// repeated. It returns fsapi.Exist if the node already has a log.
func Bootstrap(o Options, store string) error {
	if err := o.setDefaults(); err != nil {
		return err
	}
	unlock, err := lockDir(&o)
	if err != nil {
		return err
	}
	err = bootstrap(&o, store)
	return errors.Join(err, unlock())
}

func bootstrap(o *Options, store string) error {
	tables := tablesDir(o.Dir, firstTablesID)
	_, err := o.FS.Stat(tables)
	switch {
	case err == nil: // left by an interrupted Bootstrap
	case store == "":
		if err := o.FS.MkdirAll(tables, 0o700); err != nil {
			return diskError(err, "make "+tables)
		}
	default:
		if err := adoptStore(o, store, tables); err != nil {
			return err
		}
	}
	if err := o.FS.SyncDir(o.Dir); err != nil {
		return diskError(err, "write "+o.Dir)
	}
	return createLog(o.FS, logDir(o.Dir), logState{
		node: o.ID, hard: hardState{term: firstTerm, commit: 1}, compacted: logPosition{index: 1, term: firstTerm},
		tablesID: firstTablesID, confIndex: 1, conf: &pb.ConfState{Voters: []uint64{uint64(o.ID)}},
	})
}

// adoptStore flushes a pebble engine's WAL into its tables and renames its directory.
func adoptStore(o *Options, store, tables string) error {
	if _, err := o.FS.Stat(store); err != nil {
		return diskError(err, "open "+store)
	}
	t, _, err := pebble.OpenTables(pebble.Options{Dir: store, Clock: o.Clock, Log: o.Log}, pebble.TablesOptions{Files: pebble.AdaptFS(o.FS)})
	if err != nil {
		return err
	}
	err = errors.Join(t.Flush(context.Background()), t.Close())
	if err == nil {
		err = diskError(o.FS.Rename(store, tables), "move "+store)
	}
	if err == nil {
		err = diskError(o.FS.SyncDir(path.Dir(store)), "move "+store)
	}
	return err
}

func logDir(dir string) string { return path.Join(dir, "log") }

// lockDir creates and locks the node's directory. It returns fsapi.Busy if another process has the lock.
func lockDir(o *Options) (unlock func() error, err error) {
	for _, dir := range []string{o.Dir, logDir(o.Dir)} {
		if err := osfs.MkdirSynced(o.FS, dir, 0o700); err != nil {
			return nil, diskError(err, "make "+dir)
		}
	}
	lock, err := o.FS.Lock(path.Join(o.Dir, "lock"))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fsapi.Errorf(fsapi.Busy, "kv: %s is in use by another process", o.Dir)
	}
	if err != nil {
		return nil, diskError(err, "lock "+o.Dir)
	}
	return func() error { return diskError(lock.Close(), "unlock "+o.Dir) }, nil
}

// Open starts a node. A node with an empty directory stays idle until a leader adds it as a learner.
func Open(o Options) (*Node, error) {
	if err := o.setDefaults(); err != nil {
		return nil, err
	}
	unlock, err := lockDir(&o)
	if err != nil {
		return nil, err
	}
	o.sizeForDisk()
	n := &Node{opts: o, unlockDir: unlock, inbox: inbox{maxBytes: o.BufferBytes, wake: make(chan struct{}, 1)}}
	n.ctx, n.stop = context.WithCancel(context.Background())
	ended, end := context.WithCancel(context.Background())
	end()
	n.cancelledCtx = ended
	if err := n.start(); err != nil {
		return nil, errors.Join(err, n.closeFiles())
	}
	return n, nil
}

func (n *Node) start() (err error) {
	// 1. Open the log, which names the current tables.
	dir := logDir(n.opts.Dir)
	n.log, err = openLog(n.opts.FS, dir)
	if fsapi.KindOf(err) == fsapi.NotExist && n.opts.MustExist {
		return fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log of %s is gone", n.opts.Dir)
	}
	if fsapi.KindOf(err) == fsapi.NotExist {
		if err = n.createEmptyLog(); err == nil {
			n.log, err = openLog(n.opts.FS, dir)
		}
	}
	if err != nil {
		return err
	}
	n.log.rotateBytes, n.log.cacheLimit = n.opts.rotateBytes, n.opts.BufferBytes/4
	s := n.log.durableState()
	if s.node != n.opts.ID {
		return fsapi.Errorf(fsapi.Invalid, "kv: %s belongs to node %d, not %d", n.opts.Dir, s.node, n.opts.ID)
	}
	if err := n.removeLeftovers(s.tablesID); err != nil {
		return err
	}
	// 2. Open the tables.
	if n.replica, err = openReplica(n, s); err != nil {
		return err
	}
	n.compactor, n.fetcher = newLogCompactor(n), newSnapshotFetcher(n)
	// 3. Start Raft.
	if n.loop, err = newLoop(n); err != nil {
		return err
	}
	for _, f := range []func(context.Context){n.loop.run, n.loop.runWatchdog, n.replica.run, n.compactor.run, n.fetcher.run} {
		n.goroutines.Go(func() { f(n.ctx) })
	}
	return nil
}

// createEmptyLog initializes a node that is not yet a member. It returns fsapi.Corrupt if tables already exist.
func (n *Node) createEmptyLog() error {
	names, err := n.opts.FS.ReadDir(n.opts.Dir)
	if err != nil {
		return diskError(err, "list "+n.opts.Dir)
	}
	for _, name := range names {
		if ok, _ := path.Match("tables-*", name); !ok {
			continue
		}
		if files, err := n.opts.FS.ReadDir(path.Join(n.opts.Dir, name)); err != nil || len(files) > 0 {
			return fsapi.Errorf(fsapi.Corrupt, "kv: %s holds tables but no log: repeat a Bootstrap that was interrupted; otherwise the log is lost, and the node must join again under a new number", n.opts.Dir)
		}
	}
	tables := tablesDir(n.opts.Dir, firstTablesID)
	if err := osfs.MkdirSynced(n.opts.FS, tables, 0o700); err != nil {
		return diskError(err, "make "+tables)
	}
	return createLog(n.opts.FS, logDir(n.opts.Dir), logState{node: n.opts.ID, tablesID: firstTablesID, conf: &pb.ConfState{}})
}

// removeLeftovers removes an earlier process's checkpoints and obsolete tables. It keeps partial downloads.
func (n *Node) removeLeftovers(tables uint64) error {
	names, err := n.opts.FS.ReadDir(n.opts.Dir)
	if err != nil {
		return diskError(err, "list "+n.opts.Dir)
	}
	keep := path.Base(tablesDir("", tables))
	for _, name := range names {
		if ok, _ := path.Match("tables-*", name); ok && name != keep || name == checkpointsName {
			if err := n.opts.FS.RemoveAll(path.Join(n.opts.Dir, name)); err != nil {
				return diskError(err, "remove "+name)
			}
		}
	}
	return nil
}

// Receive queues a message from another node's Transport without blocking. sender reports whether the connection is
// authenticated as the node that the message names as its source.
func (n *Node) Receive(sender func(from NodeID) bool, data []byte) error {
	m, err := decodeMessage(data, sender, n.opts.ID)
	if err != nil {
		return err
	}
	n.inbox.receive(m, len(data))
	return nil
}

// ReportUnreachable reports that messages to a node are being lost.
func (n *Node) ReportUnreachable(id NodeID) {
	n.inbox.call(func() { n.loop.raw.ReportUnreachable(uint64(id)) })
}

// Follower returns a read-only engine of the committed state, which may lag. Its reads fail with fsapi.Busy while this
// node leads. It closes with the node.
func (n *Node) Follower() *kv.Follower { return n.replica.follower }

// AwaitApplied blocks until Follower has a batch. It returns fsapi.Interrupted if ctx ends first.
func (n *Node) AwaitApplied(ctx context.Context, seq kv.Seq) error {
	return n.awaitCondition(ctx, "for the log", func() (bool, error) { return n.replica.follower.LastSeq() >= seq, nil })
}

// AwaitLeadership blocks until this node leads, and returns the term's engine, which all callers share. Closing the engine ends the term.
func (n *Node) AwaitLeadership(ctx context.Context) (*Leader, error) {
	var leader *Leader
	err := n.awaitChange(ctx, "to lead", func() <-chan time.Time { return nil }, func() (bool, error) {
		leader = n.leader.Load()
		return leader != nil && leader.term.failure() == nil, nil
	})
	return leader, err
}

// awaitCondition calls done after every change and every heartbeat, until it returns true or an error.
func (n *Node) awaitCondition(ctx context.Context, what string, done func() (bool, error)) error {
	return n.awaitChange(ctx, what, func() <-chan time.Time { return n.opts.Clock.After(n.opts.Heartbeat) }, done)
}

// awaitChange is awaitCondition with the timers of poll in place of heartbeats.
func (n *Node) awaitChange(ctx context.Context, what string, poll func() <-chan time.Time, done func() (bool, error)) error {
	for {
		changed := n.changed.Next()
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-poll():
		case <-n.ctx.Done():
			return fsapi.Errorf(fsapi.Closed, "kv: node %d is closed", n.opts.ID)
		case <-ctx.Done():
			return fsapi.Errorf(fsapi.Interrupted, "kv: node %d waits %s: %w", n.opts.ID, what, context.Cause(ctx))
		}
	}
}

// resign ends t locally, and wakes the replica to roll back and the loop to step down.
func (n *Node) resign(t *leaderTerm, why error) {
	t.end(why)
	n.replica.updateAndWake(func(*replica) {})
	n.inbox.call(func() {})
}

// Close stops the node and waits for open readers. Close the Leader first to make its batches durable; afterwards it
// fails with fsapi.Fenced.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		n.stop()
		n.goroutines.Wait()
		if leader := n.leader.Load(); leader != nil {
			leader.term.end(fsapi.Errorf(fsapi.Closed, "kv: node %d is closed", n.opts.ID))
		}
		n.closeErr = n.closeFiles()
	})
	return n.closeErr
}

// closeFiles closes the tables and the log, if open, and unlocks the directory.
func (n *Node) closeFiles() error {
	n.stop()
	var errs []error
	if n.replica != nil {
		if n.replica.leaderStore != nil {
			n.replica.leaderStore.stop()
		}
		errs = append(errs, n.replica.follower.Close())
	}
	if n.log != nil {
		n.log.close()
	}
	return errors.Join(append(errs, n.unlockDir())...)
}

// Scrub verifies this node's tables, as kv.Engine.Scrub does, and then its log, which it repairs. Damage to the tables appears in
// Status.Failure and makes a leader step down. It returns fsapi.Closed if a snapshot replaces the tables meanwhile.
func (n *Node) Scrub(ctx context.Context) error {
	if err := n.replica.currentTables().Scrub(ctx); err != nil {
		return err
	}
	return n.scrubLog(ctx)
}

// Scrub implements kv.Engine.
func (l *Leader) Scrub(ctx context.Context) error { return l.node.Scrub(ctx) }
