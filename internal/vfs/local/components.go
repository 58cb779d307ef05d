package local

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// This file declares the components of FS that implement caching, write-back, admission and reclamation. Each owns its
// state and points only at the components that it calls; none points back at FS.

// volume is the state that all components share.
type volume struct {
	o        Options
	vol      fsapi.VolumeID
	watchers vfs.Watchers
	stats    volumeCounters
	leases   dirLeases
	claims   claimTable
	dirty    dirtySet
	arrivals arrivalLog

	// gate is held shared by the transactions that change inodes, and exclusively to block them: for example while a
	// new quota's subtree is counted, or a directory moves (M3 in mutation.go).
	gate sync.RWMutex
	// firstIno is greater than all inode numbers allocated before this start; 0 if unknown.
	firstIno atomic.Uint64
	// reclaiming is set during the grace period after a start, while sessions may reopen their files.
	reclaiming     atomic.Bool
	frozen         atomic.Bool           // see Freeze
	frozenErr      atomic.Pointer[error] // returned for changes while frozen; nil: fsapi.ReadOnly
	servedSnapshot atomic.Uint32         // the snapshot that a replica serves instead of the live tree; 0: none

	ctx    context.Context // for write-back and workers; cancelled after the last flush
	cancel context.CancelFunc
	stop   chan struct{}  // closed by Close; stops all workers except the flushers
	tasks  sync.WaitGroup // flushers, workers and running flush batches
	closed atomic.Bool
}

// namespace caches inodes and directory entries.
type namespace struct {
	*volume
	nodes         *nodeCache
	cachedEntries atomic.Int64  // directory entries cached in all nodes
	mutations     sync.Pool     // of *mutation
	moveCount     atomic.Uint64 // see MoveCount
	cookies       cookieCache
	versionIndex  objectmeta.Index
}

// inheritance resolves and caches what an inode inherits from its ancestors: its storage policy and S3 versioning.
type inheritance struct {
	*volume
	names    *namespace
	policies policyCache
}

// writeback flushes dirty data to the drives and commits its metadata.
type writeback struct {
	*volume
	names        *namespace
	inherited    *inheritance
	budget       *Budget
	pages        pagePool
	queue        *flushQueue
	groupCommit  groupCommit
	offloads     offloadTable
	windows      closeWindows
	intents      intentLog
	lossRecords  lossRecords
	pathOf       func(fsapi.Ino) (string, error) // for the log
	fencedLogged atomic.Bool                     // the loss of leadership has been logged
}

// admission checks writes against quotas and free space before they are buffered.
type admission struct {
	*volume
	names     *namespace
	inherited *inheritance
	writeback *writeback
	reclaimer *reclaimer
	trimmer   *trashTrimmer
	quotas    quotaCache
	space     freeSpaceCache
	// commitMu serializes the mutations that bring data under a byte quota, and the batches that bring inodes under
	// any quota, because transactions read usage without conflict detection.
	commitMu sync.Mutex
}

// reclaimer frees the storage of removed files, expired trash and deleted snapshots.
type reclaimer struct {
	*volume
	names      *namespace
	writeback  *writeback
	wake       chan struct{} // capacity 1; wakes the janitor
	orphans    closedOrphans
	lingering  lingerQueue
	snapshotMu sync.Mutex // serializes the steps that free deleted snapshots, which would conflict

	surplusCopies   surplusCopies
	evictionRecords atomic.Int64 // written since their number was last limited
}

// initComponents connects the components of fs.
func (fs *FS) initComponents(o Options) {
	v := &fs.volume
	v.o, v.vol, v.stop = o, o.Volume, make(chan struct{})
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.claims.clock, v.claims.stop, v.claims.byOwner = o.Clock, v.stop, map[*claimOwner]map[fsapi.Ino]*node{}
	n := &fs.names
	n.volume, n.nodes = v, newNodeCache(n, o.CachedInodes)
	fs.inherited.volume, fs.inherited.names = v, &fs.names
	w := &fs.writeback
	w.volume, w.names, w.inherited, w.budget = v, &fs.names, &fs.inherited, o.Budget
	w.pages.budget, w.windows.v = o.Budget, v
	w.intents.volume, w.intents.nodes, w.intents.files = v, n.nodes, map[*node]loggedFile{}
	w.pathOf = func(ino fsapi.Ino) (string, error) { return vfs.PathOf(v.ctx, fs, ino) }
	w.queue = newFlushQueue(o.FlushAge, fs.now, o.Budget, &v.dirty)
	l := &fs.admission
	l.volume, l.names, l.inherited, l.writeback, l.reclaimer = v, &fs.names, &fs.inherited, w, &fs.reclaimer
	l.quotas.owners.Store(new(ownerQuotas))
	l.quotas.wakeCounter = make(chan struct{}, 1)
	c := &fs.reclaimer
	c.volume, c.names, c.writeback = v, &fs.names, w
	c.wake = make(chan struct{}, 1)
	t := &fs.trashTrimmer
	t.volume, t.reclaimer, t.restorer, l.trimmer = v, c, &fs.trashRestorer, t
	t.rooms, t.due, t.open = map[meta.TrashScope]*trashRoom{}, map[meta.TrashScope]bool{}, map[fsapi.Ino]trashCharge{}
	t.evicted = map[meta.TrashScope]evictionReport{}
	fs.disks.volume, fs.disks.locks, fs.disks.byIno = v, &fs.locks, map[fsapi.Ino]*diskEntry{}
	r := &fs.requests
	r.volume, r.names, r.start = v, n, v.now()
}
