package raft

import (
	"context"
	"io"
	"path"
	"strconv"
	"sync"
	"time"

	etcd "go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// logCompactor truncates the log, and creates checkpoints for followers that need truncated entries. It drops only
// entries that are flushed to the tables, and retains those after a checkpoint until that checkpoint expires.
type logCompactor struct {
	node *Node
	wake chan struct{}

	mu               sync.Mutex
	checkpointWanted bool          // guarded by mu
	checkpoints      []*checkpoint // oldest first; guarded by mu
}

// checkpoint is a directory of hard links to the tables, for other nodes to download. It contains at least the entries
// up to pos.
type checkpoint struct {
	id        uint64
	dir       string
	pos       logPosition
	conf      *pb.ConfState // as of pos
	files     []offeredFile
	lastUsed  time.Time // guarded by logCompactor.mu
	openFiles int       // guarded by logCompactor.mu
}

// checkpointsName is the parent directory of all checkpoints.
const checkpointsName = "checkpoints"

// checkpointIdleTimeouts is the lifetime of an unused checkpoint, in election timeouts. The leader repeats its offer once per
// timeout, and a follower retries a download for maxFetchAttempts of them.
const checkpointIdleTimeouts = maxFetchAttempts + 5

func newLogCompactor(n *Node) *logCompactor {
	return &logCompactor{node: n, wake: make(chan struct{}, 1)}
}

// snapshot returns an offer of the newest checkpoint if it includes the configuration change at confIndex. Otherwise it
// requests a new one in the background. It runs on the loop.
func (k *logCompactor) snapshot(confIndex uint64) (*pb.Snapshot, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if n := len(k.checkpoints); n > 0 && k.checkpoints[n-1].pos.index >= confIndex {
		c := k.checkpoints[n-1]
		c.lastUsed = k.node.opts.Clock.Now()
		o := snapshotOffer{node: k.node.opts.ID, id: c.id, files: c.files}
		return &pb.Snapshot{Data: o.encode(), Metadata: &pb.SnapshotMetadata{ConfState: c.conf, Index: new(c.pos.index), Term: new(c.pos.term)}}, nil
	}
	k.checkpointWanted = true
	chans.Wake(k.wake)
	return nil, etcd.ErrSnapshotTemporarilyUnavailable
}

// run creates and expires checkpoints and truncates the log until ctx ends.
func (k *logCompactor) run(ctx context.Context) {
	failing := false
	for ctx.Err() == nil {
		k.mu.Lock()
		wanted := k.checkpointWanted
		k.checkpointWanted = false
		k.mu.Unlock()
		var err error
		if wanted {
			err = k.createCheckpoint(ctx)
		}
		if err == nil && k.node.log.size() > 2*k.node.opts.LogBytes {
			err = k.truncateLog(ctx)
		}
		if err != nil && ctx.Err() == nil && !failing {
			k.node.opts.Log.Warn("metadata: cannot truncate the log or write a checkpoint; retrying", "dir", k.node.opts.Dir, "err", err)
		}
		failing = err != nil
		k.removeIdleCheckpoints()
		select {
		case <-ctx.Done():
		case <-k.wake:
		case <-k.node.opts.Clock.After(k.node.opts.electionTimeout()):
		}
	}
}

// flushTables flushes the memtables and returns an index up to which all entries are on disk.
func (k *logCompactor) flushTables(ctx context.Context) (index uint64, err error) {
	index = k.node.replica.applied.Load()
	return index, k.node.replica.currentTables().Flush(ctx)
}

func (k *logCompactor) createCheckpoint(ctx context.Context) error {
	index, err := k.flushTables(ctx)
	if err != nil {
		return err
	}
	c := &checkpoint{id: uint64(1 + firstTablesID + k.node.opts.Rand(1<<62)), pos: logPosition{index: index}, lastUsed: k.node.opts.Clock.Now()}
	s, err := queryLoop(ctx, k.node, func() (logState, error) { return k.node.loop.state, nil })
	if err != nil || s.confIndex > index { // a configuration change is not applied yet; Raft will ask again
		return err
	}
	c.conf = s.conf
	if c.pos.term, err = k.node.log.Term(index); err != nil {
		return nil // a snapshot from another node has replaced the log
	}
	c.dir = path.Join(k.node.opts.Dir, checkpointsName, strconv.FormatUint(c.id, 16))
	if err := k.linkTables(c); err != nil {
		_ = k.node.opts.FS.RemoveAll(c.dir) // the next start removes any leftovers
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.checkpoints = append(k.checkpoints, c)
	return nil
}

// linkTables creates the checkpoint's directory and records its files.
func (k *logCompactor) linkTables(c *checkpoint) error {
	fsys := k.node.opts.FS
	if err := fsys.MkdirAll(path.Dir(c.dir), 0o700); err != nil {
		return diskError(err, "make "+path.Dir(c.dir))
	}
	if err := k.node.replica.currentTables().Checkpoint(c.dir); err != nil {
		return err
	}
	names, err := fsys.ReadDir(c.dir)
	if err != nil {
		return diskError(err, "list "+c.dir)
	}
	for _, name := range names {
		st, err := fsys.Stat(path.Join(c.dir, name))
		if err != nil {
			return diskError(err, "list "+c.dir)
		}
		c.files = append(c.files, offeredFile{name: name, size: st.Size()})
	}
	return nil
}

// truncateLog drops flushed entries, except for the newest LogBytes and those after any checkpoint.
func (k *logCompactor) truncateLog(ctx context.Context) error {
	index, err := k.flushTables(ctx)
	if err != nil {
		return err
	}
	index = k.node.log.indexRetaining(index, k.node.opts.LogBytes)
	k.mu.Lock()
	for _, c := range k.checkpoints {
		index = min(index, c.pos.index)
	}
	k.mu.Unlock()
	return k.node.runOnLoop(ctx, func() error { return k.node.loop.truncateLog(index) })
}

func (k *logCompactor) removeIdleCheckpoints() {
	now := k.node.opts.Clock.Now()
	k.mu.Lock()
	var old, rest []*checkpoint
	for _, c := range k.checkpoints {
		if c.openFiles == 0 && now.Sub(c.lastUsed) > checkpointIdleTimeouts*k.node.opts.electionTimeout() {
			old = append(old, c)
		} else {
			rest = append(rest, c)
		}
	}
	k.checkpoints = rest
	k.mu.Unlock()
	for _, c := range old {
		if err := k.node.opts.FS.RemoveAll(c.dir); err != nil {
			k.node.opts.Log.Warn("metadata: a checkpoint is left until the next start", "dir", c.dir, "err", err)
		}
	}
}

// pinCheckpoint returns the checkpoint that contains f, and f's size. The checkpoint cannot expire until unpinCheckpoint.
func (k *logCompactor) pinCheckpoint(f CheckpointFile) (c *checkpoint, size int64, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range k.checkpoints {
		for _, o := range c.files {
			if c.id == f.Checkpoint && o.name == f.Name {
				c.openFiles++
				return c, o.size, true
			}
		}
	}
	return nil, 0, false
}

func (k *logCompactor) unpinCheckpoint(c *checkpoint) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c.openFiles--
	c.lastUsed = k.node.opts.Clock.Now()
}

// ReadFile serves Transport.Fetch: it opens a checkpoint file for reading from offset. The caller must close the
// result. It returns fsapi.NotExist if the checkpoint has expired.
func (n *Node) ReadFile(f CheckpointFile, offset int64) (io.ReadCloser, error) {
	c, size, ok := n.compactor.pinCheckpoint(f)
	if !ok {
		return nil, fsapi.Errorf(fsapi.NotExist, "kv: node %d has no file %q of checkpoint %x", n.opts.ID, f.Name, f.Checkpoint)
	}
	if offset < 0 || offset > size {
		n.compactor.unpinCheckpoint(c)
		return nil, fsapi.Errorf(fsapi.Invalid, "kv: file %q has no byte %d", f.Name, offset)
	}
	file, err := n.opts.FS.OpenFile(path.Join(c.dir, f.Name), 0, 0)
	if err != nil {
		n.compactor.unpinCheckpoint(c)
		return nil, diskError(err, "read "+f.Name)
	}
	return &pinnedFile{Reader: io.NewSectionReader(file, offset, size-offset), file: file, release: func() { n.compactor.unpinCheckpoint(c) }}, nil
}

// pinnedFile is an open file that pins its checkpoint.
type pinnedFile struct {
	io.Reader
	file    osfs.File
	once    sync.Once
	release func()
}

// Close implements io.Closer.
func (f *pinnedFile) Close() (err error) {
	f.once.Do(func() {
		err = f.file.Close()
		f.release()
	})
	return err
}
