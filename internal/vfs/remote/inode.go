package remote

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// inode is the state of a file that the FS must reclaim at a new server: its locks and its writes that are not durable.
// Invariant: overlapping writes are never in flight together, so replaying them by number gives the same content.
type inode struct {
	fs   *FS
	ino  fsapi.Ino
	refs int // open files and calls; guarded by FS.mu

	mu            sync.Mutex
	writeEnded    chans.Broadcast // notified when a write leaves inFlight
	nextSeq       uint64          // number of the next change; guarded by mu
	inFlight      []*pendingWrite // guarded by mu
	uncommitted   []*pendingWrite // acknowledged but not known to be durable, by number; guarded by mu
	token         []byte          // reopens the file for a replay; guarded by mu
	locks         lockSet
	noXattrsUntil time.Time // guarded by mu

	// The fields below are for the spool.
	btime      time.Time   // guarded by mu
	writer     *fsapi.Cred // of the last open for writing; nil: there was none; guarded by mu
	lastWriter uint32      // a thread; 0: unknown; guarded by mu
	reliesOn   []uint32    // processes under whose locks the writes were made; guarded by mu
	// The writes with numbers below these were followed by the loss of a lock, another client's write, or a reclaim.
	lockLostAt, sharedAt, resentAt uint64 // guarded by mu

	handedOver bool            // the spool changes the file after base; guarded by mu
	base       vfs.FileVersion // of the file before uncommitted; guarded by mu
	baseKnown  bool            // only the writes in uncommitted have changed the file since; guarded by mu
}

// noXattrsTTL is how long the absence of extended attributes is cached: the kernel's attribute timeout.
const noXattrsTTL = time.Second

func hasNoXattrs(fs *FS, ino fsapi.Ino) bool {
	i := findInode(fs, ino)
	if i == nil {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return fs.o.Clock.Now().Before(i.noXattrsUntil)
}

func (i *inode) setNoXattrs(none bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.noXattrsUntil = (time.Time{}); none {
		i.noXattrsUntil = i.fs.o.Clock.Now().Add(noXattrsTTL)
	}
}

// pendingWrite is a change of a file's data, size or times that may have to be replayed.
type pendingWrite struct {
	fsapi.WriteSeq
	off, end int64 // the range; up to math.MaxInt64 for an append, or a change of size or times
	// At most one of data, truncateTo and set is present.
	data       []byte
	truncateTo *int64
	set        *vfs.SetAttr
	cred       fsapi.Cred // of set
	byNineP    bool       // see ninep.go

	cacheSeq  uint64     // for cache.fill, from before the change
	wantLease bool       // the call requests a cache lease on the inode
	attr      fsapi.Attr // after the change; Ino is 0 where it is not known

	version vfs.FileVersion // of the file after the change
	began   time.Time       // by Options.Clock; AckedAt is by the server's
}

// newSize returns the size that the change sets, or nil.
func (k *pendingWrite) newSize() *int64 {
	if k.set != nil {
		return k.set.Size
	}
	return k.truncateTo
}

// searchWrites finds a number in a sorted list, as slices.BinarySearch does.
func searchWrites(list []*pendingWrite, seq uint64) (int, bool) {
	return slices.BinarySearchFunc(list, seq, func(k *pendingWrite, seq uint64) int { return cmp.Compare(k.Seq, seq) })
}

// findInode returns an inode's state without taking a reference, or nil if it has none.
func findInode(fs *FS, ino fsapi.Ino) *inode {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.inodes[ino]
}

// acquireInode returns a reference to an inode's state. The caller must release it.
func (fs *FS) acquireInode(ino fsapi.Ino) *inode {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	i := fs.inodes[ino]
	if i == nil {
		i = &inode{fs: fs, ino: ino, nextSeq: fs.maxWriteNumber + 1}
		fs.inodes[ino] = i
	}
	i.refs++
	return i
}

func (i *inode) release() {
	i.fs.mu.Lock()
	defer i.fs.mu.Unlock()
	i.refs--
	i.forgetIfUnusedLocked()
}

// forgetIfUnusedLocked drops an inode without references, writes or locks. REQUIRES FS.mu.
func (i *inode) forgetIfUnusedLocked() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.refs > 0 || len(i.inFlight)+len(i.uncommitted)+len(i.locks.held) > 0 {
		return
	}
	if i.fs.inodes[i.ino] != i { // it was forgotten while a commit was under way, and the file may be open again
		return
	}
	delete(i.fs.inodes, i.ino)
	i.fs.maxWriteNumber = max(i.fs.maxWriteNumber, i.nextSeq)
}

// maxInFlight bounds the window of a file's unacknowledged write numbers to what the server remembers.
const maxInFlight = 64

// beginWrite waits until no overlapping write is in flight and the window has space, and numbers k. After success
// endWrite must follow.
func (i *inode) beginWrite(ctx context.Context, k *pendingWrite) error {
	if err := i.fs.dirLease.flushInode(ctx, i.ino); err != nil {
		return err
	}
	i.fetchBase(ctx)
	i.noteLockHolders(ctx)
	_, k.wantLease = i.fs.cache.beginFill(i.ino)
	uninterruptible := i.fs.ctx // cached handles must be promoted even if the caller gives up
	if i.fs.o.Soft != 0 {
		uninterruptible = context.WithoutCancel(ctx)
	}
	k.cacheSeq = i.fs.cache.invalidate(uninterruptible, i.ino, beforeChange)
	i.mu.Lock()
	defer i.mu.Unlock()
	for slices.ContainsFunc(i.inFlight, func(o *pendingWrite) bool { return k.off < o.end && o.off < k.end }) || len(i.inFlight) > 0 && i.nextSeq-i.ackedBelowLocked() >= maxInFlight {
		ended := i.writeEnded.Next()
		i.mu.Unlock()
		err := i.fs.waitOrPoll(ctx, ended)
		i.mu.Lock()
		if err != nil {
			return err
		}
	}
	i.assignSeqLocked(k)
	return nil
}

// assignSeqLocked numbers a write and adds it to inFlight. REQUIRES i.mu.
func (i *inode) assignSeqLocked(k *pendingWrite) {
	k.Seq, k.began = i.nextSeq, i.fs.o.Clock.Now()
	i.nextSeq++
	i.inFlight = append(i.inFlight, k)
	k.AckedBelow = i.ackedBelowLocked()
}

// sendWrite sends a write after beginWrite. o.onReply must call endWrite; on failure sendWrite does. A cancelled write
// stays in flight until its outcome is known, so that it cannot overtake an overlapping one.
func (i *inode) sendWrite(ctx context.Context, k *pendingWrite, o *onceCall) error {
	o.precondition = i.followSpool
	onResolved := o.onResolved
	o.onResolved = func(executed bool) {
		ref := i.fs.acquireInode(i.ino)
		defer ref.release()
		if !executed {
			i.endWrite(k, false)
		}
		if onResolved != nil {
			onResolved(executed)
		}
	}
	resolved, err := i.fs.execute(ctx, o)
	if err != nil && resolved == nil {
		i.endWrite(k, false)
	}
	return err
}

// ackedBelowLocked returns the number below which no write is in flight. REQUIRES i.mu.
func (i *inode) ackedBelowLocked() uint64 {
	n := i.nextSeq
	for _, o := range i.inFlight {
		n = min(n, o.Seq)
	}
	return n
}

// endWrite removes a write from inFlight. With keep it stays in the replay buffer.
func (i *inode) endWrite(k *pendingWrite, keep bool) {
	if k.wantLease && k.attr.Ino != 0 {
		var all []byte
		if k.off == 0 && int64(len(k.data)) == k.attr.Size && k.attr.Size <= smallFileBytes {
			all = k.data
		}
		i.fs.cache.fillAfterWrite(k.cacheSeq, &k.attr, all)
	} else {
		i.fs.cache.invalidate(i.fs.ctx, i.ino, afterChange)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.inFlight = slices.DeleteFunc(i.inFlight, func(o *pendingWrite) bool { return o == k })
	i.writeEnded.Notify()
	if !keep {
		i.fs.replay.release(int64(len(k.data)))
		return
	}
	if size := k.newSize(); size != nil && *size == 0 {
		i.fs.Losses.emptied(i.ino)
	}
	at, _ := searchWrites(i.uncommitted, k.Seq)
	i.uncommitted = slices.Insert(i.uncommitted, at, k)
	if len(i.uncommitted) == 1 || i.fs.replay.underPressure() {
		i.fs.replay.wake()
	}
}

func (i *inode) ackedBelow() uint64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.ackedBelowLocked()
}

// dropCommitted frees the writes with numbers below the given one.
func (i *inode) dropCommitted(below uint64) {
	i.fs.mu.Lock()
	defer i.fs.mu.Unlock()
	i.mu.Lock()
	n := 0
	var bytes int64
	for ; n < len(i.uncommitted) && i.uncommitted[n].Seq < below; n++ {
		bytes += int64(len(i.uncommitted[n].data))
		if v := i.uncommitted[n].version; v.Change > i.base.Change { // writes that do not overlap arrive in any order
			i.base = v
		}
	}
	i.uncommitted = slices.Delete(i.uncommitted, 0, n)
	i.mu.Unlock()
	i.fs.replay.release(bytes)
	if n > 0 {
		i.fs.replay.noteCommitted(i.ino, below)
	}
	i.forgetIfUnusedLocked()
}

// commit makes the acknowledged writes durable, without a handle.
func (i *inode) commit(ctx context.Context) error {
	return i.commitWith(func() error {
		var a message.Attr
		startSeq, lease := i.fs.cache.beginFill(i.ino)
		err := i.fs.call(ctx, message.OpCommit, &message.Inode{Ino: i.ino, WantLease: lease}, &a)
		if err == nil && lease {
			i.fs.cache.fillAfterCommit(startSeq, i.ino, &a.Attr)
		}
		return err
	})
}

// commitWith calls sync, and on success frees the writes that were acknowledged before it.
func (i *inode) commitWith(sync func() error) error {
	below := i.ackedBelow()
	err := sync()
	if err == nil {
		i.dropCommitted(below)
	}
	return err
}

// oldestUncommitted returns the time of the oldest uncommitted write, or zero if there is none.
func (i *inode) oldestUncommitted() time.Time {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.uncommitted) == 0 {
		return time.Time{}
	}
	return i.uncommitted[0].began
}
