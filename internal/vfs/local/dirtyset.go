package local

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// InoRange covers the inode numbers from First to Last, inclusive.
type InoRange struct {
	First fsapi.Ino `json:"first"`
	Last  fsapi.Ino `json:"last"`
}

// InoRanges are disjoint and ascending.
type InoRanges []InoRange

// AllInodes returns the ranges that contain every inode.
func AllInodes() InoRanges { return InoRanges{{0, math.MaxUint64}} }

// Contains reports whether one of the ranges has ino.
func (rs InoRanges) Contains(ino fsapi.Ino) bool {
	i, _ := slices.BinarySearchFunc(rs, ino, func(r InoRange, ino fsapi.Ino) int { return cmp.Compare(r.Last, ino) })
	return i < len(rs) && rs[i].First <= ino
}

// maxDirtyRanges bounds the result of FS.DirtyInodes, which crosses the network with every read barrier.
const maxDirtyRanges = 64

// cover returns at most maxDirtyRanges ranges that contain all of list, which it overwrites. It closes the smallest gaps first.
func cover(list []InoRange) InoRanges {
	slices.SortFunc(list, func(a, b InoRange) int { return cmp.Compare(a.First, b.First) })
	for gap := fsapi.Ino(1); ; gap *= 2 {
		merged := list[:0]
		for _, r := range list {
			if n := len(merged); n > 0 && (r.First <= merged[n-1].Last || r.First-merged[n-1].Last <= gap) {
				merged[n-1].Last = max(merged[n-1].Last, r.Last)
			} else {
				merged = append(merged, r)
			}
		}
		if list = merged; len(list) <= maxDirtyRanges {
			return list
		}
	}
}

// dirtySet holds the cached inodes for which leaderOnlyLocked may be true. An inode enters before a caller can see it
// dirty, and leaves when it is evicted or a sweep finds it clean. Safe for concurrent use.
type dirtySet struct {
	// followed is set once other nodes read the stored metadata: see awaitPublished.
	followed atomic.Bool

	mu      sync.Mutex
	nodes   map[*node]struct{} // guarded by mu
	swept   InoRanges          // contain the nodes of the last sweep; guarded by mu
	added   InoRange           // contains those that came later; zero: none did; guarded by mu
	sweptAt time.Time          // guarded by mu
}

// A small set is swept for every call. A larger one waits sweepPause for each of its nodes, which bounds the share of
// processor time that sweeps take.
const (
	alwaysSwept = 64
	sweepPause  = 10 * time.Microsecond
)

// addLocked REQUIRES n.mu, exclusively.
func (s *dirtySet) addLocked(n *node) {
	if n.gone || n.inDirtySet.Swap(true) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nodes == nil {
		s.nodes = map[*node]struct{}{}
	}
	s.nodes[n] = struct{}{}
	s.added = InoRange{min(cmp.Or(s.added.First, n.ino), n.ino), max(s.added.Last, n.ino)}
}

// remove REQUIRES n.mu, or that nobody has pinned n.
func (s *dirtySet) remove(n *node) {
	if n.inDirtySet.Swap(false) {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.nodes, n)
	}
}

// appendTo appends ranges that contain the set.
func (s *dirtySet) appendTo(list []InoRange) []InoRange {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.nodes); n <= alwaysSwept || time.Since(s.sweptAt) > time.Duration(n)*sweepPause {
		s.sweepLocked()
	}
	if s.added != (InoRange{}) {
		list = append(list, s.added)
	}
	return append(list, s.swept...)
}

// sweepLocked removes the clean nodes. It skips those that are locked, because node.mu comes before s.mu. REQUIRES s.mu.
func (s *dirtySet) sweepLocked() {
	var left []InoRange
	for n := range s.nodes {
		clean := false
		if n.mu.TryRLock() {
			if clean = !n.leaderOnlyLocked(); clean {
				n.inDirtySet.Store(false)
				delete(s.nodes, n)
			}
			n.mu.RUnlock()
		}
		if !clean {
			left = append(left, InoRange{n.ino, n.ino})
		}
	}
	s.swept, s.added, s.sweptAt = cover(left), InoRange{}, time.Now()
}

// leaderOnlyLocked reports whether a reader of the stored inode could miss something: unflushed changes other than the access
// time, writes that a session may replay (D12), or a claim that an open for reading must obey. REQUIRES n.mu.
func (n *node) leaderOnlyLocked() bool {
	if n.dirtyAttrs&^attrAtime != 0 || n.openBatch != nil || n.hasUncommittedDataLocked() || n.replayable != nil {
		return true
	}
	s := n.claims.Load()
	return s != nil && slices.ContainsFunc(s.grants, func(g claimGrant) bool { return g.Delegation == vfs.LockWrite || g.Deny&vfs.OpenRead != 0 })
}

// awaitPublished waits for a change of n that has committed but not yet updated the cache (M1), because another node may
// have returned its result already. Readers of the cache call it first, without any lock.
func (s *dirtySet) awaitPublished(n *node) {
	if s.followed.Load() {
		n.ns.RLock()
		n.ns.RUnlock() //nolint:staticcheck // it waits for a mutation
	}
}

// publishedAttr is cachedAttr after dirtySet.awaitPublished.
func (c *nodeCache) publishedAttr(ino fsapi.Ino) (fsapi.Attr, bool) {
	if c.names.dirty.followed.Load() {
		if n := c.pinCached(ino); n != nil {
			defer n.unpin()
			c.names.dirty.awaitPublished(n)
		}
	}
	return c.cachedAttr(ino)
}

// DirtyInodes returns a superset of the inodes that cannot be read from the stored metadata alone, because they are newer
// in the memory of this server or of a client. Every change of another inode that was acknowledged before the call is
// in the batches up to a meta.Store.LastSeq that is read after it.
func (fs *FS) DirtyInodes() InoRanges {
	if fs.closed.Load() || fs.readOnly() || fs.reclaiming.Load() || fs.servedSnapshot.Load() != 0 {
		return AllInodes()
	}
	fs.dirty.followed.Store(true)
	var list []InoRange
	fs.leases.mu.RLock() // first: the writes of a lease are dirty here before it ends
	for _, r := range fs.leases.ranges {
		list = append(list, InoRange{r.first, r.end - 1})
	}
	fs.leases.mu.RUnlock()
	return cover(fs.dirty.appendTo(list))
}
