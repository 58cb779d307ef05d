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
	r    kv.Reader // tracked in an Update
	peek kv.Reader // never tracked
	w    kv.Tx     // nil in a View; &tx.hist if the volume has snapshots

	peeker         peekReader // backs peek, to save an allocation
	hist           historyTx
	inSnapshotView bool // see ViewAt

	now  time.Time // of the transaction; zero until asked for
	door string
	user uint64 // the caller's uid + 1; 0 if unknown

	call   fsapi.Call // the call being executed; not recorded if Number is 0
	result uint64     // the inode that call created

	volume        volumeRecord
	haveVolume    bool
	numbers       *inoAllocator
	state         *volumeState // nil in a View
	outOfNumbers  bool         // Update must reserve more and retry
	exclusive     bool         // holds the volume lock exclusively
	needExclusive bool         // changes the volume's record

	loaded    []*Inode             // inodes read or created, up to fewInodes
	loadedMap map[fsapi.Ino]*Inode // replaces loaded beyond that
	absent    missingName          // a name known not to exist, from the last failed Lookup

	accounting ledgerChanges

	changes    []fsapi.Change
	placed     []PlacedChange // segments recorded in this transaction
	newChunks  []newChunk     // chunks recorded in this transaction
	newChunkAt int            // index of the last hit in newChunks

	lastMarked Region // saves looking at the same FragmentMark for each extent

	// For the caches of Store; published when the transaction has committed.
	written            []Inode // inodes as they were stored
	foundChains        map[chainKey][]dirQuota
	foundPolicies      dirMemo[policy.Policy]
	foundDepths        dirMemo[int]
	extentEnds         []txExtentEnd
	marked             []FragmentMark
	changesInheritance bool // bypasses the shared policy and depth caches
	memoValid          bool // the memos were emptied at the last such change
	anyDepth           bool // see AnyDepth
	moveRetained       bool // see MoveRetained
	skipQuotas         bool // see SkipQuotas
	inheritEpoch       int64

	key, end, val []byte // scratch
	extentBuf     []fsapi.Extent
}

const fewInodes = 12

// begin resets tx for one attempt.
func (tx *Tx) begin(vol fsapi.VolumeID, r kv.Reader, w kv.Tx) {
	tx.vol, tx.r, tx.w, tx.inSnapshotView = vol, r, w, false
	tx.peek, tx.peeker = r, peekReader{w}
	if w != nil {
		tx.peek = &tx.peeker
	}
	tx.now, tx.door, tx.user = time.Time{}, "", 0
	tx.call, tx.result = fsapi.Call{}, 0
	tx.volume, tx.haveVolume, tx.numbers, tx.state = volumeRecord{}, false, nil, nil
	clear(tx.loaded)
	tx.loaded, tx.loadedMap, tx.absent = tx.loaded[:0], nil, missingName{}
	clear(tx.placed)
	tx.placed = tx.placed[:0]
	clear(tx.changes)
	tx.changes, tx.newChunks, tx.newChunkAt = tx.changes[:0], tx.newChunks[:0], 0
	clear(tx.written)
	tx.written = tx.written[:0]
	tx.foundChains, tx.foundPolicies, tx.foundDepths, tx.extentEnds = nil, nil, nil, tx.extentEnds[:0]
	tx.memoValid, tx.anyDepth = false, false
	tx.changesInheritance, tx.moveRetained, tx.inheritEpoch = false, false, tx.s.inheritEpoch.Load()
	tx.skipQuotas = false
	tx.lastMarked, tx.marked = Region{}, tx.marked[:0]
	tx.accounting = ledgerChanges{owners: tx.accounting.owners[:0]}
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
	}
	tx.publishChains()
	tx.s.policies.publish(tx, tx.foundPolicies)
	tx.s.depths.publish(tx, tx.foundDepths)
	tx.publishExtentEnds()
	tx.s.marks.add(tx.marked)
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
func (tx *Tx) SetUser(uid uint32) { tx.user = uint64(uid) + 1 }

// MoveRetained sets whether Rename may move retained files. Object versioning needs that to archive the current version.
func (tx *Tx) MoveRetained(may bool) { tx.moveRetained = may }

func (tx *Tx) checkWritable() error {
	if tx.w == nil {
		return fsapi.Errorf(fsapi.Invalid, "a change of metadata inside a View; use Update")
	}
	return nil
}

// findLoaded returns the inode if this transaction has already loaded it, or nil.
func (tx *Tx) findLoaded(ino fsapi.Ino) *Inode {
	if tx.loadedMap != nil {
		return tx.loadedMap[ino]
	}
	for _, in := range tx.loaded {
		if in.Ino == ino {
			return in
		}
	}
	return nil
}

func (tx *Tx) addLoaded(in *Inode) {
	switch {
	case tx.loadedMap != nil:
		tx.loadedMap[in.Ino] = in
	case len(tx.loaded) < fewInodes:
		tx.loaded = append(tx.loaded, in)
	default:
		tx.loadedMap = make(map[fsapi.Ino]*Inode, 4*fewInodes)
		for _, f := range tx.loaded {
			tx.loadedMap[f.Ino] = f
		}
		tx.loadedMap[in.Ino] = in
	}
}

func (tx *Tx) dropLoaded(ino fsapi.Ino) {
	delete(tx.loadedMap, ino)
	for i, in := range tx.loaded {
		if in.Ino == ino {
			tx.loaded[i] = tx.loaded[len(tx.loaded)-1]
			tx.loaded = tx.loaded[:len(tx.loaded)-1]
			return
		}
	}
}

// newReadTx returns a read-only Tx on r. A Tx holds every inode that it loads, so long scans use one per file.
func (s *Store) newReadTx(vol fsapi.VolumeID, r kv.Reader) *Tx {
	tx := &Tx{s: s}
	tx.begin(vol, r, nil)
	return tx
}
