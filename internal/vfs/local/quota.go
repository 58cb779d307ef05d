package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Quota bounds a volume or a directory's subtree. Zero is no bound.
type Quota struct {
	Bytes  int64
	Inodes int64
}

// maxCachedQuotas is how many quotas of directories, and how many of owners, are cached.
const maxCachedQuotas = 10_000

// quotaCache caches byte quotas. Any quota change or directory move increments gen, which invalidates the quota cached
// in every node.
type quotaCache struct {
	gen   atomic.Uint64
	mu    sync.Mutex
	byDir map[fsapi.Ino]*quotaLimit // guarded by mu

	owners      atomic.Pointer[ownerQuotas]
	unlinked    unlinkedWriters
	wakeCounter chan struct{} // capacity 1; there may be usage to count
}

// quotaLimit is the byte quota of a directory, user or group, with a running estimate of its headroom. A write is
// checked once, before it is buffered: write-back never fails on a quota.
type quotaLimit struct {
	ino   fsapi.Ino    // the directory; 0 for an owner
	owner *fsapi.Owner // nil for a directory
	limit int64        // bytes; 0: none
	gen   uint64
	outer *quotaLimit // the enclosing directory quota; nil: none

	mu       sync.Mutex
	headroom int64 // bytes that may be written before usage is measured again
	granted  int64 // grantedBytes when headroom was last adjusted
}

// intern returns the shared chain of quotaLimits for nested limits, which are listed innermost first.
func (qs *quotaCache) intern(limits []meta.ByteLimit, gen uint64) (r *quotaLimit) {
	if len(limits) == 0 {
		limits = []meta.ByteLimit{{Dir: fsapi.RootIno}}
	}
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if qs.byDir == nil || len(qs.byDir) > maxCachedQuotas {
		qs.byDir = map[fsapi.Ino]*quotaLimit{}
	}
	for _, l := range slices.Backward(limits) {
		outer := r
		if r = qs.byDir[l.Dir]; r == nil || r.gen != gen || r.limit != l.Bytes || r.outer != outer {
			r = &quotaLimit{ino: l.Dir, limit: l.Bytes, gen: gen, outer: outer}
			qs.byDir[l.Dir] = r
		}
	}
	return r
}

// quotaOf returns the innermost directory quota that applies to n, and caches it unless n has changed meanwhile.
func (adm *admission) quotaOf(ctx context.Context, n *node) (*quotaLimit, error) {
	gen := adm.quotas.gen.Load()
	n.mu.RLock()
	r, seq := n.quota, n.seq
	n.mu.RUnlock()
	if r != nil && r.gen == gen {
		return r, nil
	}
	r, err := adm.resolveQuota(ctx, n, gen)
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil && n.seq == seq {
		n.quota = r
	}
	return r, err
}

// resolveQuota takes n's quota from its cached parent, or else from the metadata.
func (adm *admission) resolveQuota(ctx context.Context, n *node, gen uint64) (*quotaLimit, error) {
	if parent := adm.names.pinInheritedFrom(n, meta.HasQuota); parent != nil {
		defer parent.unpin()
		if r, err := adm.quotaOf(ctx, parent); fsapi.KindOf(err) != fsapi.Stale { // else n has left it meanwhile
			return r, err
		}
	}
	var limits []meta.ByteLimit
	err := adm.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(n.ino)
		if err != nil {
			return err
		}
		limits, err = tx.ByteLimits(quotaAnchor(tx, n, in))
		return err
	})
	if err != nil {
		return nil, err
	}
	return adm.quotas.intern(limits, gen), nil
}

// appendOffset stands for the offset of an append.
const appendOffset = -1

// writeOffset returns the offset to pass to admitWrite.
func writeOffset(off int64, appends bool) int64 {
	if appends {
		return appendOffset
	}
	return off
}

// admitWrite reserves space for a write of length bytes at off (or appendOffset). It returns fsapi.Quota if a quota is
// exceeded, and fsapi.NoSpace if the drives or the metadata disk are full. Overwrites need drive space too, because
// segments are immutable.
func (adm *admission) admitWrite(ctx context.Context, n *node, off, length int64) error {
	if err := adm.o.Meta.CheckDiskSpace(); err != nil {
		return err
	}
	if err := adm.space.reserve(ctx, adm, n, length); err != nil {
		return err
	}
	return adm.chargeQuotas(ctx, n, off, length, false)
}

// regrowPause is how long a file may stay unchanged before node.regrowTo ends. A mount does not say when a save is over.
const regrowPause = time.Hour

// regrows reports whether a write stays within node.regrowTo.
func regrows(n *node, off, length int64, now func() time.Time) bool {
	limit := n.regrowTo.Load()
	if limit == 0 {
		return false
	}
	a := n.attr()
	if now().Sub(a.Ctime) >= regrowPause {
		n.regrowTo.CompareAndSwap(limit, 0)
		return false
	}
	if off == appendOffset {
		off = a.Size
	}
	return off <= limit-length
}

// chargeQuotas is the part of admitWrite that concerns quotas. A charge for bytes that are never written takes nothing
// from others: it only makes the usage be measured sooner. The volume's quota comes last, so that the trash gives way
// only to a write that the others allow. With dryRun it only counts as free.
func (adm *admission) chargeQuotas(ctx context.Context, n *node, off, length int64, dryRun bool) error {
	if err := adm.admitOwners(ctx, n, off, length); err != nil {
		return err
	}
	r, err := adm.quotaOf(ctx, n)
	for ; err == nil && r != nil && r.limit > 0; r = r.outer {
		err = adm.chargeQuota(ctx, r, n, off, length, dryRun)
	}
	return err
}

// admitGrowth is admitWrite for allocating or cloning a range, which needs no space where the file already has data.
// The operation's transaction checks the quotas again.
func (adm *admission) admitGrowth(ctx context.Context, n *node, off, length int64) error {
	n.mu.RLock()
	grow := min(off+length-n.in.Used, length)
	n.mu.RUnlock()
	if grow <= 0 {
		return nil
	}
	if err := adm.o.Meta.CheckDiskSpace(); err != nil {
		return err
	}
	if _, full := adm.space.reserveFree(ctx, adm, n, grow); full != nil { // it stores nothing yet, so nothing is given up for it
		if free, _, err := adm.space.offer(ctx, adm, n); err != nil || free.MinCopies < withOverhead(adm.writeback.budget.unstored()+grow) {
			return full
		}
	}
	return adm.chargeQuotas(ctx, n, off+length-grow, grow, false)
}

// chargeQuota subtracts a write from the headroom of one quota. It charges the full length while that fits; only near
// the limit does it discount overwritten bytes and measure the usage.
func (adm *admission) chargeQuota(ctx context.Context, r *quotaLimit, n *node, off, length int64, dryRun bool) error {
	if r.ino != fsapi.RootIno {
		adm.trackIfUnlinked(n)
	}
	if err := adm.spareReservation(ctx, r, length); err != nil {
		return err
	}
	var stretch int64 // as in meta.StretchQuotas
	if regrows(n, off, length, adm.now) {
		stretch = r.limit
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	granted := adm.grantedBytes(r)
	r.headroom, r.granted = r.headroom-(granted-r.granted), granted
	for measured := false; r.headroom < length-stretch; measured = true {
		grow, err := adm.unallocatedBytes(ctx, n, off, length)
		if err != nil || grow == 0 {
			return err
		}
		if grow-stretch <= r.headroom {
			length = grow
			break
		}
		if measured && r.owner != nil {
			return meta.ErrOwnerQuota(*r.owner, r.limit-r.headroom, grow, r.limit)
		}
		if measured {
			if ok, err := adm.purgeTrashFor(ctx, r, grow, dryRun); err != nil || ok && dryRun {
				return err
			} else if ok {
				continue
			}
			return meta.ErrQuotaBytes(r.ino, r.limit-r.headroom, grow, r.limit)
		}
		if err := adm.measureHeadroom(ctx, r); err != nil {
			return err
		}
	}
	r.headroom -= length
	return nil
}

// appendLimits adds the byte quotas that may apply when c writes to n or creates a file in it, unless list has them.
func (adm *admission) appendLimits(ctx context.Context, list []*quotaLimit, c *fsapi.Cred, n *node) ([]*quotaLimit, error) {
	add := func(r *quotaLimit, err error) error {
		for ; r != nil && r.limit > 0 && !slices.Contains(list, r); r = r.outer {
			list = append(list, r)
		}
		return err
	}
	err, owners := add(adm.quotaOf(ctx, n)), ownersOf(new(n.attr()))
	for _, o := range [...]fsapi.Owner{owners[0], owners[1], {ID: c.Uid}, {Group: true, ID: c.Gid}} {
		if err == nil {
			err = add(adm.ownerLimit(ctx, o))
		}
	}
	return list, err
}

// flushIfNearLimit flushes the dirty data if bytes may not fit into a quota, so that the transaction that adds them
// checks the quota against all accepted writes. If the trash cannot make room for all bytes, it does for those beyond
// the replaced ones (meta.SetOverdraft).
func (adm *admission) flushIfNearLimit(ctx context.Context, r *quotaLimit, bytes, replaced int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.headroom-(adm.grantedBytes(r)-r.granted) >= bytes {
		return nil
	}
	err := adm.measureHeadroom(ctx, r)
	for _, need := range slices.Compact([]int64{bytes, bytes - replaced}) {
		if err == nil && r.headroom < need {
			_, err = adm.purgeTrashFor(ctx, r, need, false)
		}
	}
	return err
}

// purgeTrashFor makes room for bytes if r is the volume's quota, the only one that counts the trash (D30). It reports whether
// that has helped, or with dryRun whether it would. REQUIRES r.mu, and a headroom that was just measured.
func (adm *admission) purgeTrashFor(ctx context.Context, r *quotaLimit, bytes int64, dryRun bool) (bool, error) {
	if r.ino != fsapi.RootIno || adm.o.PurgeTrash == nil {
		return false, nil
	}
	before := r.headroom
	if ok, err := adm.o.PurgeTrash(ctx, bytes-before, r.limit, dryRun); err != nil || !ok || dryRun {
		return ok, err
	}
	err := adm.measureHeadroom(ctx, r)
	return r.headroom > before, err
}

// purgeTrashForInodes makes room under the volume's quota of inodes for a mutation that was refused, and reports whether it
// has. Each upload over a file leaves an inode in the trash, so rewriting one file would otherwise use up that quota.
func purgeTrashForInodes(m *mutation) bool {
	fs, need := m.fs, int64(1)
	for _, u := range m.uses {
		if u.created {
			need++
		}
	}
	var q meta.Quota
	var used fsapi.Usage
	measure := func(tx *meta.Tx) (err error) {
		if q, err = tx.Quota(fsapi.RootIno); err == nil {
			used, err = tx.Usage(fsapi.RootIno)
		}
		return err
	}
	if fs.o.PurgeTrashInodes == nil || fs.view(m.ctx, measure) != nil || q.Inodes == 0 || used.Inodes+need <= q.Inodes {
		return false
	}
	before := used.Inodes
	if ok, _ := fs.o.PurgeTrashInodes(m.ctx, before+need-q.Inodes, q.Inodes, false); !ok { // the caller reports the quota
		return false
	}
	fs.reclaimer.orphans.dropAll(&fs.reclaimer)
	return fs.view(m.ctx, measure) == nil && used.Inodes < before
}

// unallocatedBytes returns how many bytes of a range of n lie in no stored extent.
func (adm *admission) unallocatedBytes(ctx context.Context, n *node, off, length int64) (int64, error) {
	n.mu.RLock()
	end, used := min(off+length, n.truncatedAt()), n.in.Used
	n.mu.RUnlock()
	for off != appendOffset && used > 0 && off < end {
		var exts []fsapi.Extent
		err := adm.view(ctx, func(tx *meta.Tx) (err error) {
			exts, err = tx.Extents(n.ino, off, end, extentsPerTx)
			return err
		})
		if err != nil || len(exts) == 0 {
			return length, err
		}
		for i := range exts {
			length -= min(exts[i].End(), end) - max(exts[i].Off, off)
		}
		off = exts[len(exts)-1].End()
	}
	return length, nil
}

// measureHeadroom sets r.headroom from the exact usage. It first flushes all dirty data, deletes closed orphans and
// trims the trash. REQUIRES r.mu.
func (adm *admission) measureHeadroom(ctx context.Context, r *quotaLimit) error {
	_ = adm.writeback.flushVolume() // fsync reports a failure to the writer
	adm.reclaimer.orphans.dropAll(adm.reclaimer)
	adm.trimmer.trim()
	granted, unlinked := adm.grantedBytes(r), adm.unlinkedBytes(r)
	return adm.view(ctx, func(tx *meta.Tx) error {
		u, err := r.usage(tx)
		if err == nil {
			r.headroom, r.granted = r.limit-u.Bytes-unlinked, granted
		}
		return err
	})
}

// usage returns the stored usage under the quota.
func (l *quotaLimit) usage(tx *meta.Tx) (fsapi.Usage, error) {
	if l.owner == nil {
		return tx.Usage(l.ino)
	}
	q, err := tx.OwnerQuota(*l.owner)
	return q.Used, err
}

// grantedBytes returns the running total of bytes that transactions have admitted under the quota. They reduce the
// headroom without passing through chargeQuota.
func (adm *admission) grantedBytes(r *quotaLimit) int64 {
	if r.owner != nil {
		return adm.o.Meta.GrantedBytesOfOwner(adm.vol, *r.owner)
	}
	return adm.o.Meta.GrantedBytes(adm.vol, r.ino)
}

// freeSpaceCache caches the free space of the drives for each storage policy.
type freeSpaceCache struct {
	mu       sync.Mutex
	byPolicy map[string]spaceSample // by text of the policy; guarded by mu

	oversized oversizedWrites
}

type spaceSample struct {
	at time.Time
	FreeSpace
	// base is Budget.spaceReserved minus the dirty and staged bytes just before the measurement. FreeSpace does not reflect
	// reservations beyond it.
	base int64

	copies []policy.Copy
	// Each sample causes at most one call of Options.MakeRoom that works ahead, and one in vain that a write can do without.
	askedAhead, exhausted *atomic.Bool
}

// freeAfter returns the free bytes that remain after all reservations and grow more bytes.
func (s *spaceSample) freeAfter(b *Budget, grow int64) int64 {
	return s.MinCopies - withOverhead(b.spaceReserved.Load()-s.base+grow)
}

// withOverhead returns the drive space needed to store bytes. Frames and segments add headers, and no segment is
// started on a drive with less than 1 MiB free.
func withOverhead(bytes int64) int64 { return bytes + bytes/32 + 1<<20 }

const (
	spaceSampleTTL  = time.Second           // how long a sample is valid
	fullSampleTTL   = 20 * time.Millisecond // the same when it would refuse a write
	maxSpaceSamples = 100                   // one per policy
)

// sample returns the free space for n's policy, measured at most maxAge ago.
func (s *freeSpaceCache) sample(ctx context.Context, fs *admission, n *node, maxAge time.Duration) (spaceSample, error) {
	if fs.o.FreeSpace == nil {
		return spaceSample{FreeSpace: FreeSpace{AllCopies: 1 << 50, MinCopies: 1 << 50}}, nil
	}
	p, err := fs.inherited.policyOf(ctx, n)
	if err != nil {
		return spaceSample{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := fs.now()
	if m, ok := s.byPolicy[p.key]; ok && now.Sub(m.at) <= maxAge && !now.Before(m.at) {
		return m, nil
	}
	base := fs.writeback.budget.spaceReserved.Load() - fs.writeback.budget.unstored()
	free, err := fs.o.FreeSpace(ctx, p.class.Copies)
	if err != nil {
		return spaceSample{}, err
	}
	if s.byPolicy == nil || len(s.byPolicy) >= maxSpaceSamples {
		s.byPolicy = map[string]spaceSample{}
	}
	s.byPolicy[p.key] = spaceSample{now, free, base, p.class.Copies, new(atomic.Bool), new(atomic.Bool)}
	return s.byPolicy[p.key], nil
}

// offer returns the figures of Options.Offer for n's policy.
func (s *freeSpaceCache) offer(ctx context.Context, fs *admission, n *node) (free FreeSpace, trash int64, err error) {
	m, err := s.sample(ctx, fs, n, spaceSampleTTL)
	if b := fs.writeback.budget; err == nil && b.spaceReserved.Load()-b.unstored()-m.base > m.AllCopies/100 { // it misses much that was stored since
		m, err = s.sample(ctx, fs, n, -1)
	}
	if err != nil || fs.o.Offer == nil {
		return m.FreeSpace, 0, err
	}
	return fs.o.Offer(ctx, m.copies)
}

// MaxSpaceMargin is the free space, in bytes, below which writes make Options.MakeRoom work ahead.
const MaxSpaceMargin = 1 << 30

// reserve reserves drive space for grow more bytes of n. It waits while the store gives up space for them (D30), and
// returns fsapi.NoSpace if that is not enough, or fsapi.CodeOutage if it takes a drive that is unreachable.
// It may flush dirty data, so the caller must hold no lock.
func (s *freeSpaceCache) reserve(ctx context.Context, fs *admission, n *node, grow int64) error {
	m, full := s.reserveFree(ctx, fs, n, grow)
	for fs.o.MakeRoom != nil && m.copies != nil {
		// Space is also given up for a write that could succeed with fewer copies.
		b := fs.writeback.budget
		if left := m.freeAfter(b, 0) - (m.MinCopies - m.AllCopies); full == nil && (left >= 0 || m.exhausted.Load()) {
			if left < MaxSpaceMargin && !m.askedAhead.Swap(true) {
				_ = fs.o.MakeRoom(ctx, RoomRequest{Copies: m.copies, KeepHistory: s.oversized.of(n) != nil})
			}
			break
		}
		tooLarge := s.checkAnnounced(ctx, fs, n)
		why := fs.o.MakeRoom(ctx, RoomRequest{Copies: m.copies, Need: withOverhead(b.unstored() + grow), Urgent: full != nil, KeepHistory: tooLarge != nil})
		var err error
		if m, err = s.sample(ctx, fs, n, -1); err == nil && why != nil {
			m.exhausted.Store(true)
		}
		if full == nil {
			b.spaceReserved.Add(grow) // the new sample does not know of it
		} else if err = cmp.Or(ctx.Err(), err); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "wait for free space")
		} else if fs.closed.Load() {
			return fs.errClosed()
		} else if m, full = s.reserveFree(ctx, fs, n, grow); full != nil && why != nil {
			if errors.Is(why, fsapi.CodeOutage) {
				return why
			}
			// reserveFree has put off the flush, because more space might have given the dirty data all its copies. None comes.
			if m.AllCopies >= withOverhead(grow) && m.AllCopies < m.MinCopies && fs.writeback.flushVolume() == nil {
				_, _ = s.sample(ctx, fs, n, -1) // after a failure the old sample refuses the write
				if _, full = s.reserveFree(ctx, fs, n, grow); full == nil {
					return nil
				}
			}
			return fsapi.Errorf(fsapi.NoSpace, "%w (%v)", cmp.Or(tooLarge, full), why)
		}
	}
	return full
}

// reserveFree is reserve without giving up space. It also returns the sample by which it decided, or a zero one.
func (s *freeSpaceCache) reserveFree(ctx context.Context, fs *admission, n *node, grow int64) (spaceSample, error) {
	if fs.o.FreeSpace == nil {
		return spaceSample{}, nil
	}
	b := fs.writeback.budget
	m, err := s.sample(ctx, fs, n, spaceSampleTTL)
	if err == nil && m.freeAfter(b, grow) < 0 { // something may have been deleted since
		m, err = s.sample(ctx, fs, n, fullSampleTTL)
	}
	if err == nil && m.freeAfter(b, grow) < 0 && m.MinCopies >= withOverhead(grow) && m.AllCopies == m.MinCopies {
		// Reserved data may compress, overlap or be stored already, so flush it and measure again. Skip that if the
		// flush could succeed only with fewer copies than the policy wants.
		if fs.writeback.flushVolume() == nil {
			m, err = s.sample(ctx, fs, n, -1)
		}
	}
	if err == nil && m.freeAfter(b, grow) < 0 {
		return m, fsapi.Errorf(fsapi.NoSpace,
			"the drives have room for only %d bytes, of which buffered writes need %d: delete something, or add a drive",
			m.MinCopies, b.spaceReserved.Load()-m.base)
	}
	b.spaceReserved.Add(grow)
	return m, nil // if the drives cannot be measured, write-back reports the failure
}

// isFull reports whether the drives of n's policy have no unreserved space.
func (s *freeSpaceCache) isFull(ctx context.Context, fs *admission, n *node) bool {
	_, err := s.reserveFree(ctx, fs, n, 1)
	return err != nil
}

// Quota returns a directory's own quota. It also returns the usage if the directory has a quota or is the root.
func (fs *FS) Quota(ctx context.Context, ino fsapi.Ino) (q Quota, u fsapi.Usage, err error) {
	n, err := fs.names.pinDir(ctx, ino)
	if err != nil {
		return q, u, err
	}
	defer n.unpin()
	err = fs.view(ctx, func(tx *meta.Tx) error {
		mq, err := tx.Quota(ino)
		if err != nil {
			return err
		}
		q = Quota(mq)
		if q == (Quota{}) && ino != fsapi.RootIno {
			return nil
		}
		u, err = tx.Usage(ino)
		return err
	})
	return q, u, err
}

// SetQuota sets the quota of a directory; the zero Quota removes it. It blocks all changes to the volume while it
// counts the subtree.
func (fs *FS) SetQuota(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, q Quota) error {
	if c.Uid != 0 {
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser sets quotas")
	}
	n, err := fs.names.pinDir(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	resume, err := fs.leases.suspend(ctx)
	if err != nil {
		return err
	}
	defer resume()
	fs.gate.Lock()
	defer fs.gate.Unlock()
	var stored *meta.Inode
	seq, err := fs.update(func(tx *meta.Tx) error {
		tx.SetCaller(c)
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		stored = in
		return tx.SetQuota(in, meta.Quota(q))
	})
	if err == nil {
		n.install(stored, seq)
		fs.admission.quotas.gen.Add(1)
	}
	return err
}

// Statfs implements vfs.FS.
func (fs *FS) Statfs(ctx context.Context, ino fsapi.Ino) (st fsapi.StatFS, err error) {
	if ino >= fsapi.FirstVirtualIno {
		ino = fsapi.RootIno
	}
	n, err := fs.names.pinNode(ctx, ino)
	if err != nil {
		return st, err
	}
	defer n.unpin()
	free, trash, err := fs.admission.space.offer(ctx, &fs.admission, n)
	if err != nil {
		return st, err
	}
	var q meta.Quota
	var u fsapi.Usage
	err = fs.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		var root fsapi.Ino
		if root, q, err = tx.NearestQuota(in); err != nil {
			return err
		}
		if u, err = tx.Usage(root); root == fsapi.RootIno {
			u.Bytes -= trash
		}
		return err
	})
	if err != nil {
		return st, err
	}
	if fs.o.Meta.CheckDiskSpace() != nil {
		free.AllCopies = 0
	}
	return statfs(q, u, max(free.AllCopies-fs.writeback.budget.Used(), 0)), nil
}

// unlimitedInodes is the number of free inodes that Statfs reports without a quota.
const unlimitedInodes = 1 << 40

func statfs(q meta.Quota, u fsapi.Usage, avail int64) fsapi.StatFS {
	st := fsapi.StatFS{Used: max(u.Bytes, 0), Inodes: max(u.Inodes, 0)}
	st.Free = avail
	if q.Bytes > 0 {
		st.Used = min(st.Used, q.Bytes)
		st.Free = q.Bytes - st.Used
	}
	st.Total = st.Used + st.Free
	st.Avail = min(st.Free, avail)
	st.InodesFree = unlimitedInodes
	if q.Inodes > 0 {
		st.InodesFree = max(q.Inodes-st.Inodes, 0)
	}
	return st
}
