package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// A directory lease reserves a set of inode numbers for one session. Its client creates and changes these inodes
// locally, and sends the changes later. No other client can observe the delay:
//
//   - L1: no other cache or handle has a leased inode. Either its number was leased before it existed, or LeaseDir has
//     made sure of that (leasedir.go).
//   - L2: any other caller recalls the lease before it uses a leased inode or returns its attributes.
//   - L3: a lease is granted only where no policy can refuse a change that permissions allow (MayLease), and with space
//     reserved under each quota (leasequota.go). Operations that may change this, or must see the whole volume, recall
//     all leases first (SuspendLeases).
//
// The changes arrive as ordinary calls, with the ordinary checks. A recall waits for them, so it must hold no lock that
// they take.

// dirLeases is the table of a volume's directory leases. Safe for concurrent use.
type dirLeases struct {
	count  atomic.Int32  // of ranges
	endSeq atomic.Uint64 // incremented whenever ranges are removed

	mu            sync.RWMutex
	ranges        []leasedRange   // ascending; guarded by mu
	recentlyEnded [16]leasedRange // ring of removed ranges, indexed by endSeq; guarded by mu
	suspended     int             // active calls of suspend; guarded by mu
	ended         chans.Broadcast // notified when a range is removed

	shared   sharedInodes
	reserved leaseReservations
}

// leasedRange covers the inode numbers [first, end).
type leasedRange struct {
	first, end fsapi.Ino
	holder     *vfs.LeaseHolder
}

// Bounds of leases.
const (
	maxLeasedRanges   = 1 << 14
	leaseMinFreeBytes = 256 << 20          // free bytes needed on the drives
	leaseMaxDepth     = fsapi.MaxDepth / 2 // of the directory, because the holder creates more levels below it
)

// anyIno stands for every leased inode.
const anyIno fsapi.Ino = 0

// add leases a range, unless no lease is allowed now.
func (l *dirLeases) add(r leasedRange) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.suspended > 0 || len(l.ranges) >= maxLeasedRanges {
		return false
	}
	l.ranges = slices.Insert(l.ranges, l.searchLocked(r.first), r)
	l.count.Add(1)
	return true
}

// searchLocked returns the index of the first range that ends above ino. REQUIRES l.mu.
func (l *dirLeases) searchLocked(ino fsapi.Ino) int {
	at, _ := slices.BinarySearchFunc(l.ranges, ino+1, func(r leasedRange, end fsapi.Ino) int { return cmp.Compare(r.end, end) })
	return at
}

// holderLocked returns the holder of the lease on ino, or nil. REQUIRES l.mu.
func (l *dirLeases) holderLocked(ino fsapi.Ino) *vfs.LeaseHolder {
	if at := l.searchLocked(ino); at < len(l.ranges) && l.ranges[at].first <= ino {
		return l.ranges[at].holder
	}
	return nil
}

func (l *dirLeases) holder(ino fsapi.Ino) *vfs.LeaseHolder {
	if l.count.Load() == 0 {
		return nil
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.holderLocked(ino)
}

// leasedToOther reports whether ino is leased to a session other than the caller's.
func (l *dirLeases) leasedToOther(ctx context.Context, ino fsapi.Ino) bool {
	h := l.holder(ino)
	return h != nil && h != vfs.LeaseHolderOf(ctx)
}

// mustRecall is leasedToOther, unless the caller is exempt.
func (l *dirLeases) mustRecall(ctx context.Context, ino fsapi.Ino) bool {
	return l.leasedToOther(ctx, ino) && vfs.RecallModeOf(ctx) != vfs.RecallExempt
}

// endedSince reports whether a lease on ino may have ended since l.endSeq was read. If so, what the caller has read
// since then may be stale. Call leasedToOther first.
func (l *dirLeases) endedSince(endSeq uint64, ino fsapi.Ino) bool {
	if l.endSeq.Load() == endSeq {
		return false
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	for n := endSeq + 1; n <= l.endSeq.Load(); n++ {
		if r := l.recentlyEnded[n%uint64(len(l.recentlyEnded))]; n-endSeq > uint64(len(l.recentlyEnded)) || r.first <= ino && ino < r.end {
			return true
		}
	}
	return false
}

// recall blocks until no other session has a lease on ino (L2).
func (l *dirLeases) recall(ctx context.Context, ino fsapi.Ino) error {
	if !l.mustRecall(ctx, ino) {
		return nil
	}
	if vfs.RecallModeOf(ctx) == vfs.RecallNothing {
		return fsapi.Errorf(fsapi.Busy, "another mount has a lease on inode %d", ino)
	}
	l.shared.add(ino)
	return l.recallAndWait(ctx, func() []*vfs.LeaseHolder {
		if h := l.holderLocked(ino); h != nil {
			return []*vfs.LeaseHolder{h}
		}
		return nil
	})
}

// recallAll blocks until all leases that existed at the call have ended, apart from that of except, which may be nil.
func (l *dirLeases) recallAll(ctx context.Context, except *vfs.LeaseHolder) error {
	if l.count.Load() == 0 {
		return nil
	}
	var below fsapi.Ino
	return l.recallAndWait(ctx, func() (list []*vfs.LeaseHolder) {
		if below == 0 && len(l.ranges) > 0 {
			below = l.ranges[len(l.ranges)-1].end
		}
		seen := map[*vfs.LeaseHolder]bool{except: true}
		for _, r := range l.ranges {
			if r.first < below && !seen[r.holder] {
				seen[r.holder], list = true, append(list, r.holder)
			}
		}
		return list
	})
}

// recallAndWait recalls leases until holders, which runs under l.mu, returns none.
func (l *dirLeases) recallAndWait(ctx context.Context, holders func() []*vfs.LeaseHolder) error {
	for {
		l.mu.Lock()
		list := holders()
		ended := l.ended.Next()
		l.mu.Unlock()
		if len(list) == 0 {
			return nil
		}
		for _, h := range list {
			h.Recall()
		}
		select {
		case <-ended:
		case <-list[0].Stopped:
			return vfs.ErrServerStopping
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for a mount to send its changes")
		}
	}
}

// suspend is FS.SuspendLeases.
func (l *dirLeases) suspend(ctx context.Context) (resume func(), err error) {
	step := func(n int) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.suspended += n
	}
	step(1)
	if err := l.recallAll(ctx, nil); err != nil {
		step(-1)
		return nil, err
	}
	return func() { step(-1) }, nil
}

// leaseError aborts an attempt that found a leased inode (or needs anyIno) while holding locks.
type leaseError fsapi.Ino

func (leaseError) Error() string { return "a directory lease must be recalled first" }

// retryAfterRecall calls try, and after each leaseError recalls that lease and calls it again.
func (l *dirLeases) retryAfterRecall(ctx context.Context, try func() error) error {
	err := try()
	if err == nil {
		return nil
	}
	var leased leaseError
	if !errors.As(err, &leased) {
		return err
	}
	resume := func() {}
	if fsapi.Ino(leased) == anyIno {
		resume, err = l.suspend(ctx)
	} else {
		err = l.recall(vfs.WithRecallMode(ctx, vfs.RecallAsNeeded), fsapi.Ino(leased)) // no change is exempt
	}
	if err != nil {
		return err
	}
	defer resume()
	return l.retryAfterRecall(ctx, try)
}

// recallLeaseAndPin returns the pinned node of a client-supplied inode number, after recalling any lease on it. The caller
// holds no lock. A later lease finds the pin (isIdle).
func (ns *namespace) recallLeaseAndPin(ctx context.Context, ino fsapi.Ino) (*node, error) {
	for {
		if err := ns.leases.recall(ctx, ino); err != nil {
			return nil, err
		}
		n, err := ns.pinNode(ctx, ino)
		if err != nil || !ns.leases.mustRecall(ctx, ino) {
			return n, err
		}
		n.unpin()
	}
}

// SuspendLeases recalls all directory leases, and grants none until resume is called, once. It waits at most until an
// unresponsive mount times out. It returns vfs.ErrServerStopping or the error of ctx.
func (fs *FS) SuspendLeases(ctx context.Context) (resume func(), err error) {
	return fs.leases.suspend(ctx)
}

// GrantLease adds n new inode numbers to the lease of h, for inodes below a directory. first is 0 if it grants none.
// ReserveForLease must follow before the client may use a new directory.
func (fs *FS) GrantLease(ctx context.Context, h *vfs.LeaseHolder, dir fsapi.Ino, n int) (first fsapi.Ino) {
	if !fs.MayLease(ctx, dir) {
		return 0
	}
	first, err := fs.o.Meta.NewInos(ctx, fs.vol, n)
	if err != nil || !fs.leases.add(leasedRange{first, first + fsapi.Ino(n), h}) {
		return 0
	}
	if !fs.mayStillLease(ctx, dir) {
		fs.EndLease(h, first, first+1)
		return 0
	}
	return first
}

// mayStillLease repeats MayLease after a range was added. Once the gate is free, a concurrent directory rename has either
// seen the lease or finished.
func (fs *FS) mayStillLease(ctx context.Context, dir fsapi.Ino) bool {
	fs.gate.RLock()
	fs.gate.RUnlock() //nolint:staticcheck // it waits for a move
	return fs.MayLease(ctx, dir)
}

// EndLease ends the lease of h on the ranges that begin in [from, to).
func (fs *FS) EndLease(h *vfs.LeaseHolder, from, to fsapi.Ino) {
	t := &fs.leases
	t.mu.Lock()
	defer t.mu.Unlock()
	var span leasedRange
	t.ranges = slices.DeleteFunc(t.ranges, func(r leasedRange) bool {
		ends := r.holder == h && from <= r.first && r.first < to
		if ends {
			span.first, span.end = cmp.Or(span.first, r.first), r.end
		}
		return ends
	})
	if span.end == 0 {
		return
	}
	if !t.holdsLocked(h) {
		t.reserved.drop(h)
	}
	t.recentlyEnded[t.endSeq.Add(1)%uint64(len(t.recentlyEnded))] = span // before count, which callers read first
	t.count.Store(int32(len(t.ranges)))
	t.ended.Notify()
}

// HoldsLease reports whether any inode numbers are leased to h.
func (fs *FS) HoldsLease(h *vfs.LeaseHolder) bool {
	t := &fs.leases
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.holdsLocked(h)
}

func (l *dirLeases) holdsLocked(h *vfs.LeaseHolder) bool {
	return slices.ContainsFunc(l.ranges, func(r leasedRange) bool { return r.holder == h })
}

// MayLease reports whether a client can predict the outcome of changes below dir, quotas aside (L3). It returns false on
// any error.
func (fs *FS) MayLease(ctx context.Context, dir fsapi.Ino) bool {
	if fs.readOnly() || fs.reclaiming.Load() || fs.o.Meta.CheckDiskSpace() != nil {
		return false
	}
	d, err := fs.names.pinDir(ctx, dir)
	if err != nil {
		return false
	}
	defer d.unpin()
	if p, err := fs.inherited.policyOf(ctx, d); err != nil || p.Retention.On() || p.Ack == policy.AckAsync || d.flags()&meta.HasDefACL != 0 {
		return false
	}
	if z, err := fs.inherited.zoneOf(ctx, d); err != nil || z.bucket != nil {
		return false
	}
	if m, err := fs.admission.space.sample(ctx, &fs.admission, d, spaceSampleTTL); err != nil || fs.o.FreeSpace != nil && m.freeAfter(fs.writeback.budget, leaseMinFreeBytes) < 0 {
		return false
	}
	depth := 0
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		depth, err = tx.Depth(dir)
		return err
	})
	return err == nil && depth <= leaseMaxDepth
}

// checkPresetIno verifies that a client-chosen inode number is unused, and is leased to the caller or was allocated before
// this start. After a metadata restore, a client may present numbers that are not allocated yet.
func (v *volume) checkPresetIno(ctx context.Context, tx *meta.Tx, ino fsapi.Ino) error {
	if ino == 0 {
		return nil
	}
	if h := v.leases.holder(ino); h == nil && uint64(ino) < v.firstIno.Load() || h != nil && h == vfs.LeaseHolderOf(ctx) {
		if _, err := tx.Inode(ino); err != nil {
			if fsapi.KindOf(err) == fsapi.Stale {
				return nil
			}
			return err
		}
	}
	return fsapi.Errorf(fsapi.Invalid, "inode number %d is in use, or not of this client's lease", ino)
}

// checkLeases returns a leaseError if an inode that the transaction has read is leased, or was since endSeq was read. A
// change of inheritance recalls all leases, because other quotas and policies may apply afterwards (L3). So does
// the use of space that is reserved for them.
func (m *mutation) checkLeases(endSeq uint64) error {
	t := &m.fs.leases
	if t.count.Load() == 0 && t.endSeq.Load() == endSeq {
		return nil
	}
	for _, u := range m.uses {
		if u.in != nil && !u.created && (t.leasedToOther(m.ctx, u.ino) || t.endedSince(endSeq, u.ino)) {
			return leaseError(u.ino)
		}
	}
	if m.inheritanceChanged && t.count.Load() > 0 {
		return leaseError(anyIno)
	}
	if uses, err := meta.UsesReservation(m.x.tx); err != nil || uses {
		return cmp.Or(err, error(leaseError(anyIno)))
	}
	return nil
}

// refreshLeasedEntry updates the attributes of a listed entry, after recalling any lease on it.
func (fs *FS) refreshLeasedEntry(ctx context.Context, e *fsapi.Dirent) error {
	if fs.leases.leasedToOther(ctx, e.Ino) {
		e.NoXattrs = false
		a, err := fs.Getattr(ctx, e.Ino)
		if err == nil {
			e.Attr = a
		} else if fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
	}
	fs.names.overlayCachedAttr(e)
	return nil
}
