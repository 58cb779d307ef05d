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
	"github.com/strakefs/strake/internal/core/clock"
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
func (lc *logCompactor) snapshot(confIndex uint64) (*pb.Snapshot, error) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	if n := len(lc.checkpoints); n > 0 && lc.checkpoints[n-1].pos.index >= confIndex {
		c := lc.checkpoints[n-1]
		c.lastUsed = lc.node.opts.Clock.Now()
		o := snapshotOffer{node: lc.node.opts.ID, id: c.id, files: c.files}
		return &pb.Snapshot{Data: o.encode(), Metadata: &pb.SnapshotMetadata{ConfState: c.conf, Index: new(c.pos.index), Term: new(c.pos.term)}}, nil
	}
	lc.checkpointWanted = true
	chans.Wake(lc.wake)
	return nil, etcd.ErrSnapshotTemporarilyUnavailable
}

// run creates and expires checkpoints and truncates the log until ctx ends.
func (lc *logCompactor) run(ctx context.Context) {
	failing := false
	for ctx.Err() == nil {
		lc.mu.Lock()
		wanted := lc.checkpointWanted
		lc.checkpointWanted = false
		lc.mu.Unlock()
		var err error
		if wanted {
			err = lc.createCheckpoint(ctx)
		}
		if err == nil && (lc.node.log.size() > 2*lc.node.opts.LogBytes || lc.node.log.hasDamage()) {
			err = lc.truncateLog(ctx)
		}
		if err != nil && ctx.Err() == nil && !failing {
			lc.node.opts.Log.Warn("metadata: cannot truncate the log or write a checkpoint; retrying", "dir", lc.node.opts.Dir, "err", err)
		}
		failing = err != nil
		lc.removeIdleCheckpoints()
		select {
		case <-ctx.Done():
		case <-lc.wake:
		case <-clock.Aligned(lc.node.opts.Clock).After(lc.node.opts.electionTimeout()):
		}
	}
}

// flushTables flushes the memtables and returns an index up to which all entries are on disk.
func (lc *logCompactor) flushTables(ctx context.Context) (index uint64, err error) {
	index = lc.node.replica.applied.Load()
	return index, lc.node.replica.currentTables().Flush(ctx)
}

func (lc *logCompactor) createCheckpoint(ctx context.Context) error {
	index, err := lc.flushTables(ctx)
	if err != nil {
		return err
	}
	c := &checkpoint{id: uint64(1 + firstTablesID + lc.node.opts.Rand(1<<62)), pos: logPosition{index: index}, lastUsed: lc.node.opts.Clock.Now()}
	s, err := queryLoop(ctx, lc.node, func() (logState, error) { return lc.node.loop.state, nil })
	if err != nil || s.confIndex > index { // a configuration change is not applied yet; Raft will ask again
		return err
	}
	c.conf = s.conf
	if c.pos.term, err = lc.node.log.Term(index); err != nil {
		return nil // a snapshot from another node has replaced the log
	}
	c.dir = path.Join(lc.node.opts.Dir, checkpointsName, strconv.FormatUint(c.id, 16))
	if err := lc.linkTables(c); err != nil {
		_ = lc.node.opts.FS.RemoveAll(c.dir) // the next start removes any leftovers
		return err
	}
	lc.mu.Lock()
	defer lc.mu.Unlock()
	lc.checkpoints = append(lc.checkpoints, c)
	return nil
}

// linkTables creates the checkpoint's directory and records its files.
func (lc *logCompactor) linkTables(c *checkpoint) error {
	fsys := lc.node.opts.FS
	if err := fsys.MkdirAll(path.Dir(c.dir), 0o700); err != nil {
		return diskError(err, "make "+path.Dir(c.dir))
	}
	if err := lc.node.replica.currentTables().Checkpoint(c.dir); err != nil {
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

// truncateLog drops flushed entries, except for those after any checkpoint, and the newest LogBytes of an intact log.
func (lc *logCompactor) truncateLog(ctx context.Context) error {
	index, err := lc.flushTables(ctx)
	if err != nil {
		return err
	}
	if !lc.node.log.hasDamage() {
		index = lc.node.log.indexRetaining(index, lc.node.opts.LogBytes)
	}
	lc.mu.Lock()
	for _, c := range lc.checkpoints {
		index = min(index, c.pos.index)
	}
	lc.mu.Unlock()
	return lc.node.runOnLoop(ctx, func() error { return lc.node.loop.truncateLog(index) })
}

func (lc *logCompactor) removeIdleCheckpoints() {
	now := lc.node.opts.Clock.Now()
	lc.mu.Lock()
	var old, rest []*checkpoint
	for _, c := range lc.checkpoints {
		if c.openFiles == 0 && now.Sub(c.lastUsed) > checkpointIdleTimeouts*lc.node.opts.electionTimeout() {
			old = append(old, c)
		} else {
			rest = append(rest, c)
		}
	}
	lc.checkpoints = rest
	lc.mu.Unlock()
	for _, c := range old {
		if err := lc.node.opts.FS.RemoveAll(c.dir); err != nil {
			lc.node.opts.Log.Warn("metadata: a checkpoint is left until the next start", "dir", c.dir, "err", err)
		}
	}
}

// pinCheckpoint returns the checkpoint that contains f, and f's size. The checkpoint cannot expire until unpinCheckpoint.
func (lc *logCompactor) pinCheckpoint(f CheckpointFile) (c *checkpoint, size int64, ok bool) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	for _, c := range lc.checkpoints {
		for _, o := range c.files {
			if c.id == f.Checkpoint && o.name == f.Name {
				c.openFiles++
				return c, o.size, true
			}
		}
	}
	return nil, 0, false
}

func (lc *logCompactor) unpinCheckpoint(c *checkpoint) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	c.openFiles--
	c.lastUsed = lc.node.opts.Clock.Now()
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
