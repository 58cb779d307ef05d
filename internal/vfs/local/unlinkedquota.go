package local

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// unlinkedWriters tracks open files that are written after their last link was removed, such as temporary files. The
// stored usage of directories and owners excludes them, so that a deletion frees quota at once. Admission adds them
// back, so that they cannot bypass a quota.
type unlinkedWriters struct {
	mu    sync.Mutex
	files map[fsapi.Ino]*quotaLimit // with the innermost quota of its directory; guarded by mu
}

// unlinkedSweep is the number of new entries after which closed files are pruned.
const unlinkedSweep = 1024

// trackIfUnlinked tracks n, which is about to be written under a quota, if it has no links.
func (adm *admission) trackIfUnlinked(n *node) {
	n.mu.RLock()
	named, inner := n.in.Nlink > 0, n.quota
	n.mu.RUnlock()
	if named {
		return
	}
	u := &adm.quotas.unlinked
	u.mu.Lock()
	if u.files == nil {
		u.files = map[fsapi.Ino]*quotaLimit{}
	}
	was := len(u.files)
	u.files[n.ino] = cmp.Or(inner, u.files[n.ino])
	sweep := len(u.files) > was && len(u.files)%unlinkedSweep == 0
	u.mu.Unlock()
	if sweep {
		adm.unlinkedBytes(&quotaLimit{})
	}
}

// unlinkedBytes returns the stored bytes of the tracked files under r, and prunes closed files.
func (adm *admission) unlinkedBytes(r *quotaLimit) (sum int64) {
	if r.ino == fsapi.RootIno { // the volume's usage includes them
		return 0
	}
	u := &adm.quotas.unlinked
	u.mu.Lock()
	files := maps.Clone(u.files)
	u.mu.Unlock()
	for ino, inner := range files {
		a, open := adm.statUnlinkedWriter(ino)
		if !open {
			u.mu.Lock()
			delete(u.files, ino)
			u.mu.Unlock()
		} else if r.covers(&a, inner) {
			sum += a.Used
		}
	}
	return sum
}

// statUnlinkedWriter returns a file's attributes, and whether it is unlinked and open for writing.
func (adm *admission) statUnlinkedWriter(ino fsapi.Ino) (fsapi.Attr, bool) {
	n := adm.names.nodes.pinCached(ino)
	if n == nil {
		return fsapi.Attr{}, false
	}
	defer n.unpin()
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.in.Attr, n.in.Nlink == 0 && n.writers > 0 && !n.gone
}

// covers reports whether l applies to a file whose innermost directory quota is inner.
func (l *quotaLimit) covers(a *fsapi.Attr, inner *quotaLimit) bool {
	if l.owner != nil {
		owners := ownersOf(a)
		return slices.Contains(owners[:], *l.owner)
	}
	for ; inner != nil; inner = inner.outer {
		if inner.ino == l.ino {
			return true
		}
	}
	return false
}

// quotaAnchor returns the inode whose quotas apply to in: in itself or, if it is unlinked, its last parent if that
// still exists.
func quotaAnchor(tx *meta.Tx, n *node, in *meta.Inode) *meta.Inode {
	if in.Nlink > 0 {
		return in
	}
	n.mu.RLock()
	last := cmp.Or(in.Parent, n.prevParent)
	n.mu.RUnlock()
	if dir, err := tx.Inode(last); err == nil {
		return dir
	}
	return in
}
