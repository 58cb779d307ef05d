package local

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Quota bounds a volume or a directory's subtree. Zero is no bound.
type Quota struct {
	Bytes  int64
	Inodes int64
}

// maxQuotaRoots is how many quotas of directories, and how many of owners, are cached.
const maxQuotaRoots = 10_000

// quotas caches which quota holds for an inode. A change of any begins a
// generation.
type quotas struct {
	gen atomic.Uint64
	mu  sync.Mutex
	all map[fsapi.Ino]*quotaRoot // of the generation, by directory

	owners   atomic.Pointer[ownerQuotas]
	unlinked unlinked
	count    chan struct{} // of one: there may be usage to count
}

// quotaRoot is a bound on bytes for the inodes that share it, with a running
// estimate of what is left. Writes are checked against it and never again:
// write-back stores whatever was accepted.
type quotaRoot struct {
	ino   fsapi.Ino    // the directory; 0 for an owner
	owner *fsapi.Owner // nil for a directory
	limit int64        // bytes; 0: none
	gen   uint64
	outer *quotaRoot // the next bound above; nil: none

	mu      sync.Mutex
	left    int64 // what may still be written before usage is measured again
	granted int64 // meta.Store.Granted when left was last adjusted
}

// share returns the one chain of quotaRoots of some limits for the generation.
func (qs *quotas) share(limits []meta.ByteLimit, gen uint64) (r *quotaRoot) {
	if len(limits) == 0 {
		limits = []meta.ByteLimit{{Dir: fsapi.RootIno}}
	}
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if qs.all == nil || len(qs.all) > maxQuotaRoots {
		qs.all = map[fsapi.Ino]*quotaRoot{}
	}
	for _, l := range slices.Backward(limits) {
		outer := r
		if r = qs.all[l.Dir]; r == nil || r.gen != gen || r.limit != l.Bytes || r.outer != outer {
			r = &quotaRoot{ino: l.Dir, limit: l.Bytes, gen: gen, outer: outer}
			qs.all[l.Dir] = r
		}
	}
	return r
}

// quotaOf is the innermost quota that holds for n.
func (fs *limits) quotaOf(ctx context.Context, n *node) (*quotaRoot, error) {
	gen := fs.quotas.gen.Load()
	n.mu.RLock()
	r := n.quota
	n.mu.RUnlock()
	if r != nil && r.gen == gen {
		return r, nil
	}
	if up := fs.names.heir(n, meta.HasQuota); up != nil {
		defer up.release()
		r, err := fs.quotaOf(ctx, up)
		if err != nil {
			return nil, err
		}
		n.mu.Lock()
		n.quota = r
		n.mu.Unlock()
		return r, nil
	}
	var limits []meta.ByteLimit
	err := fs.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(n.ino)
		if err != nil {
			return err
		}
		limits, err = tx.ByteLimits(lastPlace(tx, n, in))
		return err
	})
	if err != nil {
		return nil, err
	}
	r = fs.quotas.share(limits, gen)
	n.mu.Lock()
	n.quota = r
	n.mu.Unlock()
	return r, nil
}

// atEnd is the offset of an append.
const atEnd = -1

// writeOffset is the offset of a write for admit.
func writeOffset(off int64, appends bool) int64 {
	if appends {
		return atEnd
	}
	return off
}

// admit refuses a write of length bytes at off (or atEnd) that a quota, the drives or
// the disk of the metadata have no room for. An overwrite needs room on the drives, too:
// nothing is changed in place.
func (fs *limits) admit(ctx context.Context, n *node, off, length int64) error {
	if err := fs.o.Meta.Full(); err != nil {
		return err
	}
	if err := fs.space.afford(ctx, fs, n, length); err != nil {
		return err
	}
	r, err := fs.quotaOf(ctx, n)
	for ; err == nil && r != nil && r.limit > 0; r = r.outer {
		err = fs.take(ctx, r, n, off, length)
	}
	if err != nil {
		return err
	}
	return fs.admitOwners(ctx, n, off, length)
}

// afford is admit for allocating or cloning a range, which needs no room where the file
// has data already. The transaction that does it checks the quotas once more.
func (fs *limits) afford(ctx context.Context, n *node, off, length int64) error {
	n.mu.RLock()
	grow := min(off+length-n.in.Used, length)
	n.mu.RUnlock()
	if grow <= 0 {
		return nil
	}
	return fs.admit(ctx, n, off+length-grow, grow)
}

// take takes a write out of what is left of one quota. While there is plenty, all of it
// counts; only near the limit is it worth finding out how much of it is an overwrite.
func (fs *limits) take(ctx context.Context, r *quotaRoot, n *node, off, length int64) error {
	if r.ino != fsapi.RootIno {
		fs.noteUnlinked(n)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	granted := fs.granted(r)
	r.left, r.granted = r.left-(granted-r.granted), granted
	for measured := false; r.left < length; measured = true {
		grow, err := fs.growth(ctx, n, off, length)
		if err != nil || grow == 0 {
			return err
		}
		if grow <= r.left {
			length = grow
			break
		}
		if measured && r.owner != nil {
			return meta.ErrOwnerQuota(*r.owner, r.limit-r.left, r.limit, "bytes")
		}
		if measured {
			return fsapi.Errorf(fsapi.Quota, "directory %d holds %d of %d bytes: delete something, or raise its quota", r.ino, r.limit-r.left, r.limit)
		}
		if err := fs.measure(ctx, r); err != nil {
			return err
		}
	}
	r.left -= length
	return nil
}

// growth is how many bytes of a range of n are in no stored extent.
func (fs *limits) growth(ctx context.Context, n *node, off, length int64) (int64, error) {
	n.mu.RLock()
	end, used := min(off+length, n.mask()), n.in.Used
	n.mu.RUnlock()
	for off != atEnd && used > 0 && off < end {
		var exts []fsapi.Extent
		err := fs.view(ctx, func(tx *meta.Tx) (err error) {
			exts, err = tx.Extents(n.ino, off, end, allocStep)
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

// measure stores what is dirty and lets go of removed files that were closed, so that
// usage is exact, and sets r.left by it. REQUIRES r.mu.
func (fs *limits) measure(ctx context.Context, r *quotaRoot) error {
	_ = fs.writeback.barrier() // who wrote is told by fsync; here only usage counts
	fs.reclaimer.orphans.drop(fs.reclaimer)
	granted, unlinked := fs.granted(r), fs.unlinkedBytes(r)
	return fs.view(ctx, func(tx *meta.Tx) error {
		u, err := r.usage(tx)
		if err == nil {
			r.left, r.granted = r.limit-u.Bytes-unlinked, granted
		}
		return err
	})
}

// usage is what is stored under the quota.
func (r *quotaRoot) usage(tx *meta.Tx) (fsapi.Usage, error) {
	if r.owner == nil {
		return tx.Usage(r.ino)
	}
	q, err := tx.OwnerQuota(*r.owner)
	return q.Used, err
}

// granted is meta.Store.Granted of a quota.
func (fs *limits) granted(r *quotaRoot) int64 {
	if r.owner != nil {
		return fs.o.Meta.GrantedTo(fs.vol, *r.owner)
	}
	return fs.o.Meta.Granted(fs.vol, r.ino)
}

// space caches how much data the drives can take, by the copies it should have.
type space struct {
	mu  sync.Mutex
	all map[string]measured // by text of the policy; guarded by mu
}

type measured struct {
	at time.Time
	FreeSpace
	// base is Budget.promised less the dirty bytes, before the drives were measured: what
	// is promised beyond it is not in Room.
	base int64
}

// spare is what is left of the room after a write.
func (m *measured) spare(b *Budget, grow int64) int64 {
	return m.Least - needed(b.promised.Load()-m.base+grow)
}

// needed is the room that it takes to store so many bytes: frames and segments are a
// little larger than their data, and no segment is begun on a drive with less than 1 MiB.
func needed(bytes int64) int64 { return bytes + bytes/32 + 1<<20 }

const (
	spaceAge  = time.Second           // for which a measurement of the drives holds
	spaceLow  = 20 * time.Millisecond // for which it holds that there is no room
	spaceMost = 100                   // policies whose measurement is remembered
)

// measure is how many bytes may be written to n, not measured before age.
func (s *space) measure(ctx context.Context, fs *limits, n *node, age time.Duration) (measured, error) {
	if fs.o.Available == nil {
		return measured{FreeSpace: FreeSpace{Whole: 1 << 50, Least: 1 << 50}}, nil
	}
	p, err := fs.inherited.effective(ctx, n)
	if err != nil {
		return measured{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := fs.now()
	if m, ok := s.all[p.key]; ok && now.Sub(m.at) <= age && !now.Before(m.at) {
		return m, nil
	}
	base := fs.writeback.budget.promised.Load() - fs.writeback.budget.Used()
	room, err := fs.o.Available(ctx, p.class.Copies)
	if err != nil {
		return measured{}, err
	}
	if s.all == nil || len(s.all) >= spaceMost {
		s.all = map[string]measured{}
	}
	s.all[p.key] = measured{now, room, base}
	return s.all[p.key], nil
}

// afford promises room on the drives for grow more bytes of n, or fails with
// fsapi.NoSpace. It may store what is dirty: the caller holds no lock.
func (s *space) afford(ctx context.Context, fs *limits, n *node, grow int64) error {
	if fs.o.Available == nil {
		return nil
	}
	b := fs.writeback.budget
	m, err := s.measure(ctx, fs, n, spaceAge)
	if err == nil && m.spare(b, grow) < 0 { // something may have been deleted since
		m, err = s.measure(ctx, fs, n, spaceLow)
	}
	if err == nil && m.spare(b, grow) < 0 && m.Least >= needed(grow) && m.Whole == m.Least {
		// What is promised may take less, compressed or overwritten, or be on the drives already.
		// Where Whole is less, storing it could make room only by leaving out copies.
		if fs.writeback.barrier() == nil {
			m, err = s.measure(ctx, fs, n, -1)
		}
	}
	if err == nil && m.spare(b, grow) < 0 {
		return fsapi.Errorf(fsapi.NoSpace, "the drives have room for %d bytes, %d of them promised: delete something, or add a drive", m.Least, b.promised.Load()-m.base)
	}
	b.promised.Add(grow)
	return nil // if the drives cannot be measured, write-back will tell
}

// Quota is a directory's own quota and, where it has one or is the root,
// what it holds.
func (fs *FS) Quota(ctx context.Context, ino fsapi.Ino) (q Quota, u fsapi.Usage, err error) {
	n, err := fs.names.dir(ctx, ino)
	if err != nil {
		return q, u, err
	}
	defer n.release()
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

// SetQuota sets the quota of a directory; the zero Quota removes it. It
// counts the subtree, and stops changes of the volume meanwhile.
func (fs *FS) SetQuota(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, q Quota) error {
	if c.Uid != 0 {
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser sets quotas")
	}
	n, err := fs.names.dir(ctx, ino)
	if err != nil {
		return err
	}
	defer n.release()
	resume, err := fs.leases.suspend(ctx)
	if err != nil {
		return err
	}
	defer resume()
	fs.gate.Lock()
	defer fs.gate.Unlock()
	var stored *meta.Inode
	seq, err := fs.update(func(tx *meta.Tx) error {
		tx.By(c)
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		stored = in
		return tx.SetQuota(in, meta.Quota(q))
	})
	if err == nil {
		n.install(stored, seq)
		fs.limits.quotas.gen.Add(1)
	}
	return err
}

// Statfs implements vfs.FS.
func (fs *FS) Statfs(ctx context.Context, ino fsapi.Ino) (st fsapi.StatFS, err error) {
	if ino >= fsapi.VirtualIno {
		ino = fsapi.RootIno
	}
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return st, err
	}
	defer n.release()
	room, err := fs.limits.space.measure(ctx, &fs.limits, n, spaceAge)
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
		u, err = tx.Usage(root)
		return err
	})
	if err != nil {
		return st, err
	}
	return statfs(q, u, max(room.Whole-fs.writeback.budget.Used(), 0)), nil
}

// manyInodes is how many inodes are said to be free where nothing bounds them.
const manyInodes = 1 << 40

func statfs(q meta.Quota, u fsapi.Usage, avail int64) fsapi.StatFS {
	st := fsapi.StatFS{Used: max(u.Bytes, 0), Inodes: max(u.Inodes, 0)}
	st.Free = avail
	if q.Bytes > 0 {
		st.Used = min(st.Used, q.Bytes)
		st.Free = q.Bytes - st.Used
	}
	st.Total = st.Used + st.Free
	st.Avail = min(st.Free, avail)
	st.InodesFree = manyInodes
	if q.Inodes > 0 {
		st.InodesFree = max(q.Inodes-st.Inodes, 0)
	}
	return st
}
