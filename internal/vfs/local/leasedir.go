package local

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// This file leases a directory that exists, with the files in it. Others may be using them, so L1 (lease.go) takes three steps:
//
//  1. The numbers enter the table. From then on, every new call of another client recalls the lease.
//  2. Calls that had begun before are found by their locks and pins. A mutation is waited for, and a file that is in use is
//     left out.
//  3. The watchers get fsapi.ChangeLeased, and drop what they have cached.
//
// The root is never leased. Every path and every new connection needs it, so a silent holder would stop the whole volume.

const (
	// maxLeasedEntries bounds the directories that are leased, since the holder must know every name.
	maxLeasedEntries = 1 << 15
	// sharedPeriod is how long an inode is not leased again after another client has wanted it.
	sharedPeriod    = time.Minute
	maxSharedInodes = 1 << 14
)

// sharedInodes remembers the inodes that are not worth a lease. It may forget. Safe for concurrent use.
type sharedInodes struct {
	mu    sync.Mutex
	since map[fsapi.Ino]time.Time // guarded by mu
}

func (s *sharedInodes) add(ino fsapi.Ino) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.since == nil || len(s.since) >= maxSharedInodes {
		s.since = map[fsapi.Ino]time.Time{}
	}
	s.since[ino] = time.Now()
}

func (s *sharedInodes) has(ino fsapi.Ino) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	since, ok := s.since[ino]
	return ok && time.Since(since) < sharedPeriod
}

// addExisting leases the inodes that nobody has leased, and returns them. It leaves half of the table to new inodes. If that is
// full it adds nothing, and recalls the lease of h to make room.
func (l *dirLeases) addExisting(h *vfs.LeaseHolder, inos []fsapi.Ino) (added []fsapi.Ino) {
	l.mu.Lock()
	if l.suspended > 0 || len(l.ranges) >= maxLeasedRanges/2 {
		holds := l.holdsLocked(h)
		if l.mu.Unlock(); holds {
			h.Recall()
		}
		return nil
	}
	defer l.mu.Unlock()
	slices.Sort(inos)
	var ranges []leasedRange
	for _, ino := range slices.Compact(inos) {
		switch last := len(ranges) - 1; {
		case l.holderLocked(ino) != nil:
			continue
		case last >= 0 && ranges[last].end == ino:
			ranges[last].end++
		case len(l.ranges)+len(ranges) >= maxLeasedRanges*3/4:
			continue
		default:
			ranges = append(ranges, leasedRange{ino, ino + 1, h})
		}
		added = append(added, ino)
	}
	l.ranges = append(l.ranges, ranges...)
	slices.SortFunc(l.ranges, func(a, b leasedRange) int { return cmp.Compare(a.first, b.first) })
	l.count.Store(int32(len(l.ranges)))
	return added
}

// LeaseDir adds a directory to the lease of h, which must be the holder of ctx, with those of its files that nobody uses. It recalls
// no other lease. If it returns false, some of them may be leased all the same. ReserveForLease must follow, and the client
// must wait until the other caches have applied the notifications. c names the door that needs none.
func (fs *FS) LeaseDir(ctx context.Context, h *vfs.LeaseHolder, c *fsapi.Cred, ino fsapi.Ino) (dir vfs.LeasedDir, ok bool) {
	ctx, t := vfs.WithRecallMode(ctx, vfs.RecallNothing), &fs.leases
	if ino == fsapi.RootIno || t.shared.has(ino) || !fs.MayLease(ctx, ino) {
		return dir, false
	}
	d, err := fs.names.pinDir(ctx, ino)
	if err != nil {
		return dir, false
	}
	defer d.unpin()
	lease := func(typ fsapi.FileType, inos ...fsapi.Ino) {
		for _, added := range t.addExisting(h, inos) {
			fs.notify(fsapi.Change{Kind: fsapi.ChangeLeased, Ino: added, Type: typ, Door: c.Door.Name})
		}
	}
	if _, ok := fs.entriesToLease(ctx, d); !ok { // first, so that a refusal disturbs nobody
		t.shared.add(ino)
		return dir, false
	}
	if lease(fsapi.TypeDirectory, ino); t.holder(ino) != h || !fs.mayStillLease(ctx, ino) {
		return dir, false
	}
	if dir.Entries, ok = fs.entriesToLease(ctx, d); !ok {
		return dir, false
	}
	var files []fsapi.Ino
	for i := range dir.Entries {
		if e := &dir.Entries[i]; fs.mayLeaseFile(ctx, e) {
			files = append(files, e.Ino)
		}
	}
	lease(0, files...)
	dir.Leased = make([]bool, len(dir.Entries))
	for i := range dir.Entries {
		e := &dir.Entries[i]
		dir.Leased[i] = t.holder(e.Ino) == h && fs.mayLeaseFile(ctx, e)
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	dir.Attr, dir.Entry = d.attrLocked(), vfs.HardLink{Dir: d.in.Parent, Name: d.in.Name}
	return dir, !d.gone && dir.Attr.Nlink > 0
}

// entriesToLease reads all entries of d, after the mutations that hold its lock. It returns false if there are too many, or if
// the directory has rules of its own.
func (fs *FS) entriesToLease(ctx context.Context, d *node) (list []fsapi.Dirent, ok bool) {
	d.ns.RLock()
	d.ns.RUnlock() //nolint:staticcheck // it waits for a mutation
	d.mu.RLock()
	special := d.in.Flags&meta.HasRetention != 0 || d.in.Parent == fsapi.RootIno && d.in.Name == disk.Dir
	d.mu.RUnlock()
	err := fs.view(ctx, func(tx *meta.Tx) (err error) {
		list, err = tx.ReadDir(d.ino, "", maxLeasedEntries+1)
		return err
	})
	hasHidden := slices.ContainsFunc(list, func(e fsapi.Dirent) bool { return strings.HasPrefix(e.Name, vfs.S3Prefix) })
	return list, err == nil && !special && !hasHidden && len(list) <= maxLeasedEntries
}

// mayLeaseFile reports whether an entry is a file that nobody uses, and whose removal or change nothing can refuse. It brings
// the entry's attributes up to date.
func (fs *FS) mayLeaseFile(ctx context.Context, e *fsapi.Dirent) bool {
	n := fs.names.nodes.pinCached(e.Ino)
	if n == nil && !e.NoXattrs {
		n, _ = fs.names.pinNode(ctx, e.Ino) // after an error it is left out
	}
	plain := e.NoXattrs
	if n != nil {
		defer n.unpin()
		flags := n.flags()
		e.Attr, e.NoXattrs = n.attr(), e.NoXattrs && flags&(meta.HasXattr|meta.HasACL|meta.HasDefACL|meta.HasRetention|meta.HasPolicy) == 0
		plain = flags&(meta.HasRetention|meta.HasPolicy) == 0 && n.isIdle()
	}
	return plain && e.Type != fsapi.TypeDirectory && e.Attr.Nlink == 1 && !fs.leases.shared.has(e.Ino) && len(fs.disks.users(e.Ino)) == 0
}

// isIdle reports whether no handle, claim or call has n, apart from the caller's pin.
func (n *node) isIdle() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	pins := n.refs.Load() - 1
	if n.queued {
		pins--
	}
	return pins <= 0 && n.opens == 0 && !n.gone
}
