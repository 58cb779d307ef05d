package meta

import (
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Tx is a transaction on one volume. Its methods keep link counts, indexes, usage and reference counts consistent;
// after an error from a mutating method the caller must abort. It updates the Store's caches only after it succeeds.
// Not for concurrent use.
type Tx struct {
	s    *Store
	vol  fsapi.VolumeID
	r    kv.Reader // tracked in an Update: it retries if another transaction changes a key that it read
	peek kv.Reader // never tracked
	w    kv.Tx     // nil in a View; &tx.hist if the volume has snapshots

	peeker         peekReader // backs peek, to save an allocation
	hist           historyTx
	inSnapshotView bool // see ViewAt

	now        time.Time // of the transaction; zero until asked for
	door       string
	uidPlusOne uint64 // the caller's uid + 1; 0 if unknown
	account    uint64 // the caller's fsapi.Cred.Account
	deletion   uint64 // the caller's fsapi.Cred.Deletion
	replacing  bool   // see SetReplacing

	restoredQuotas []fsapi.Ino // see SkipRestoredQuotas

	call      fsapi.Call // the call being executed; not recorded if Number is 0
	resultIno uint64     // the inode that call created

	volume        volumeRecord
	haveVolume    bool
	numbers       *inoAllocator
	state         *volumeState // nil in a View
	outOfNumbers  bool         // Update must reserve more and retry
	exclusive     bool         // holds the volume lock exclusively
	needExclusive bool         // changes the volume's record

	loaded      inodeSet
	knownAbsent missingName // a name known not to exist, from the last failed Lookup

	acct accountant

	changes        []fsapi.Change
	segmentChanges []SegmentChange // segments recorded in this transaction
	newChunks      newChunks
	observer       writeObserver

	trashed       lifetimeSpans // what this transaction adds to the trash
	rewritesTrash bool          // it may add more than that
	reclaimedTo   []byte        // the extent key at which the next Reclaim starts; empty: none; nil: unchanged

	lastMarked Region // saves looking at the same FragmentMark for each extent

	// For the caches of Store; published when the transaction has committed.
	written            []Inode // inodes as they were stored
	foundChains        dirMemo[[]dirQuota]
	foundPolicies      dirMemo[policy.Policy]
	foundDepths        dirMemo[int]
	extentEnds         txExtentEnds
	fragmentMarks      []FragmentMark
	changesInheritance bool // bypasses the shared policy and depth caches
	memoValid          bool // the memos were emptied at the last such change
	anyDepth           bool // see AllowAnyDepth
	moveRetained       bool // see AllowMovingRetained
	inheritEpoch       uint64

	key, end, val []byte // scratch
	extentBuf     []fsapi.Extent
}

func newTx(s *Store) *Tx {
	tx := &Tx{s: s}
	tx.acct = accountant{volume: &tx.volume, quotaChain: tx.quotaChain, checkDiskSpace: s.CheckDiskSpace, grants: &s.grants}
	return tx
}

// takeTx returns a Tx of s from its pool.
func takeTx(s *Store) *Tx {
	tx := s.txs.Get().(*Tx)
	tx.s = s
	return tx
}

// begin resets tx for one attempt.
func (tx *Tx) begin(vol fsapi.VolumeID, r kv.Reader, w kv.Tx) {
	tx.vol, tx.r, tx.w, tx.inSnapshotView = vol, r, w, false
	tx.peek, tx.peeker = r, peekReader{w}
	if w != nil {
		tx.peek = &tx.peeker
	}
	tx.now, tx.door, tx.uidPlusOne, tx.account = time.Time{}, "", 0, 0
	tx.deletion, tx.replacing, tx.restoredQuotas = 0, false, nil
	tx.call, tx.resultIno = fsapi.Call{}, 0
	tx.volume, tx.haveVolume, tx.numbers, tx.state = volumeRecord{}, false, nil, nil
	tx.loaded.reset()
	tx.knownAbsent = missingName{}
	clear(tx.segmentChanges)
	tx.segmentChanges = tx.segmentChanges[:0]
	clear(tx.changes)
	tx.changes, tx.newChunks = tx.changes[:0], newChunks{list: tx.newChunks.list[:0]}
	clear(tx.written)
	tx.written = tx.written[:0]
	tx.foundChains, tx.foundPolicies, tx.foundDepths, tx.extentEnds = nil, nil, nil, tx.extentEnds[:0]
	tx.memoValid, tx.anyDepth = false, false
	tx.changesInheritance, tx.moveRetained, tx.inheritEpoch = false, false, tx.s.inheritEpoch.Load()
	tx.trashed, tx.rewritesTrash, tx.reclaimedTo = nil, false, nil
	tx.lastMarked, tx.fragmentMarks = Region{}, tx.fragmentMarks[:0]
	tx.acct.begin(vol, tx.peek, w)
	clear(tx.extentBuf)
	tx.extentBuf = tx.extentBuf[:0]
}

// finish writes the records that accumulated during the transaction.
func (tx *Tx) finish() error {
	tx.queueUnusedChunks()
	tx.putChanges()
	tx.putCall()
	tx.putRequest()
	return tx.pruneWritten()
}

// publish updates the Store's caches after the transaction succeeded. seq is 0 for a View.
func (tx *Tx) publish(seq kv.Seq) {
	if tx.changesInheritance {
		tx.s.inheritEpoch.Add(1)
	} else {
		epoch := tx.s.inheritEpoch.Load()
		tx.s.policies.publish(tx.foundPolicies, epoch)
		tx.s.depths.publish(tx.foundDepths, epoch)
	}
	tx.s.quotaChains.publish(tx.foundChains, tx.volume.quotaEpoch)
	tx.extentEnds.publish(&tx.s.extentEnds, tx.vol)
	tx.s.fragmentMarks.add(tx.fragmentMarks)
	if tx.trashed != nil {
		tx.state.trash.merge(tx.trashed)
	}
	if tx.rewritesTrash {
		tx.state.trash.setSurveyed(false)
	}
	if tx.reclaimedTo != nil {
		tx.state.reclaimedInodes.set(tx.reclaimedTo)
	}
	tx.publishInodes(seq)
	tx.publishRequest()
}

// SetTime sets the transaction's timestamp, for a change that a client applied locally earlier. It ignores the zero time.
func (tx *Tx) SetTime(at time.Time) {
	if !at.IsZero() {
		tx.now = timeOf(at.UnixNano())
	}
}

// Now returns the timestamp of all changes in the transaction. It is never before that of an earlier transaction,
// unless SetTime set it.
func (tx *Tx) Now() time.Time {
	if tx.now.IsZero() {
		tx.now = tx.s.now()
	}
	return tx.now
}

// SetCaller sets the door for subsequent change events, and the call or request that the commit records as executed.
func (tx *Tx) SetCaller(c *fsapi.Cred) { tx.door, tx.call = c.Door.Name, c.Call }

// SetUser sets the user that subsequent removals record in the trash.
func (tx *Tx) SetUser(c *fsapi.Cred) {
	tx.uidPlusOne, tx.account, tx.deletion = uint64(c.Uid)+1, c.Account, c.Deletion
}

// AllowMovingRetained sets whether Rename may move retained files. Object versioning needs that to archive the current version.
func (tx *Tx) AllowMovingRetained(may bool) { tx.moveRetained = may }

func (tx *Tx) checkWritable() error {
	if tx.w == nil {
		return fsapi.Errorf(fsapi.Invalid, "a change of metadata inside a View; use Update")
	}
	return nil
}

// newReadTx returns a read-only Tx on r. A Tx holds every inode that it loads, so long scans use one per file.
func (s *Store) newReadTx(vol fsapi.VolumeID, r kv.Reader) *Tx {
	tx := newTx(s)
	tx.begin(vol, r, nil)
	return tx
}
