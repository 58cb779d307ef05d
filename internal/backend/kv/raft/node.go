package raft

import (
	"context"
	"errors"
	"path"
	"sync"
	"sync/atomic"
	"syscall"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Node is a member of a group.
type Node struct {
	o       Options
	lock    func() error
	log     *raftLog
	loop    *loop
	inbox   inbox
	replica *replica
	keeper  *keeper
	copier  *copier

	status  atomic.Pointer[Status]
	leader  atomic.Pointer[Leader] // of the newest term in which this node leads; nil: none yet
	changed signal                 // status, leader or what is applied

	stop   context.CancelFunc
	ctx    context.Context // ends when Close begins
	ended  context.Context // has ended always: for calls that must not wait
	work   sync.WaitGroup  // the node's goroutines
	closed sync.Once
	err    error // of Close
}

// firstTables is the number of the tables that a group begins with, firstTerm the term of
// the entry that stands for them.
const (
	firstTables = 1
	firstTerm   = 1
)

// Bootstrap begins a group of which the node is the only member: its directory gets a
// log. If store is not empty, it is the directory of a store of package pebble on the
// same file system. The node takes it over with all its data: it is moved. A Bootstrap
// that was interrupted may be repeated. fsapi.Exist: the node is a member already.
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
	tables := tablesDir(o.Dir, firstTables)
	_, err := o.FS.Stat(tables)
	switch {
	case err == nil: // an earlier call came that far
	case store == "":
		if err := o.FS.MkdirAll(tables, 0o700); err != nil {
			return diskError(err, "make "+tables)
		}
	default:
		if err := adopt(o, store, tables); err != nil {
			return err
		}
	}
	if err := o.FS.SyncDir(o.Dir); err != nil {
		return diskError(err, "write "+o.Dir)
	}
	return createLog(o.FS, logDir(o.Dir), state{
		node: o.ID, hard: hardState{term: firstTerm, commit: 1}, first: place{index: 1, term: firstTerm},
		tables: firstTables, confAt: 1, conf: &pb.ConfState{Voters: []uint64{uint64(o.ID)}},
	})
}

// adopt moves a store of package pebble. Opening it as tables writes what is in its log
// into them.
func adopt(o *Options, store, tables string) error {
	if _, err := o.FS.Stat(store); err != nil {
		return diskError(err, "open "+store)
	}
	t, _, err := pebble.OpenTables(pebble.Options{Dir: store, Clock: o.Clock, Log: o.Log}, pebble.TablesOptions{Files: pebble.Adapt(o.FS)})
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

// lockDir makes the directory the node's own.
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

// Open starts a node. One that has nothing waits until a leader has made it a learner.
func Open(o Options) (*Node, error) {
	if err := o.setDefaults(); err != nil {
		return nil, err
	}
	unlock, err := lockDir(&o)
	if err != nil {
		return nil, err
	}
	o.fit()
	n := &Node{o: o, lock: unlock, inbox: inbox{most: o.BufferBytes, wake: make(chan struct{}, 1)}}
	n.ctx, n.stop = context.WithCancel(context.Background())
	ended, end := context.WithCancel(context.Background())
	end()
	n.ended = ended
	if err := n.start(); err != nil {
		return nil, errors.Join(err, n.shut())
	}
	return n, nil
}

func (n *Node) start() (err error) {
	// 1. The log says which tables count.
	dir := logDir(n.o.Dir)
	n.log, err = openLog(n.o.FS, dir)
	if fsapi.KindOf(err) == fsapi.NotExist && n.o.Begun {
		return fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log of %s is gone", n.o.Dir)
	}
	if fsapi.KindOf(err) == fsapi.NotExist {
		if err = n.empty(); err == nil {
			n.log, err = openLog(n.o.FS, dir)
		}
	}
	if err != nil {
		return err
	}
	n.log.segment, n.log.cache = n.o.segment, n.o.BufferBytes/4
	s := n.log.current()
	if s.node != n.o.ID {
		return fsapi.Errorf(fsapi.Invalid, "kv: %s belongs to node %d, not %d", n.o.Dir, s.node, n.o.ID)
	}
	if err := n.sweep(s.tables); err != nil {
		return err
	}
	// 2. The tables, and what follows them in the log.
	if n.replica, err = openReplica(n, s); err != nil {
		return err
	}
	n.keeper, n.copier = newKeeper(n), newCopier(n)
	// 3. Raft itself.
	if n.loop, err = newLoop(n); err != nil {
		return err
	}
	for _, f := range []func(context.Context){n.loop.run, n.loop.guard, n.replica.run, n.keeper.run, n.copier.run} {
		n.work.Go(func() { f(n.ctx) })
	}
	return nil
}

// empty makes the log of a node that is no member yet.
func (n *Node) empty() error {
	names, err := n.o.FS.ReadDir(n.o.Dir)
	if err != nil {
		return diskError(err, "list "+n.o.Dir)
	}
	for _, name := range names {
		if ok, _ := path.Match("tables-*", name); !ok {
			continue
		}
		if files, err := n.o.FS.ReadDir(path.Join(n.o.Dir, name)); err != nil || len(files) > 0 {
			return fsapi.Errorf(fsapi.Corrupt, "kv: %s holds tables but no log: repeat a Bootstrap that was interrupted; otherwise the log is lost, and the node must join again under a new number", n.o.Dir)
		}
	}
	tables := tablesDir(n.o.Dir, firstTables)
	if err := osfs.MkdirSynced(n.o.FS, tables, 0o700); err != nil {
		return diskError(err, "make "+tables)
	}
	return createLog(n.o.FS, logDir(n.o.Dir), state{node: n.o.ID, tables: firstTables, conf: &pb.ConfState{}})
}

// sweep removes what an earlier process left: tables that do not count any more, and
// checkpoints. What was copied in part stays.
func (n *Node) sweep(tables uint64) error {
	names, err := n.o.FS.ReadDir(n.o.Dir)
	if err != nil {
		return diskError(err, "list "+n.o.Dir)
	}
	keep := path.Base(tablesDir("", tables))
	for _, name := range names {
		if ok, _ := path.Match("tables-*", name); ok && name != keep || name == checkpointsName {
			if err := n.o.FS.RemoveAll(path.Join(n.o.Dir, name)); err != nil {
				return diskError(err, "remove "+name)
			}
		}
	}
	return nil
}

// Receive takes a message that another node's transport was given to send. sender says
// whether the connection belongs to the node that the message says it is from. It does not
// wait.
func (n *Node) Receive(sender func(from NodeID) bool, data []byte) error {
	m, err := decodeMessage(data, sender, n.o.ID)
	if err != nil {
		return err
	}
	n.inbox.receive(m, len(data))
	return nil
}

// Unreachable says that messages to a node get lost.
func (n *Node) Unreachable(id NodeID) {
	n.inbox.call(func() { n.loop.raw.ReportUnreachable(uint64(id)) })
}

// Follower is a read-only engine of what is committed, as far as this node knows. While
// the node leads it refuses to read, with fsapi.Busy. It closes with the node.
func (n *Node) Follower() *kv.Follower { return n.replica.follower }

// Lead waits until this node leads and returns the engine of that term. Callers in one
// term get the same. An engine that is closed ends its term.
func (n *Node) Lead(ctx context.Context) (*Leader, error) {
	var h *Leader
	err := n.await(ctx, "to lead", func() (bool, error) {
		h = n.leader.Load()
		return h != nil && h.t.failure() == nil, nil
	})
	return h, err
}

// await returns when done says so. It looks after each change, and now and then.
func (n *Node) await(ctx context.Context, what string, done func() (bool, error)) error {
	for {
		changed := n.changed.next()
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-n.o.Clock.After(n.o.Heartbeat):
		case <-n.ctx.Done():
			return fsapi.Errorf(fsapi.Closed, "kv: node %d is closed", n.o.ID)
		case <-ctx.Done():
			return fsapi.Errorf(fsapi.Interrupted, "kv: node %d waits %s: %w", n.o.ID, what, context.Cause(ctx))
		}
	}
}

// resign ends a term before Raft does.
func (n *Node) resign(t *term, why error) {
	t.end(why)
	n.replica.want(func(*replica) {})
	n.inbox.call(func() {})
}

// Close stops the node. Its Leader fails with fsapi.Fenced: close that before, so that
// what it shows gets durable. Close waits for open readers.
func (n *Node) Close() error {
	n.closed.Do(func() {
		n.stop()
		n.work.Wait()
		if h := n.leader.Load(); h != nil {
			h.t.end(fsapi.Errorf(fsapi.Closed, "kv: node %d is closed", n.o.ID))
		}
		n.err = n.shut()
	})
	return n.err
}

// shut closes what is open.
func (n *Node) shut() error {
	n.stop()
	var errs []error
	if n.replica != nil {
		if n.replica.store != nil {
			n.replica.store.stop()
		}
		errs = append(errs, n.replica.follower.Close())
	}
	if n.log != nil {
		n.log.close()
	}
	return errors.Join(append(errs, n.lock())...)
}

// Scrub verifies this node's tables, as kv.Engine.Scrub does. Damage then shows in
// Status.Failure, and a leader steps down. fsapi.Closed: a snapshot has replaced the
// tables meanwhile. Concurrent.
func (n *Node) Scrub(ctx context.Context) error {
	n.replica.swap.RLock()
	tables := n.replica.tables
	n.replica.swap.RUnlock()
	return tables.Scrub(ctx)
}

// Scrub implements kv.Engine.
func (l *Leader) Scrub(ctx context.Context) error { return l.n.Scrub(ctx) }
