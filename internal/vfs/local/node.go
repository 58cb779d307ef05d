package local

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// node is a cached inode. An inode has at most one node, and every operation that changes the inode pins it until the
// result is installed, so a node is never older than the stored inode.
type node struct {
	ino        fsapi.Ino
	typ        fsapi.FileType
	firstIno   *atomic.Uint64 // points to volume.firstIno
	refs       atomic.Int32   // pins by operations, handles and the dirty queue; evictable at 0
	referenced atomic.Bool    // the reference bit of the clock algorithm

	// ns is the namespace lock. It is held exclusively to change a directory's entries or an inode's links and
	// attributes, and shared to keep them stable.
	ns sync.RWMutex
	// io is held shared by reads and writes, and exclusively by operations that replace or move the file's extents.
	io sync.RWMutex
	// syncMu lets one flushNode run at a time, so that concurrent fsyncs share a batch.
	syncMu fairMutex
	// flushMu is held while dirty data is added to a flush batch.
	flushMu fairMutex

	mu            sync.RWMutex
	in            meta.Inode // the stored inode, overlaid with unflushed fields
	seq           kv.Seq     // of the transaction that stored in; orders installs
	committedSize int64      // the size in the metadata
	storedChange  uint64     // the data of all writes up to this change counter is committed
	writtenBytes  int64      // running total
	closedBytes   int64      // writtenBytes at the last close that succeeded
	dirtyAttrs    attrMask   // dirty fields of in that no flush has taken yet
	opens         int32      // handles
	writers       int32      // handles for writing, and calls that write without one
	handles       openCount  // open handles, for share reservations and delegations
	gone          bool       // deleted from the metadata
	lastWriteDoor string     // of the last write
	queued        bool       // on the dirty queue, or taken off it by a flusher that has not looked at the node yet
	queuedAt      time.Time
	lastWrite     time.Time
	flushErr      *writebackError // write-back errors; nil: none yet
	data          *dirtyData      // nil where nothing is dirty; regular files only
	staged        []stagedWrite   // writes whose bytes are on another machine (see staged.go)
	flushes       []*inodeFlush   // in progress, oldest first
	openBatch     *flushBatch     // the batch that still accepts data; changed under flushMu too
	lastBatch     *flushBatch     // launched before openBatch; guarded by flushMu alone
	prevBatch     *flushBatch     // launched before lastBatch; guarded by flushMu alone
	streaming     bool            // on the queue of sequentially written files
	// replayable tracks the writes that a session would replay after a failover (see sessions.go); nil: none.
	replayable    *replayableWrites
	stableReaders []*stableFile // handles opened with vfs.OpenStable
	extents       extentCache   // stored extents
	tail          fileTail
	acl           *aclPair             // nil: not loaded
	policy        *effectivePolicy     // cached; invalid if nil or of an older generation
	quota         *quotaLimit          // cached like policy
	prevParent    fsapi.Ino            // the previous in.Parent; an orphan counts towards its quota
	entries       map[string]fsapi.Ino // cached directory entries
	// entriesCompleteAt is the value of in.Change at which entries was complete; 0: never.
	entriesCompleteAt uint64
	// The transactions after grownFrom, up to grownTo, have only added entries to the directory.
	grownFrom, grownTo kv.Seq

	// These serve the intent log, and are guarded by mu.
	committedChange  uint64
	committedContent fsapi.ContentVersion
	closedContent    fsapi.ContentVersion // at the last close on this server
	mayBeLogged      bool                 // it has been closed here without a sync, or has been in the log

	zone atomic.Pointer[dirZone] // cached versioning state of this directory, or of a file's parent; may be nil
	// versionSeq counts the puts, renames and restores that have made the file a new S3 version (see versionGuard). It
	// changes under io and ns.
	versionSeq atomic.Uint64
	midSave    atomic.Bool // a mount has begun a save, and preserved the previous one (see versionsave.go)
	// regrowTo is the size up to which a save that began with a truncation may fill twice each quota. Kept versions may
	// have taken the space of the old content, and a save must not fail halfway for that. It ends with a change of
	// directory or owner, and after regrowPause.
	regrowTo atomic.Int64

	claims     atomic.Pointer[claimState] // nil: no client of NFSv4 has used the file; set once, under mu
	activeUses atomic.Int32               // calls between beginUse and endUse, which prevent a new delegation

	entryCount atomic.Int32 // len(entries), readable without mu at eviction
	// noCapability caches that the file has no CapabilityXattr. It changes under ns.
	noCapability atomic.Bool
	inDirtySet   atomic.Bool
	// expectSyncUntil is in seconds since 1970: see smallwriter.go.
	expectSyncUntil atomic.Int64

	next *node // in the dirty queue; guarded by its mutex
}

// attr returns the attributes as stat(2) reports them.
func (n *node) attr() fsapi.Attr {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.attrLocked()
}

func (n *node) attrLocked() fsapi.Attr {
	a := n.in.Attr
	if n.data != nil || len(n.staged) > 0 {
		a.Used = n.usedLocked()
	}
	return a
}

// usedLocked estimates the allocated bytes of a dirty file. It assumes that no dirty byte overwrites a stored one, up
// to the file's size.
func (n *node) usedLocked() int64 {
	stored := min(n.in.Used, n.truncatedAt())
	return max(stored, min(stored+n.dirtyBytesLocked(), n.in.Size))
}

// dirtyBytesLocked returns the buffered and staged bytes that are not committed yet. REQUIRES n.mu.
func (n *node) dirtyBytesLocked() (sum int64) {
	if n.data != nil {
		sum = n.data.bufferedBytes
	}
	for i := range n.staged {
		sum += n.staged[i].N
	}
	return sum
}

// loadForUpdate reads the node's inode in a transaction that will change it, and advances its change counter past that
// of unflushed changes.
func (n *node) loadForUpdate(tx *meta.Tx) (*meta.Inode, error) {
	in, err := n.loadStored(tx)
	if err != nil {
		return nil, err
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	in.Change = max(in.Change, n.in.Change, n.counterFloor())
	return in, nil
}

// loadStored reads the node's inode in a transaction.
func (n *node) loadStored(tx *meta.Tx) (*meta.Inode, error) {
	n.mu.RLock()
	tx.HintLocation(&n.in)
	n.mu.RUnlock()
	return tx.Inode(n.ino)
}

// install updates the node with the inode that a mutation has committed, unless a later commit is installed already.
func (n *node) install(in *meta.Inode, seq kv.Seq) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.installLocked(in, seq)
}

func (n *node) installLocked(in *meta.Inode, seq kv.Seq) { n.mergeCommittedLocked(in, seq, true) }

// mergeCommittedLocked adopts a committed inode but keeps the unflushed fields. changed is true for a mutation and
// false for a flush. REQUIRES n.mu.
func (n *node) mergeCommittedLocked(in *meta.Inode, seq kv.Seq, changed bool) {
	if seq <= n.seq {
		return
	}
	if in.Parent != n.in.Parent { // also when the primary hard link was removed
		n.quota, n.prevParent = nil, n.in.Parent
	}
	if in.Parent != n.in.Parent || in.Uid != n.in.Uid || in.Gid != n.in.Gid {
		n.regrowTo.Store(0)
	}
	newer := n.in.Attr
	n.setCommittedLocked(in)
	n.seq = seq
	overlayAttrs(&n.in.Attr, &newer, n.unflushedFields())
	n.in.Change = newer.Change
	n.mergeCounterLocked(in.Change, changed)
}

// setCommittedLocked replaces the cached inode by a stored one. REQUIRES n.mu.
func (n *node) setCommittedLocked(in *meta.Inode) {
	n.in, n.committedSize, n.committedChange, n.committedContent = *in, in.Size, in.Change, in.ContentVersion()
}

// unflushedFields returns the fields that are newer in memory than in the metadata. REQUIRES n.mu.
func (n *node) unflushedFields() attrMask {
	f := n.dirtyAttrs
	for _, l := range n.flushes {
		f |= l.attrMask
	}
	return f
}

// truncatedAt returns the lowest offset of an uncommitted truncation. Readers ignore stored extents from there on.
// REQUIRES n.mu.
func (n *node) truncatedAt() int64 {
	m := int64(noTruncate)
	if n.data != nil {
		m = n.data.truncateAt
	}
	for _, l := range n.flushes {
		m = min(m, l.truncateAt)
	}
	return m
}

// storedSize returns the size in the metadata.
func (n *node) storedSize() int64 {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.committedSize
}

// dirtyLocked reports whether a flush would find something to do. REQUIRES
// n.mu.
func (n *node) dirtyLocked() bool {
	return n.dirtyAttrs != 0 || n.openBatch != nil || n.hasDirtyDataLocked()
}

// hasDirtyDataLocked reports whether there is buffered or staged data that no flush has taken. REQUIRES n.mu.
func (n *node) hasDirtyDataLocked() bool { return n.hasUnflushedStaged() || n.hasBufferedData() }

// hasBufferedData reports whether this process buffers data or a truncation that no flush has taken. REQUIRES n.mu.
func (n *node) hasBufferedData() bool {
	return n.data != nil && (n.data.unflushedBytes > 0 || n.data.truncateAt != noTruncate)
}

// onlyStaged reports whether all of n's dirty data is staged on other machines.
func (n *node) onlyStaged() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.hasUnflushedStaged() && n.openBatch == nil && !n.hasBufferedData()
}

// nodeCache is the sharded inode cache. It evicts unpinned nodes beyond its limit. Safe for concurrent use.
type nodeCache struct {
	names    *namespace
	perShard int
	// evictions counts removed nodes. If it grows during the read of an inode, the result may be outdated and is not cached.
	evictions atomic.Uint64
	shards    [cacheShards]cacheShard
}

const cacheShards = 32

type cacheShard struct {
	mu    sync.RWMutex
	nodes map[fsapi.Ino]*node
	loads map[fsapi.Ino]*inodeLoad
	// evictedSeq is the highest node.seq that was evicted. An inode that was committed before may have changed since.
	evictedSeq kv.Seq
}

// inodeLoad is a read of an inode in progress, which concurrent callers share.
type inodeLoad struct {
	done chan struct{}
	n    *node
	err  error
}

func newNodeCache(fs *namespace, limit int) *nodeCache {
	t := &nodeCache{names: fs, perShard: max(limit/cacheShards, 8)}
	for i := range t.shards {
		t.shards[i].nodes = map[fsapi.Ino]*node{}
		t.shards[i].loads = map[fsapi.Ino]*inodeLoad{}
	}
	return t
}

func (c *nodeCache) shardOf(ino fsapi.Ino) *cacheShard {
	return &c.shards[(uint64(ino)*0x9E3779B97F4A7C15)>>59]
}

// pinCached returns the pinned node of an inode, or nil if it is not cached.
func (c *nodeCache) pinCached(ino fsapi.Ino) *node {
	shard := c.shardOf(ino)
	shard.mu.RLock()
	defer shard.mu.RUnlock()
	n := shard.nodes[ino]
	if n != nil {
		n.pin()
	}
	return n
}

func (n *node) pin() {
	n.refs.Add(1)
	if !n.referenced.Load() {
		n.referenced.Store(true)
	}
}

func (n *node) unpin() { n.refs.Add(-1) }

// pinOrLoad returns the pinned node of an inode, which it reads on a cache miss.
func (c *nodeCache) pinOrLoad(ctx context.Context, ino fsapi.Ino) (*node, error) {
	if n := c.pinCached(ino); n != nil {
		return n, nil
	}
	shard := c.shardOf(ino)
	shard.mu.Lock()
	if n := shard.nodes[ino]; n != nil {
		n.pin()
		shard.mu.Unlock()
		return n, nil
	}
	if l := shard.loads[ino]; l != nil {
		shard.mu.Unlock()
		return c.awaitLoad(ctx, ino, l)
	}
	l := &inodeLoad{done: make(chan struct{})}
	shard.loads[ino] = l
	shard.mu.Unlock()
	c.loadInode(ctx, shard, ino, l)
	return l.n, l.err
}

// loadInode reads an inode and caches it. It reads again after any eviction, because the evicted node may have carried
// a newer change of this inode.
func (c *nodeCache) loadInode(ctx context.Context, shard *cacheShard, ino fsapi.Ino, l *inodeLoad) {
	for {
		epoch := c.evictions.Load()
		seq := c.names.o.Meta.LastSeq() // covers the nodes evicted before epoch; the read below sees all up to it
		var in *meta.Inode
		l.err = c.names.view(ctx, func(tx *meta.Tx) (err error) {
			if in, err = tx.Inode(ino); err == nil {
				seq = tx.LastWrite(in, seq) // so that AwaitDurable does not wait for changes of other inodes
			}
			return err
		})
		if l.err == nil && in.Flags&meta.Orphan != 0 && !c.names.reclaiming.Load() {
			l.err = errGone(ino) // an orphan that is still open would be cached
		}
		shard.mu.Lock()
		if l.err == nil {
			if l.n = shard.nodes[ino]; l.n != nil {
				l.n.pin()
			} else if c.evictions.Load() != epoch {
				shard.mu.Unlock()
				continue
			} else {
				l.n = c.addLocked(shard, in, seq)
			}
		}
		delete(shard.loads, ino)
		close(l.done)
		shard.mu.Unlock()
		return
	}
}

// awaitLoad waits for another caller's load, and retries if that failed only because its context ended.
func (c *nodeCache) awaitLoad(ctx context.Context, ino fsapi.Ino, l *inodeLoad) (*node, error) {
	select {
	case <-l.done:
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "read inode")
	}
	if l.err != nil {
		if k := fsapi.KindOf(l.err); k != fsapi.Interrupted && k != fsapi.TimedOut {
			return nil, l.err
		}
	}
	return c.pinOrLoad(ctx, ino)
}

func (c *nodeCache) addLocked(shard *cacheShard, in *meta.Inode, seq kv.Seq) *node {
	n := &node{ino: in.Ino, typ: in.Type, firstIno: &c.names.firstIno, seq: seq}
	n.setCommittedLocked(in)
	n.pin()
	shard.nodes[in.Ino] = n
	if len(shard.nodes) > c.perShard {
		c.evictLocked(shard)
	}
	return n
}

// evictLocked evicts a few unpinned nodes by the clock algorithm. The map's random iteration order serves as the hand.
func (c *nodeCache) evictLocked(shard *cacheShard) {
	visited := 0
	for _, n := range shard.nodes {
		if n.refs.Load() == 0 {
			if !n.referenced.Load() {
				c.dropLocked(shard, n)
				if len(shard.nodes) <= c.perShard {
					return
				}
			}
			n.referenced.Store(false)
		}
		if visited++; visited >= 16 {
			return
		}
	}
}

// dropLocked evicts an unpinned node. REQUIRES shard.mu.
func (c *nodeCache) dropLocked(shard *cacheShard, n *node) {
	delete(shard.nodes, n.ino)
	shard.evictedSeq = max(shard.evictedSeq, n.seq)
	c.countEviction(n)
}

func (c *nodeCache) evictIfUnpinned(n *node) {
	shard := c.shardOf(n.ino)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if shard.nodes[n.ino] == n && n.refs.Load() == 0 {
		c.dropLocked(shard, n)
	}
}

func (c *nodeCache) countEviction(n *node) {
	c.evictions.Add(1)
	c.names.dirty.remove(n)
	c.names.cachedEntries.Add(-int64(n.entryCount.Swap(0)))
}

// entriesCompleteLocked reports whether all entries of the directory are cached. REQUIRES n.mu.
func (n *node) entriesCompleteLocked() bool {
	return n.entries != nil && n.entriesCompleteAt != 0 && n.entriesCompleteAt == n.in.Change
}

func (n *node) isDir() bool { return n.typ == fsapi.TypeDirectory }

// hasUncommittedData reports whether the file's content or size is newer than in the metadata.
func (n *node) hasUncommittedData() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.hasUncommittedDataLocked()
}

func (n *node) hasUncommittedDataLocked() bool {
	return n.dirtyAttrs&attrSize != 0 || len(n.staged) > 0 || n.data != nil && !n.data.isEmpty() || len(n.flushes) > 0
}

// addCommitted caches an inode that the caller has just committed, and returns its node pinned.
func (c *nodeCache) addCommitted(in *meta.Inode, seq kv.Seq) *node {
	shard := c.shardOf(in.Ino)
	shard.mu.Lock()
	if shard.evictedSeq > seq {
		shard.mu.Unlock()
		if n, err := c.pinOrLoad(c.names.ctx, in.Ino); err == nil { // else it is an orphan, or the metadata has failed
			return n
		}
		shard.mu.Lock()
	}
	n := shard.nodes[in.Ino]
	if n == nil {
		n = c.addLocked(shard, in, seq)
		shard.mu.Unlock()
		return n
	}
	n.pin()
	shard.mu.Unlock()
	n.install(in, seq)
	return n
}

// addLoaded caches an inode that the caller read after the eviction count was epoch, with seq from meta.Tx.LastWrite, and
// returns its node pinned. It returns nil if the inode may be outdated and must be read again.
func (c *nodeCache) addLoaded(in *meta.Inode, seq kv.Seq, epoch uint64) *node {
	shard := c.shardOf(in.Ino)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	n := shard.nodes[in.Ino]
	if n != nil {
		n.pin()
		return n
	}
	if c.evictions.Load() != epoch || shard.loads[in.Ino] != nil {
		return nil
	}
	return c.addLocked(shard, in, seq)
}

// remove takes the node of a deleted inode out of the cache. Existing pins stay usable.
func (c *nodeCache) remove(n *node) {
	shard := c.shardOf(n.ino)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if shard.nodes[n.ino] == n {
		delete(shard.nodes, n.ino)
		c.countEviction(n)
	}
}

func (c *nodeCache) evictUnpinned() {
	for i := range c.shards {
		shard := &c.shards[i]
		shard.mu.Lock()
		for _, n := range shard.nodes {
			if n.refs.Load() == 0 {
				c.dropLocked(shard, n)
			}
		}
		shard.mu.Unlock()
	}
}

// count returns the number of cached nodes.
func (c *nodeCache) count() int {
	total := 0
	for i := range c.shards {
		c.shards[i].mu.RLock()
		total += len(c.shards[i].nodes)
		c.shards[i].mu.RUnlock()
	}
	return total
}

// cachedAttr returns the attributes of a cached inode without pinning it.
func (c *nodeCache) cachedAttr(ino fsapi.Ino) (a fsapi.Attr, ok bool) {
	shard := c.shardOf(ino)
	shard.mu.RLock()
	n := shard.nodes[ino]
	shard.mu.RUnlock()
	if n == nil {
		return a, false
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.gone {
		return a, false
	}
	if !n.referenced.Load() {
		n.referenced.Store(true)
	}
	return n.attrLocked(), true
}

// forEach calls fn for every cached node, which is pinned during the call.
func (c *nodeCache) forEach(fn func(*node)) {
	for i := range c.shards {
		shard := &c.shards[i]
		shard.mu.RLock()
		ns := make([]*node, 0, len(shard.nodes))
		for _, n := range shard.nodes {
			n.refs.Add(1)
			ns = append(ns, n)
		}
		shard.mu.RUnlock()
		for _, n := range ns {
			fn(n)
			n.unpin()
		}
	}
}
