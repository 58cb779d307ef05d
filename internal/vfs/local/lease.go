package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// A directory lease is a set of inode numbers that belong to one session. Its client answers changes of these inodes
// itself, and sends them later. Nobody else can notice that:
//
//   - L1: a number is leased before its inode exists, and never again once the lease has ended. So no cache of anybody
//     else holds a leased inode, and a caller that has found a number free of leases may rely on that.
//   - L2: a call of anybody else recalls the lease before it uses a leased inode, or shows its attributes.
//   - L3: a lease is granted only where the rules cannot refuse a change that permissions allow (MayLease). Whatever
//     may change that, and whatever must see the whole volume, recalls all leases first (SuspendLeases).
//
// The changes arrive as ordinary calls, and are checked as such. A recall waits for them, so it must hold no lock that they take.

// leases are the directory leases of a volume. Safe for concurrent use.
type leases struct {
	count atomic.Int32  // of ranges
	ends  atomic.Uint64 // counts the times that ranges went

	mu        sync.RWMutex
	ranges    []leasedRange   // ascending; guarded by mu
	gone      [16]leasedRange // what the last ends spanned, by their number; guarded by mu
	suspended int             // callers that allow no lease; guarded by mu
	ended     chan struct{}   // closed when a range goes; nil: nobody waits; guarded by mu
}

// leasedRange is the numbers [first, end).
type leasedRange struct {
	first, end fsapi.Ino
	holder     *vfs.LeaseHolder
}

// Bounds of leases.
const (
	maxLeasedRanges = 1 << 14
	leaseRoom       = 256 << 20          // bytes that the drives must have room for
	leaseDepth      = fsapi.MaxDepth / 2 // the deepest directory: a holder makes further levels below it
)

// anyIno stands for every leased inode.
const anyIno fsapi.Ino = 0

// add leases a range, unless no lease is allowed now.
func (t *leases) add(r leasedRange) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.suspended > 0 || len(t.ranges) >= maxLeasedRanges {
		return false
	}
	t.ranges = slices.Insert(t.ranges, t.searchLocked(r.first), r)
	t.count.Add(1)
	return true
}

// searchLocked is the index of the first range that ends above ino. REQUIRES t.mu.
func (t *leases) searchLocked(ino fsapi.Ino) int {
	at, _ := slices.BinarySearchFunc(t.ranges, ino+1, func(r leasedRange, end fsapi.Ino) int { return cmp.Compare(r.end, end) })
	return at
}

// holderLocked is who has an inode under lease, or nil. REQUIRES t.mu.
func (t *leases) holderLocked(ino fsapi.Ino) *vfs.LeaseHolder {
	if at := t.searchLocked(ino); at < len(t.ranges) && t.ranges[at].first <= ino {
		return t.ranges[at].holder
	}
	return nil
}

func (t *leases) holder(ino fsapi.Ino) *vfs.LeaseHolder {
	if t.count.Load() == 0 {
		return nil
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.holderLocked(ino)
}

// foreign reports whether another than the caller has an inode under lease.
func (t *leases) foreign(ctx context.Context, ino fsapi.Ino) bool {
	h := t.holder(ino)
	return h != nil && h != vfs.LeaseHolderOf(ctx)
}

// endedSince reports whether an inode may have been under a lease that has ended since t.ends had a value. What the caller read
// of it meanwhile may then lack changes. The caller asks foreign first.
func (t *leases) endedSince(ends uint64, ino fsapi.Ino) bool {
	if t.ends.Load() == ends {
		return false
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for n := ends + 1; n <= t.ends.Load(); n++ {
		if r := t.gone[n%uint64(len(t.gone))]; n-ends > uint64(len(t.gone)) || r.first <= ino && ino < r.end {
			return true
		}
	}
	return false
}

// recall returns when nobody but the caller has an inode under lease (L2).
func (t *leases) recall(ctx context.Context, ino fsapi.Ino) error {
	if !t.foreign(ctx, ino) {
		return nil
	}
	return t.await(ctx, func() []*vfs.LeaseHolder {
		if h := t.holderLocked(ino); h != nil {
			return []*vfs.LeaseHolder{h}
		}
		return nil
	})
}

// recallAll returns when the leases have ended that existed at the call, but for that of spared, which may be nil.
func (t *leases) recallAll(ctx context.Context, spared *vfs.LeaseHolder) error {
	if t.count.Load() == 0 {
		return nil
	}
	var below fsapi.Ino
	return t.await(ctx, func() (list []*vfs.LeaseHolder) {
		if below == 0 && len(t.ranges) > 0 {
			below = t.ranges[len(t.ranges)-1].end
		}
		seen := map[*vfs.LeaseHolder]bool{spared: true}
		for _, r := range t.ranges {
			if r.first < below && !seen[r.holder] {
				seen[r.holder], list = true, append(list, r.holder)
			}
		}
		return list
	})
}

// await recalls the leases of holders, which is called with t.mu held, until it names nobody.
func (t *leases) await(ctx context.Context, holders func() []*vfs.LeaseHolder) error {
	for {
		t.mu.Lock()
		list := holders()
		if t.ended == nil {
			t.ended = make(chan struct{})
		}
		ended := t.ended
		t.mu.Unlock()
		if len(list) == 0 {
			return nil
		}
		for _, h := range list {
			h.Recall()
		}
		select {
		case <-ended:
		case <-list[0].Stopped:
			return vfs.ErrServerEnds
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for a mount to send its changes")
		}
	}
}

// suspend is FS.SuspendLeases.
func (t *leases) suspend(ctx context.Context) (resume func(), err error) {
	step := func(n int) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.suspended += n
	}
	step(1)
	if err := t.recallAll(ctx, nil); err != nil {
		step(-1)
		return nil, err
	}
	return func() { step(-1) }, nil
}

// leaseError ends an attempt that came upon a leased inode, or anyIno, while it held locks.
type leaseError fsapi.Ino

func (leaseError) Error() string { return "a directory lease must be recalled first" }

// check is recall for a caller that holds locks, and runs under around.
func (t *leases) check(ctx context.Context, ino fsapi.Ino) error {
	if ino == anyIno && t.count.Load() > 0 || t.foreign(ctx, ino) {
		return leaseError(ino)
	}
	return nil
}

// around calls try until it comes upon no lease.
func (t *leases) around(ctx context.Context, try func() error) error {
	err := try()
	if err == nil {
		return nil
	}
	var met leaseError
	if !errors.As(err, &met) {
		return err
	}
	resume := func() {}
	if fsapi.Ino(met) == anyIno {
		resume, err = t.suspend(ctx)
	} else {
		err = t.recall(ctx, fsapi.Ino(met))
	}
	if err != nil {
		return err
	}
	defer resume()
	return t.around(ctx, try)
}

// reach is names.node for an inode whose number comes from a caller. The caller holds no lock.
func (fs *names) reach(ctx context.Context, ino fsapi.Ino) (*node, error) {
	if err := fs.leases.recall(ctx, ino); err != nil {
		return nil, err
	}
	return fs.node(ctx, ino)
}

// SuspendLeases recalls all directory leases, and grants none until resume is called, once. It waits for at most the time that a
// silent mount is given. Errors: that of ctx, vfs.ErrServerEnds.
func (fs *FS) SuspendLeases(ctx context.Context) (resume func(), err error) {
	return fs.leases.suspend(ctx)
}

// GrantLease adds n new inode numbers to the lease of h, for inodes below a directory. first is 0 if it grants none.
func (fs *FS) GrantLease(ctx context.Context, h *vfs.LeaseHolder, dir fsapi.Ino, n int) (first fsapi.Ino) {
	if !fs.MayLease(ctx, dir) {
		return 0
	}
	first, err := fs.o.Meta.NewInos(ctx, fs.vol, n)
	if err != nil || !fs.leases.add(leasedRange{first, first + fsapi.Ino(n), h}) {
		return 0
	}
	// A directory that moves has either seen the lease, or has arrived when these locks are free.
	fs.gate.RLock()
	fs.names.moves.Lock()
	fs.names.moves.Unlock() //nolint:staticcheck // it waits for a move
	fs.gate.RUnlock()
	if !fs.MayLease(ctx, dir) {
		fs.EndLease(h, first, first+1)
		return 0
	}
	return first
}

// EndLease takes the ranges from h that begin in [from, to).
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
	t.gone[t.ends.Add(1)%uint64(len(t.gone))] = span // before count, which callers read first
	t.count.Store(int32(len(t.ranges)))
	if t.ended != nil {
		close(t.ended)
		t.ended = nil
	}
}

// HoldsLease reports whether h has any numbers.
func (fs *FS) HoldsLease(h *vfs.LeaseHolder) bool {
	t := &fs.leases
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.ContainsFunc(t.ranges, func(r leasedRange) bool { return r.holder == h })
}

// MayLease reports whether a client can tell by itself what becomes of changes below a directory (L3). It is false after any error.
func (fs *FS) MayLease(ctx context.Context, dir fsapi.Ino) bool {
	if fs.readOnly() || fs.reclaiming.Load() || fs.o.Meta.Full() != nil {
		return false
	}
	d, err := fs.names.dir(ctx, dir)
	if err != nil {
		return false
	}
	defer d.release()
	if p, err := fs.inherited.effective(ctx, d); err != nil || p.Retention.On() || p.Ack == policy.AckAsync || d.flags()&meta.HasDefACL != 0 {
		return false
	}
	if z, err := fs.inherited.zoneOf(ctx, d); err != nil || z.bucket != nil {
		return false
	}
	if m, err := fs.limits.space.measure(ctx, &fs.limits, d, spaceAge); err != nil || fs.o.Available != nil && m.spare(fs.writeback.budget, leaseRoom) < 0 {
		return false
	}
	may := false
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		may, err = unbounded(tx, dir)
		return err
	})
	return err == nil && may
}

// unbounded reports whether no quota holds below a directory, and there is room for more levels.
func unbounded(tx *meta.Tx, dir fsapi.Ino) (bool, error) {
	in, err := tx.Inode(dir)
	if err != nil {
		return false, err
	}
	if _, q, err := tx.NearestQuota(in); err != nil || q != (meta.Quota{}) {
		return false, err
	}
	if some, err := tx.HasOwnerQuotas(); err != nil || some {
		return false, err
	}
	depth, err := tx.Depth(dir)
	return depth <= leaseDepth, err
}

// checkPreset refuses the number for a new inode unless it is free, and the caller's: by a lease now, or by one of the server
// before. After a restore of the metadata, the second may name numbers that are yet to be given out.
func (fs *volume) checkPreset(ctx context.Context, tx *meta.Tx, ino fsapi.Ino) error {
	if ino == 0 {
		return nil
	}
	if h := fs.leases.holder(ino); h == nil && uint64(ino) < fs.firstIno.Load() || h != nil && h == vfs.LeaseHolderOf(ctx) {
		if _, err := tx.Inode(ino); err != nil {
			if fsapi.KindOf(err) == fsapi.Stale {
				return nil
			}
			return err
		}
	}
	return fsapi.Errorf(fsapi.Invalid, "inode number %d is in use, or not of this client's lease", ino)
}

// checkLeases is leases.check for all that a transaction of the batch has come upon since leases.ends had a value.
func (b *batch) checkLeases(ends uint64) error {
	t, ctx := &b.fs.leases, b.trail.ctx
	if t.count.Load() == 0 && t.ends.Load() == ends {
		return nil
	}
	for ino := range b.changed {
		if err := t.check(ctx, ino); err != nil {
			return err
		}
		if t.endedSince(ends, ino) {
			return leaseError(ino)
		}
	}
	inherits := slices.ContainsFunc(b.events, func(c fsapi.Change) bool {
		return c.Kind == fsapi.ChangeRename && c.Type == fsapi.TypeDirectory && c.Dir != c.FromDir
	})
	for i := range b.ops {
		inherits = inherits || b.ops[i].Kind == vfs.OpXattr && b.ops[i].To == vfs.BucketXattr && !b.made[b.attrs[i].Ino]
	}
	if inherits {
		return t.check(ctx, anyIno)
	}
	return nil
}

// checkLeases is leases.check for a rename. A directory takes the leases below it to where other rules may hold.
func (m *move) checkLeases(ctx context.Context) error {
	t := &m.fs.leases
	for _, n := range [...]*node{m.n, m.victim} {
		if n == nil {
			continue
		}
		ino := n.ino
		if n.isDir() && m.from != m.to {
			ino = anyIno
		}
		if err := t.check(ctx, ino); err != nil {
			return err
		}
	}
	return nil
}

// unlease is names.freshen for a listing: it recalls the lease that the entry may be under.
func (fs *FS) unlease(ctx context.Context, e *fsapi.Dirent) error {
	if fs.leases.foreign(ctx, e.Ino) {
		a, err := fs.Getattr(ctx, e.Ino)
		if err == nil {
			e.Attr = a
		} else if fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
	}
	fs.names.freshen(e)
	return nil
}
